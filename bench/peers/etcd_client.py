"""EtcdClient: the few calls of etcd's gRPC API that the benchmarks need, encoded by hand.

etcd's Python clients are no longer maintained; its API is stable, and these messages have few fields
(https://etcd.io/docs/v3.4/dev-guide/api_reference_v3/).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import cache
from types import TracebackType
from typing import Any

import grpc.aio
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.message_factory import GetMessages

from quorumlog.proto.encode import varint

_OPTIONS = (
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.enable_http_proxy", 0),
    ("grpc.max_receive_message_length", -1),
    # As in our client: by default, gRPC's pauses between connection attempts are longer than a failover.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.min_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 1000),
)


@dataclass(frozen=True, slots=True)
class Status:
    """The status of a member. `leader`: 0 if it knows none."""

    member_id: int
    leader: int
    raft_index: int


class EtcdClient:
    """One channel to one member. `async with` closes it."""

    def __init__(self, address: str) -> None:
        self._channel = grpc.aio.insecure_channel(address, options=_OPTIONS)
        self._put: Any = self._channel.unary_unary("/etcdserverpb.KV/Put")
        self._txn: Any = self._channel.unary_unary("/etcdserverpb.KV/Txn")
        self._range: Any = self._channel.unary_unary("/etcdserverpb.KV/Range")
        self._status: Any = self._channel.unary_unary("/etcdserverpb.Maintenance/Status")
        self._move_leader: Any = self._channel.unary_unary("/etcdserverpb.Maintenance/MoveLeader")

    async def __aenter__(self) -> EtcdClient:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._channel.close()

    async def put(self, key: bytes, value: bytes, timeout_s: float = 30.0) -> None:
        """Write a key, and wait for a majority. Raises grpc.aio.AioRpcError."""
        await self._put(bytes_field(1, key) + bytes_field(2, value), timeout=timeout_s)

    async def put_all(self, pairs: Iterable[tuple[bytes, bytes]]) -> None:
        """Write up to 128 keys in one transaction."""
        puts = [bytes_field(2, bytes_field(1, key) + bytes_field(2, value)) for key, value in pairs]
        await self._txn(b"".join([bytes_field(2, each) for each in puts]))

    async def load(self, prefix: bytes) -> dict[bytes, bytes]:
        """Return all keys with a prefix, and their values, from one call."""
        end = prefix[:-1] + bytes([prefix[-1] + 1])
        response = _range_response().FromString(
            await self._range(bytes_field(1, prefix) + bytes_field(2, end))
        )
        return {each.key: each.value for each in response.pairs}

    async def status(self, timeout_s: float = 1.0) -> Status:
        """Return the status. Raises grpc.aio.AioRpcError."""
        answer = dict(fields(await self._status(b"", timeout=timeout_s)))
        header = dict(fields(answer[1]))
        return Status(header.get(2, 0), answer.get(4, 0), answer.get(5, 0))

    async def move_leader(self, target: int, timeout_s: float = 10.0) -> None:
        """Move leadership; only the leader accepts this. Raises grpc.aio.AioRpcError."""
        await self._move_leader(varint(1 << 3) + varint(target), timeout=timeout_s)


@cache
def _range_response() -> Any:
    """Return a class for etcd's RangeResponse, because `fields` would be slower than any real client."""
    file = FileDescriptorProto(name="range.proto")
    pair, response = file.message_type.add(name="Pair"), file.message_type.add(name="Range")
    pair.field.add(name="key", number=1, type="TYPE_BYTES")
    pair.field.add(name="value", number=5, type="TYPE_BYTES")
    response.field.add(name="pairs", number=2, type="TYPE_MESSAGE", type_name=".Pair", label="LABEL_REPEATED")
    return GetMessages([file])["Range"]


def blocking_get(channel: grpc.Channel) -> Callable[[bytes], bytes]:
    """Return a function that reads a key's value from the member's own state, without asking the leader."""
    call: Any = channel.unary_unary("/etcdserverpb.KV/Range")
    serializable = varint(7 << 3) + varint(1)

    def get(key: bytes) -> bytes:
        pair = dict(fields(call(bytes_field(1, key) + serializable)))[2]
        value: bytes = dict(fields(pair))[5]
        return value

    return get


def bytes_field(number: int, value: bytes) -> bytes:
    """Encode a length-delimited field."""
    return varint(number << 3 | 2) + varint(len(value)) + value


def fields(message: bytes) -> Iterator[tuple[int, Any]]:
    """Yield the number and value of each varint or length-delimited field, the only types here."""
    position = 0

    def number() -> int:
        nonlocal position
        value = shift = 0
        while True:
            byte = message[position]
            position += 1
            value |= (byte & 0x7F) << shift
            shift += 7
            if byte < 0x80:
                return value

    while position < len(message):
        tag = number()
        if tag & 7 == 0:
            yield tag >> 3, number()
        else:
            assert tag & 7 == 2, f"field {tag >> 3} has wire type {tag & 7}"
            size = number()
            yield tag >> 3, message[position : position + size]
            position += size
