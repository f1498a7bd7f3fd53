"""A log within a program: no server, no port, the same files and the same promises as a cluster of one.

    with quorumlog.open("orders.log") as log:                 # quorumlog.client.Client, opened at once
        log.ensure_topic("orders")
        with log.producer() as producer:
            producer.send("orders", b"one espresso")

    async with quorumlog.open_async("orders.log") as log:     # quorumlog.client.AsyncClient
        ...

It is a whole node, engine, state machine, services and all, with a function call as its only entrance: the
client's link hands messages over within the process, instead of over gRPC. So an embedded log does nothing
differently, and `quorumlog serve --data orders.log --node-id n1` serves the same directory later.

    link.py      LocalLink: the client's side of a call
    front.py     LocalFront: the node's side
    stream.py    LocalStream: a stream between them
    node.py      a directory into a running node
    log.py       EmbeddedLog and AsyncEmbeddedLog

A server whose disk fails ends its process. This process is not ours to end: the log stops instead, at once
and for good, and every call raises LogFailed until it is closed and opened again.

Left out: a read-only second process (one at a time opens a directory), and directories of larger clusters.
"""

from __future__ import annotations

import sys

if sys.platform == "win32":  # before storage fails to import fcntl
    raise ImportError("an embedded log does not run on Windows: use WSL, or connect a Client to a cluster")

from quorumlog.embedded.log import AsyncEmbeddedLog, EmbeddedLog, open, open_async

__all__ = ["AsyncEmbeddedLog", "EmbeddedLog", "open", "open_async"]
