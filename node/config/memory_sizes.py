"""Derives the size of every budget and cache from the node's memory limit.

They add up to less than half of it. The interpreter takes a part of the rest, and a request or response
exists in two or three copies while it is parsed or built.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from quorumlog.proto.protocol import MIB

_SMALLEST_BYTES: Final = 128 * MIB  # smaller budgets would not make a node fit into less
_FULL_BYTES: Final = 1024 * MIB  # larger budgets would make it no faster
_QUEUE_BYTES_MIN: Final = 32 * MIB  # the largest request must fit beside the cluster's own commands
_FREE_WINDOWS_BYTES: Final = 4096 * MIB  # holds hundreds of the windows of 4 MiB that gRPC would choose
_WINDOWS: Final = 4096  # gives the smallest supported node about the default window of HTTP/2
_WRITE_BYTES: Final = 2 * MIB  # a request with a batch of the default size fits
_WINDOW_BYTES_MIN: Final = 64 * 1024
# Beyond this, the objects of the streams' partitions would make a full garbage collection too long.
_STREAM_PARTITIONS_BYTES_MAX: Final = 128 * MIB


@dataclass(frozen=True, slots=True)
class MemorySizes:
    """Sizes in bytes."""

    requests: int
    overdraft: int  # a gRPC request that arrives while its pool holds more is refused
    unsized_write: int  # reserved to read a gRPC write; less if the node can afford to be wrong
    responses: int
    stream_partitions: int  # the positions of all streams over many partitions
    raft_queue: int  # mostly the same bytes as `requests`, but a write stays queued if its caller leaves
    raft_in_flight: int
    raft_recent: int
    segment_indexes: int
    record_indexes: int  # for reads by offset; about a 150th of the batches that they cover
    key_entries: int  # of key indexes, while a full disk keeps them from their files
    stream_window: int | None  # what a client may send on an unread gRPC stream; None: gRPC tunes it
    socket_buffer: int | None  # the same for a socket, which cgroup v2 counts; None: the kernel tunes it
    has_one_heap: bool  # for all threads, which then share freed memory but also a lock

    @classmethod
    def of(cls, memory_bytes: int) -> MemorySizes:
        """Return the sizes for a node with this much memory."""
        usable = min(max(memory_bytes, _SMALLEST_BYTES), _FULL_BYTES)
        window = max(memory_bytes // _WINDOWS, _WINDOW_BYTES_MIN)
        return cls(
            requests=usable // 8,
            overdraft=max(memory_bytes, usable) // 8,
            unsized_write=_WRITE_BYTES * usable // max(memory_bytes, usable),
            responses=usable // 16,
            stream_partitions=min(max(memory_bytes, usable) // 16, _STREAM_PARTITIONS_BYTES_MAX),
            raft_queue=max(usable // 16, _QUEUE_BYTES_MIN),
            raft_in_flight=usable // 64,
            raft_recent=usable // 32,
            segment_indexes=usable // 32,
            record_indexes=usable // 32,
            key_entries=usable // 32,
            stream_window=window if memory_bytes < _FREE_WINDOWS_BYTES else None,
            socket_buffer=window if memory_bytes < _FULL_BYTES else None,
            has_one_heap=memory_bytes < _FULL_BYTES,
        )
