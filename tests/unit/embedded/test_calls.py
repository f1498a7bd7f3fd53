"""Calls within a process: deadlines, cancelling, refusals, and one message at a time."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import Any
from unittest.mock import ANY

import pytest

from quorumlog.client.base.errors import (
    ClientClosed,
    LogFailed,
    QuorumlogError,
    ShuttingDown,
    Timeout,
    UnknownTopic,
)
from quorumlog.client.connection.endpoints import Target
from quorumlog.embedded.link import LocalLink
from quorumlog.embedded.listener import LocalListener
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.config.parse import Address
from quorumlog.node.requests.call import Call, StreamCall
from quorumlog.proto import service_pb2
from quorumlog.proto.methods import Method
from quorumlog.proto.reason import Reason
from tests.support.fake_wire import runner_of

TARGET = Target("in-process:1", no_forward=False)


class World:
    """Services that do little, a front to them, and a link."""

    def __init__(self) -> None:
        self.cancelled = 0
        self.written: list[int] = []
        self.listener = LocalListener(Address("in-process", 1))
        self.link = LocalLink()
        self.link.listener = self.listener
        handlers = {
            Method.LIST_TOPICS: self.list,
            Method.DELETE_TOPIC: self.refuse,
            Method.FETCH: self.sleep,
            Method.SUM_SEGMENTS: self.count,
            Method.PRODUCE_STREAM: self.talk,
        }
        services: Any = SimpleNamespace(runner=runner_of(handlers, ("n1", "in-process:1")))
        self.listener.listeners(SimpleNamespace(consensus=None), services, SimpleNamespace())  # type: ignore[arg-type]

    async def list(self, raw: bytes, call: Call) -> bytes:
        return service_pb2.ListTopicsResponse(token=b"7").SerializeToString()

    async def refuse(self, raw: bytes, call: Call) -> bytes:
        raise Refusal(Reason.UNKNOWN_TOPIC, "no such topic", topic="nowhere")

    async def sleep(self, raw: bytes, call: Call) -> bytes:
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            self.cancelled += 1
            raise
        return b""

    async def count(self, raw: bytes, call: StreamCall) -> None:
        await call.accept()
        for number in range(service_pb2.SumSegmentsRequest.FromString(raw).through_index):
            await call.write(service_pb2.SegmentSum(bytes=number).SerializeToString())
            self.written.append(number)

    async def talk(self, raw: bytes, call: StreamCall) -> None:
        await call.accept()
        while (message := await call.read()) is not None:
            await call.write(service_pb2.ProduceResponse(correlation=len(message)).SerializeToString())

    async def fetch(self, timeout_s: float = 60.0) -> Any:
        return await self.link.call(TARGET, service_pb2.FetchRequest(), timeout_s)


@pytest.fixture
async def world() -> AsyncIterator[World]:
    world = World()
    await world.listener.serve()
    yield world
    await world.listener.stop(0)


async def settle() -> None:
    """Let everything run that can."""
    for _ in range(20):
        await asyncio.sleep(0)


async def test_a_response_comes_with_the_leader(world: World) -> None:
    response = await world.link.call(TARGET, service_pb2.ListTopicsRequest(), 60.0)
    assert response.message.token == b"7"
    assert response.leader == ("n1", "in-process:1")


async def test_a_refusal_becomes_the_client_s_error(world: World) -> None:
    with pytest.raises(UnknownTopic, match="no such topic") as refused:
        await world.link.call(TARGET, service_pb2.DeleteTopicRequest(), 60.0)
    assert refused.value.metadata == {"topic": "nowhere", "token": ANY}
    assert refused.value.answered


async def test_a_deadline_ends_the_work(world: World) -> None:
    with pytest.raises(Timeout):
        await world.fetch(0.01)
    assert world.cancelled == 1


async def test_a_caller_that_gives_up_ends_the_work(world: World) -> None:
    waiting = asyncio.ensure_future(world.fetch())
    await settle()
    waiting.cancel()
    with pytest.raises(asyncio.CancelledError):
        await waiting
    assert world.cancelled == 1


async def test_a_stream_waits_for_its_reader(world: World) -> None:
    stream = world.link.open_consume(TARGET, service_pb2.SumSegmentsRequest(through_index=10))
    assert await stream.accepted()
    await settle()
    assert world.written == [0]  # and the second waits
    assert [(await stream.read()).bytes for _ in range(3)] == [0, 1, 2]
    assert len(world.written) <= 5
    assert [(await stream.read()).bytes for _ in range(7)] == list(range(3, 10))
    assert await stream.read() is None


async def test_a_produce_stream_goes_both_ways_until_it_is_cancelled(world: World) -> None:
    stream = world.link.open_produce(TARGET)
    for word in (b"a", b"bb"):
        assert await stream.write(word)
        assert (await stream.read()).correlation == len(word)
    reading = asyncio.ensure_future(stream.read())
    await settle()
    stream.cancel()
    stream.cancel()
    with pytest.raises(QuorumlogError, match="cancelled"):
        await reading
    assert not await stream.write(b"c")


@pytest.mark.parametrize("is_proposed", [False, True])
@pytest.mark.parametrize("is_stream", [False, True])
async def test_a_log_that_closes_does_not_deny_a_proposed_write(world: World, is_stream, is_proposed) -> None:
    async def write(raw: bytes, call: Call) -> None:
        if is_proposed:
            call.writes.begin()
        await asyncio.Event().wait()

    world.listener.runner().handlers |= {Method.TRANSACT: write, Method.PRODUCE_STREAM: write}
    if is_stream:
        waiting = asyncio.ensure_future(world.link.open_produce(TARGET).read())
    else:
        waiting = asyncio.ensure_future(world.link.call(TARGET, service_pb2.TransactRequest(), 60.0))
    await settle()
    await world.listener.stop(0)
    with pytest.raises(QuorumlogError) as caught:
        await waiting
    assert caught.value.outcome_unknown is is_proposed


async def test_a_link_that_closes_ends_its_calls(world: World) -> None:
    waiting = asyncio.ensure_future(world.fetch())
    stream = world.link.open_produce(TARGET)
    await settle()
    await world.link.close()
    with pytest.raises(ClientClosed):
        await waiting
    with pytest.raises(ShuttingDown):
        await stream.read()


async def test_a_front_that_stops_lets_calls_finish_and_takes_no_more(world: World) -> None:
    slow = asyncio.ensure_future(world.fetch())
    stream = world.link.open_consume(TARGET, service_pb2.SumSegmentsRequest(through_index=2))
    await settle()
    stopping = asyncio.ensure_future(world.listener.stop(0.01))
    assert [(await stream.read()).bytes for _ in range(2)] == [0, 1]
    await stopping
    with pytest.raises(ShuttingDown, match="the log is closed"):
        await slow
    with pytest.raises(ShuttingDown, match="the log is closed"):
        await world.fetch()
    assert not await world.link.open_produce(TARGET).accepted()


async def test_a_failure_reaches_calls_under_way_and_later_ones(world: World) -> None:
    slow = asyncio.ensure_future(world.fetch())
    reading = asyncio.ensure_future(world.link.open_produce(TARGET).read())
    await settle()
    world.listener.fail(74, "the disk is gone")
    for waiting in (slow, reading, world.fetch()):
        with pytest.raises(LogFailed, match="the disk is gone"):
            await waiting
