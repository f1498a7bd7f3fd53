"""The time to transfer records over a slow link, which is added to a request's timeout.

This delays no failover: both transports detect unresponsive nodes, and a producer asks the other nodes.
"""

from __future__ import annotations

from typing import Final

from google.protobuf.message import Message

from quorumlog.proto import service_pb2
from quorumlog.proto.protocol import MIB

_SLOWEST_BYTES_PER_S: Final = 64_000  # half of 1 Mbit/s: the link may be shared
SMALL_BYTES: Final = 16_000  # smaller payloads get no extra time


def transfer_s(size: int) -> float:
    """Return the seconds to allow for transferring `size` bytes."""
    return size / _SLOWEST_BYTES_PER_S if size > SMALL_BYTES else 0.0


def record_bytes(request: Message) -> int:
    """Return about how many bytes of records a call may carry, in either direction."""
    if isinstance(request, service_pb2.FetchRequest):
        return max(request.max_bytes, MIB)  # a batch is never split
    return (
        request.ByteSize()
        if isinstance(request, service_pb2.ProduceRequest | service_pb2.TransactRequest)
        else 0
    )
