"""A second node is asked when the first is silent: the race itself, without a network."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Coroutine
from typing import Any

import pytest

from quorumlog.client.base import errors
from quorumlog.client.base.errors import Attempt, QuorumlogError
from quorumlog.client.connection.address_book import AddressBook
from quorumlog.client.connection.targets import Targets, first_answer, is_hedged
from quorumlog.proto import service_pb2

Begin = Callable[[], Coroutine[Any, Any, str] | None]


class Racer:
    """An attempt that ends when the test says so."""

    def __init__(self) -> None:
        self.outcome: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self.begun = asyncio.Event()
        self.cancelled = False

    async def run(self) -> str:
        self.begun.set()
        try:
            return await self.outcome
        except asyncio.CancelledError:
            self.cancelled = True
            raise


def each_of(racers: list[Racer]) -> Begin:
    left = iter(racers)

    def begin() -> Coroutine[Any, Any, str] | None:
        racer = next(left, None)
        return None if racer is None else racer.run()

    return begin


def is_final(error: QuorumlogError) -> bool:
    return not error.retriable


def refusal(address: str) -> errors.Unavailable:
    return errors.Unavailable("not now", attempts=[Attempt(address, "not now")])


async def race(racers: list[Racer], silence_s: float) -> str:
    async with asyncio.timeout(20):
        return await first_answer(each_of(racers), is_final, silence_s)


async def test_one_that_answers_is_not_doubled() -> None:
    first, second = Racer(), Racer()
    first.outcome.set_result("first")
    assert await race([first, second], 60) == "first"
    assert not second.begun.is_set()


async def test_a_silent_one_is_joined_by_the_next_and_cancelled_when_that_one_answers() -> None:
    first, second = Racer(), Racer()
    second.outcome.set_result("second")
    assert await race([first, second], 0.001) == "second"
    assert first.cancelled


async def test_a_silent_one_may_still_win() -> None:
    first, second = Racer(), Racer()
    running = asyncio.create_task(race([first, second], 0.001))
    await second.begun.wait()
    first.outcome.set_result("first")
    assert await running == "first"
    assert second.cancelled


async def test_one_that_fails_is_replaced_at_once() -> None:
    first, second = Racer(), Racer()
    first.outcome.set_exception(refusal("a:1"))
    second.outcome.set_result("second")
    assert await race([first, second], 60) == "second"


async def test_the_last_failure_is_raised_with_the_attempts_of_all() -> None:
    racers = [Racer(), Racer()]
    for racer, address in zip(racers, ("a:1", "b:1"), strict=True):
        racer.outcome.set_exception(refusal(address))
    with pytest.raises(errors.Unavailable) as failed:
        await race(racers, 60)
    assert [attempt.address for attempt in failed.value.attempts] == ["a:1", "b:1"]


async def test_a_final_error_ends_the_race() -> None:
    silent, refusing, third = Racer(), Racer(), Racer()
    refusing.outcome.set_exception(errors.UnknownTopic("no such topic"))
    with pytest.raises(errors.UnknownTopic):
        await race([silent, refusing, third], 0.001)
    assert silent.cancelled
    assert not third.begun.is_set()


async def test_a_failure_does_not_end_one_that_is_still_awaited() -> None:
    slow, refusing = Racer(), Racer()
    running = asyncio.create_task(race([slow, refusing], 0.001))
    await refusing.begun.wait()
    refusing.outcome.set_exception(refusal("b:1"))
    await asyncio.sleep(0)
    slow.outcome.set_result("slow")
    assert await running == "slow"


async def test_nothing_goes_on_when_the_caller_is_cancelled() -> None:
    racers = [Racer(), Racer()]
    running = asyncio.create_task(race(racers, 0.001))
    await racers[1].begun.wait()
    running.cancel()
    with pytest.raises(asyncio.CancelledError):
        await running
    assert [racer.cancelled for racer in racers] == [True, True]


def test_a_request_whose_copy_would_have_an_effect_is_not_hedged():
    assert is_hedged(service_pb2.DescribeTopicRequest())
    assert is_hedged(service_pb2.OpenProducerRequest())
    assert not is_hedged(service_pb2.OpenProducerRequest(name="relay"))
    assert not is_hedged(service_pb2.OpenProducerRequest(producer_id=7))
    assert not is_hedged(service_pb2.DeleteTopicRequest())


async def test_a_forwarded_request_outlasts_its_hedges_while_the_leader_is_unreachable():
    endpoints = AddressBook(["follower:1", "follower:2"], lambda: 0.5)
    endpoints.set_leader("leader:1")
    endpoints.failed("leader:1", time.monotonic())
    leader_was_asked = asyncio.Event()

    async def attempt(target):
        if target.address == "leader:1":
            leader_was_asked.set()
            raise errors.ConnectionFailed("the name does not resolve")
        await leader_was_asked.wait()
        if target.no_forward:
            raise errors.NotLeader("not the leader")
        await asyncio.sleep(0.05)  # the way to the leader and back
        return "forwarded"

    assert await Targets(endpoints, leader_by="leader").first_answer(attempt) == "forwarded"
