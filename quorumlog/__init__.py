"""quorumlog: a replicated commit log for Python.

    quorumlog.client            Client and AsyncClient, which connect to a cluster
    quorumlog.open(path)        an embedded log, which needs no server; open_async() for asyncio

This package re-exports all public names of quorumlog.client, and imports each on first use. The subpackages,
lowest layer first:

    quorumlog.proto     the wire and disk formats: protobuf messages, record batches, entry payloads
    quorumlog.storage   the segmented log on one disk; independent of Raft, gRPC and asyncio
    quorumlog.raft      replicates that log; the only package that imports pysyncobj; independent of gRPC
    quorumlog.node      one server process: gRPC services, routing, health; node.machine is its state machine
    quorumlog.client    the client library; depends only on proto
    quorumlog.local     starts node processes on this machine, for the CLI, fixtures and benchmarks
    quorumlog.command   the `quorumlog` CLI
    quorumlog.embedded  a node and its client in one process; implements quorumlog.open
    quorumlog.backup    backs up a running cluster, and restores a backup as a new cluster
    quorumlog.copying   copies a topic from one running cluster to another
    quorumlog.testing   pytest fixtures: an embedded log, and a real cluster with fault injection

Terms used throughout the code:

    record      key, value, headers and timestamp, as a producer sent it
    batch       records of one partition, built by a producer, opaque to servers
    command     one caller's request, which is applied atomically and has one result
    entry       a list of commands under one Raft index; the unit of replication
    frame       an encoded entry, as it is stored in a segment file and sent between nodes
    offset      a record's number in its partition
    position    a byte position in a file
    slot        an entry's number in an index file
    size, count a size is a number of bytes, and a count is a number of items
    node        a server process; its peers are the other nodes, and members are the nodes of the cluster
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from quorumlog import client as client
    from quorumlog.client import *  # noqa: F403 - all of it is public here, too
    from quorumlog.embedded import open as open
    from quorumlog.embedded import open_async as open_async

    __version__: str

else:  # for type checkers every misspelt name would pass

    def __getattr__(name: str) -> object:
        import sys
        from importlib import import_module, metadata

        if name == "__all__":  # without open, which would replace Python's in the program that imports it
            hidden = ("open", "open_async") if sys.platform == "win32" else ("open",)  # no embedded log there
            return [each for each in __dir__() if each not in hidden]
        if name not in __dir__():
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        if name == "__version__":
            return metadata.version(__name__)
        if name == "client":
            return import_module(f"{__name__}.{name}")
        home = "embedded" if name.startswith("open") else "client"
        return getattr(import_module(f"{__name__}.{home}"), name)


def __dir__() -> list[str]:
    from quorumlog.client import __all__ as names

    return [*names, "__version__", "client", "open", "open_async"]
