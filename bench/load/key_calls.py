"""The calls for one key, through each of our interfaces, and in NATS and PostgreSQL."""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import AsyncExitStack
from typing import Any, Final, Protocol

import aiohttp
import grpc.aio
from nats.js import JetStreamContext

from bench.sides import Ours
from quorumlog.client import AsyncClient
from quorumlog.proto.methods import Method
from quorumlog.proto.records_pb2 import (
    ConditionalRecords,
    ConsumeRecordsRequest,
    ConsumeRecordsResponse,
    ProduceRecordsRequest,
    Record,
)

INTERFACES: Final = ("python", "grpc", "http")


class KeyCalls(Protocol):
    """A client. `target` is a topic, a stream or a table."""

    async def history(self, target: str, key: str) -> Sequence[bytes | None]:
        """Return the key's values, oldest first."""

    async def newest(self, target: str, key: str) -> Sequence[bytes | None]:
        """Return the key's newest value in a list."""

    async def update(self, target: str, key: str, value: bytes) -> None:
        """Read the key's newest record, and append one if the key is unchanged. Raise an error otherwise."""


async def our_calls(stack: AsyncExitStack, ours: Ours) -> dict[str, KeyCalls]:
    """Connect through each of INTERFACES. gRPC and HTTP use the leader."""
    addresses = ours.nodes[await ours.leader()].addresses
    channel = grpc.aio.insecure_channel(addresses.client, [("grpc.enable_http_proxy", 0)])
    return {
        "python": _Python(ours.client),
        "grpc": _Grpc(await stack.enter_async_context(channel)),
        "http": _Http(await stack.enter_async_context(aiohttp.ClientSession(f"http://{addresses.http}"))),
    }


class _Python:
    def __init__(self, client: AsyncClient) -> None:
        self._client = client

    async def history(self, target: str, key: str) -> Sequence[bytes | None]:
        return [each.value for each in await self._client.read_key(target, key.encode())]

    async def newest(self, target: str, key: str) -> Sequence[bytes | None]:
        record = await self._client.read_last(target, key.encode())
        return [] if record is None else [record.value]

    async def update(self, target: str, key: str, value: bytes) -> None:
        newest = await self._client.read_last(target, key.encode())
        await self._client.append(target, value, key=key.encode(), if_unchanged=newest)


class _Grpc:
    def __init__(self, channel: grpc.aio.Channel) -> None:
        self._consume = channel.unary_unary(
            Method.RECORDS_CONSUME, ConsumeRecordsRequest.SerializeToString, ConsumeRecordsResponse.FromString
        )
        self._produce: Any = channel.unary_unary(
            Method.RECORDS_PRODUCE, ProduceRecordsRequest.SerializeToString
        )

    async def _read(self, target: str, key: str, **fields: Any) -> Sequence[Record]:
        response = await self._consume(ConsumeRecordsRequest(topic=target, key=key.encode(), **fields))
        return list(response.records)

    async def history(self, target: str, key: str) -> Sequence[bytes | None]:
        return [each.value for each in await self._read(target, key)]

    async def newest(self, target: str, key: str) -> Sequence[bytes | None]:
        return [each.value for each in await self._read(target, key, reverse=True, max_records=1)]

    async def update(self, target: str, key: str, value: bytes) -> None:
        (newest,) = await self._read(target, key, reverse=True, max_records=1)
        conditional = ConditionalRecords(records=[Record(key=key.encode(), value=value)], if_unchanged=newest)
        await self._produce(ProduceRecordsRequest(topic=target, conditional=conditional))


class _Http:
    def __init__(self, session: aiohttp.ClientSession) -> None:
        self._session = session

    async def _call(self, method: str, target: str, query: str = "", body: object = None) -> Any:
        async with self._session.request(
            method, f"/v1/topics/{target}/records{query}", json=body
        ) as response:
            content = await response.read()
        assert response.ok, content
        return json.loads(content)

    async def _read(self, target: str, key: str, more: str = "") -> Any:
        return (await self._call("GET", target, f"?key={key}{more}"))["records"]

    async def history(self, target: str, key: str) -> Sequence[bytes | None]:
        return [each["value"].encode() for each in await self._read(target, key)]

    async def newest(self, target: str, key: str) -> Sequence[bytes | None]:
        return [
            each["value"].encode() for each in await self._read(target, key, "&reverse=true&max_records=1")
        ]

    async def update(self, target: str, key: str, value: bytes) -> None:
        (newest,) = await self._read(target, key, "&reverse=true&max_records=1")
        conditional = {"records": [{"key": key, "value": value.decode()}], "if_unchanged": newest}
        await self._call("POST", target, body={"conditional": conditional})


class NatsCalls:
    """A key is a subject below that of the stream."""

    def __init__(self, streams: JetStreamContext) -> None:
        self._streams = streams

    async def history(self, target: str, key: str) -> Sequence[bytes | None]:
        """Read with a filtered consumer, as a bucket's history() does."""
        subscription = await self._streams.subscribe(f"{target}.{key}", stream=target, ordered_consumer=True)
        values = []
        async for message in subscription.messages:
            values.append(message.data)
            if not message.metadata.num_pending:
                break
        await subscription.unsubscribe()
        return values

    async def newest(self, target: str, key: str) -> Sequence[bytes | None]:
        """Use a direct get, which any replica serves."""
        return [(await self._streams.get_last_msg(target, f"{target}.{key}", direct=True)).data]

    async def update(self, target: str, key: str, value: bytes) -> None:
        """Read at the leader, because a direct get can miss the caller's own write."""
        newest = await self._streams.get_last_msg(target, subject := f"{target}.{key}")
        headers = {"Nats-Expected-Last-Subject-Sequence": str(newest.seq)}
        await self._streams.publish(subject, value, headers=headers)


async def postgres_history(pool: Any, table: str, key: str) -> Sequence[bytes | None]:
    """Select a key's values, oldest first."""
    return [
        row[1] for row in await pool.fetch(f"select id, value from {table} where key = $1 order by id", key)
    ]
