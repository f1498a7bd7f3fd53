"""quorumlog: a replicated commit log for people who work in Python.

    quorumlog.client            Client and AsyncClient: a cluster, seen from a program
    quorumlog.open(path)        a log within this program, without a server; open_async() for asyncio

This package is the import root. It has all public names of quorumlog.client, too, and loads each when it is
used. The layers, from the ground up:

    quorumlog.proto     the vocabulary on wire and disk: protobuf messages, record batches, entry payloads
    quorumlog.storage   one segmented, memory-mapped log on one disk; knows no Raft, gRPC or asyncio
    quorumlog.raft      replicates that log; the only package that imports pysyncobj; knows no gRPC
    quorumlog.node      one server process: gRPC services, routing, health; node.machine is its state machine
    quorumlog.client    the client library; imports proto alone
    quorumlog.local     starts node processes on this machine, for the command, fixtures and benchmarks
    quorumlog.command   the `quorumlog` command
    quorumlog.embedded  a node and its client in one process; behind quorumlog.open
    quorumlog.backup    backups of a running cluster, and clusters that begin with one
    quorumlog.copying   copies a topic from one running cluster to another
    quorumlog.testing   fixtures for pytest: an embedded log, a real cluster to break

Words, each with one meaning everywhere:

    record      key, value, headers and timestamp, as a producer sent it
    batch       records of one partition, built by a producer, opaque to servers
    command     one caller's request; atomic; has one result
    entry       a list of commands under one raft index; the unit of replication
    frame       an entry as bytes in a segment file or on the peer wire
    offset      a record's number in its partition
    raft index  an entry's number in the log
    position    a byte position in a file; slot: an entry's number in an index file
    size, count bytes; items
    node, peer, member   a process; another node as seen from one; a node that counts in majorities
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
