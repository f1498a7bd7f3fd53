"""Readers: the next record at the end of a topic, by the usual client of each side.

Each reader has its own connections, and gets the records written after its start.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, closing
from typing import TypeAlias

from nats.aio.msg import Msg
from nats.js import api

from bench.peers.nats_client import connected
from quorumlog.client import AsyncClient

Read: TypeAlias = Callable[[], Awaitable[bytes | None]]
_numbers = itertools.count()


@asynccontextmanager
async def _quorumlog(addresses: Sequence[str], target: str) -> AsyncIterator[Read]:
    """Read a topic; the client chooses the node."""
    async with (
        AsyncClient(list(addresses), connect_timeout_ms=20_000) as client,
        client.consumer(target, start="latest") as consumer,
    ):

        async def read() -> bytes | None:
            return (await consumer.getone()).value

        yield read


@asynccontextmanager
async def _member(addresses: Sequence[str], target: str) -> AsyncIterator[Read]:
    """Read a topic as the only member of a group."""
    async with AsyncClient(list(addresses)) as client, client.consumer(target, group=target) as consumer:
        while not await consumer.assignment():
            await consumer.getmany(100)

        async def read() -> bytes | None:
            return (await consumer.getone()).value

        yield read


@asynccontextmanager
async def _kafka_member(addresses: Sequence[str], target: str) -> AsyncIterator[Read]:
    """The same with confluent-kafka. It blocks the event loop, so its process can have no other reader."""
    from confluent_kafka import Consumer  # the other workers start faster without it

    config = {"bootstrap.servers": ",".join(addresses), "group.id": target, "auto.offset.reset": "earliest"}
    with closing(Consumer({**config, "log_level": 0})) as consumer:
        consumer.subscribe([target])
        while not consumer.assignment():
            consumer.poll(0.1)

        async def read() -> bytes | None:
            message = consumer.poll(60)
            assert message is not None
            return message.value()

        yield read


@asynccontextmanager
async def _nats(addresses: Sequence[str], target: str, suffix: str = "") -> AsyncIterator[Read]:
    """Read a stream by a push consumer, which needs no requests. Each reader uses the next server."""
    async with connected(rotated(addresses, next(_numbers))) as stream:
        config = api.ConsumerConfig(ack_policy=api.AckPolicy.NONE, deliver_policy=api.DeliverPolicy.NEW)
        arrived: asyncio.Queue[Msg] = asyncio.Queue()  # next_msg() would start a task for each message
        await stream.subscribe(target + suffix, stream=target, config=config, cb=arrived.put, manual_ack=True)

        async def read() -> bytes:
            return (await arrived.get()).data

        yield read


_READERS: dict[str, Callable[[Sequence[str], str], AbstractAsyncContextManager[Read]]] = {
    "quorumlog": _quorumlog,
    "nats": _nats,
}


def rotated(addresses: Sequence[str], turn: int) -> list[str]:
    """Return all addresses, starting with a different one each turn."""
    first = turn % len(addresses)
    return [*addresses[first:], *addresses[:first]]


def reader(kind: str, addresses: Sequence[str], target: str) -> AbstractAsyncContextManager[Read]:
    """Open connections; return a function that reads the next record."""
    return _READERS[kind](addresses, target)


def keyed_reader(kind: str, addresses: Sequence[str], target: str) -> AbstractAsyncContextManager[Read]:
    """Like `reader`, for a topic of many partitions or a stream of many subjects."""
    if kind == "nats":
        return _nats(addresses, target, ".*")
    return _kafka_member(addresses, target) if kind == "kafka" else _member(addresses, target)
