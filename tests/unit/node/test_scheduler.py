"""Rounds, gathering and shedding, counted in turns of the event loop."""

import asyncio
import math
from types import SimpleNamespace

import pytest

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.requests import scheduler as module
from quorumlog.node.requests.scheduler import GATHERED_MAX, REST_TURNS, ROUND_REQUESTS, Scheduler
from quorumlog.proto.reason import Reason


async def turns(count):
    for _ in range(count):
        await asyncio.sleep(0)


def arrive(scheduler):
    """Let a gRPC call arrive. Return its place in the queue, or None if it starts at once."""
    call = object()
    scheduler.expect(call)
    scheduler.received(call)
    return None if scheduler.try_start() else scheduler.wait("grpc")


def call_with(*left_s):
    times = iter(left_s)
    return SimpleNamespace(time_left_s=lambda _: next(times))


async def test_a_lone_caller_never_waits():
    scheduler = Scheduler()
    for _ in range(3 * ROUND_REQUESTS):
        assert arrive(scheduler) is None
        await turns(REST_TURNS)


async def test_one_turn_starts_only_a_round():
    scheduler = Scheduler()
    assert sum(scheduler.try_start() for _ in range(1000)) == ROUND_REQUESTS


async def test_calls_that_follow_each_other_start_together():
    scheduler = Scheduler()
    arrive(scheduler)
    queued = []
    for _ in range(10):
        await turns(REST_TURNS - 1)
        queued.append(arrive(scheduler))
    assert not any(each.done() for each in queued)
    await turns(REST_TURNS)
    assert all(each.done() for each in queued)
    assert scheduler.try_start()


async def test_endless_calls_hold_nothing_for_more_than_a_round():
    scheduler = Scheduler()
    arrive(scheduler)
    queued = [arrive(scheduler) for _ in range(5 * GATHERED_MAX)]
    assert all(each.done() for each in queued[:-GATHERED_MAX])


async def test_a_message_that_never_comes_stalls_nobody():
    scheduler = Scheduler()
    scheduler.expect(object())
    assert scheduler.try_start()
    scheduler.expect(object())
    await asyncio.wait_for(scheduler.wait("wire"), 30)
    assert scheduler.try_start()


async def test_lanes_share_a_round_and_keep_their_order():
    scheduler = Scheduler()
    flood = [scheduler.wait("flood") for _ in range(1000)]
    few = [scheduler.wait("few") for _ in range(3)]
    flood.pop().cancel()
    await few[-1]
    assert [at for at, each in enumerate(flood) if each.done()] == list(range(ROUND_REQUESTS - 3))
    await asyncio.gather(*flood)
    assert (scheduler.delay_s, sum(scheduler.delays.counts)) == (0, 1003)


async def test_a_call_is_shed_if_its_lane_is_too_slow_or_its_deadline_passes(monkeypatch):
    monkeypatch.setattr(module, "_STALL_S", 3600)
    scheduler = Scheduler()
    scheduler.expect("slow")
    expiring = asyncio.create_task(scheduler.wait_or_shed("full", call_with(1, 0)))
    await turns(1)
    await asyncio.sleep(0.03)
    with pytest.raises(Refusal) as shed:
        await scheduler.wait_or_shed("full", call_with(0.04))
    assert shed.value.refused.reason is Reason.BUSY
    assert int(dict(shed.value.refused.metadata)["retry_after_ms"]) >= 25
    scheduler.received("slow")
    patient = scheduler.wait_or_shed("full", call_with(math.inf, math.inf))
    await asyncio.gather(patient, scheduler.wait_or_shed("empty", call_with(0.04, 0.04)))
    with pytest.raises(Refusal):
        await expiring
    assert scheduler.shed_count == 2
