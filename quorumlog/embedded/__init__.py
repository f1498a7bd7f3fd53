"""An embedded log: no server or port, with the same files and guarantees as a single-node cluster.

    with quorumlog.open("orders.log") as log:                 # quorumlog.client.Client, opened at once
        log.ensure_topic("orders")
        written = log.append("orders", b"one espresso")
        record = log.read("orders", written.offset)

    async with quorumlog.open_async("orders.log") as log:     # quorumlog.client.AsyncClient
        ...

It runs a complete node, which the client reaches by function calls instead of gRPC. So an embedded log
behaves like a server, and `quorumlog serve --data orders.log --node-id n1` can serve the same directory
later.

    link.py          LocalLink: the client's side of calls and streams
    listener.py      LocalListener: the node's side
    direct_reads.py  reads records by offset, without a call
    idle_lock.py     lets the caller's own thread do that
    node.py          starts a node on a directory
    log.py           EmbeddedLog and AsyncEmbeddedLog

A server exits when its disk fails. An embedded log must not end the host process, so it stops immediately
instead, and every call raises LogFailed until the log is closed and reopened.

Not supported: a second, read-only process (a directory is open in one process at a time), and directories of
multi-node clusters.
"""

from __future__ import annotations

import sys

if sys.platform == "win32":  # before storage fails to import fcntl
    raise ImportError("an embedded log does not run on Windows: use WSL, or connect a Client to a cluster")

from quorumlog.embedded.log import AsyncEmbeddedLog, EmbeddedLog, open, open_async

__all__ = ["AsyncEmbeddedLog", "EmbeddedLog", "open", "open_async"]
