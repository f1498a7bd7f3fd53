"""The time that records may take on a slow link. It is added to the time that a node gets to answer.

This delays no failover: both wires notice a silent node by themselves, and a producer asks the other nodes.
"""

from __future__ import annotations

from typing import Final

from google.protobuf.message import Message

from quorumlog.proto import service_pb2
from quorumlog.proto.protocol import MIB

_SLOWEST_BYTES_PER_S: Final = 64_000  # half of 1 Mbit/s: the link may be shared
SMALL_BYTES: Final = 16_000  # less adds no time worth counting


def transfer_s(size: int) -> float:
    """Return the seconds to allow for so many bytes."""
    return size / _SLOWEST_BYTES_PER_S if size > SMALL_BYTES else 0.0


def record_bytes(request: Message) -> int:
    """Return about how many bytes of records a call may carry, in either direction."""
    if isinstance(request, service_pb2.FetchRequest):
        return max(request.max_bytes, MIB)  # a batch comes whole
    return (
        request.ByteSize()
        if isinstance(request, service_pb2.ProduceRequest | service_pb2.TransactRequest)
        else 0
    )
