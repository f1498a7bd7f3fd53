"""A quota slows its client's streams down, at the leader and through a follower, and holds up nobody else."""

import asyncio
from collections import Counter

import pytest

from quorumlog.node.requests import admission, quota_places, throttle
from quorumlog.node.requests.quota_places import QuotaPlaces
from quorumlog.node.requests.request_budget import SMALL_BYTES
from quorumlog.node.service.records import produce_stream
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.methods import Method
from tests.support.local_node import TIMEOUT_S, batch_of
from tests.support.node.streams import ScriptedStream
from tests.support.records import write
from tests.support.waiting import until


@pytest.fixture
async def pair(pair, monkeypatch):
    """A stream's turn is further away than a call may wait, and than its timeout."""
    for module in (admission, throttle):
        monkeypatch.setattr(module, "CALL_WAIT_S", 0.02)
    monkeypatch.setattr(produce_stream, "BUSY_PAUSE_S", 0.01)
    await pair[0].create("orders")
    return pair


async def set_quota(leader, **limits):
    quota = entry_pb2.SetQuota(clients="script", **limits)
    await leader.cluster.SetQuota(service_pb2.SetQuotaRequest(quota=quota), timeout=TIMEOUT_S)


class Waiter:
    """Another client, whose request needs all the memory for its size."""

    peer = "another"

    def __init__(self, node, size):
        pool = node.admission.memory.pool_for(size)
        self._others = node.admission.memory.charge(size, self)
        self._others.correct(pool.limit_bytes, pool)
        self.charge = node.admission.memory.charge(size, self)

    def on_granted(self):
        pass

    def release(self):
        self.charge.release()
        self._others.release()


@pytest.mark.sample(3)
@pytest.mark.parametrize(
    ("size", "limits"),
    [
        (5000, {"produce_bytes_per_s": 100_000}),
        (SMALL_BYTES, {"produce_bytes_per_s": 20 * SMALL_BYTES}),
        (1, {"requests_per_s": 20}),
    ],
    ids=["pipelined calls", "unary calls", "requests"],
)
async def test_streams_at_a_follower_take_turns_with_those_at_the_leader(pair, size, limits):
    leader, follower = pair
    await set_quota(leader, **limits)
    streams = [ScriptedStream(*[write("orders", bytes(size), pipelined=True)] * 100) for _ in range(8)]
    nodes = [leader] * 4 + [follower] * 4
    follower.node.services._record_streams._timeout_s = 0.3  # a round takes 0.4 s
    tasks = [
        asyncio.ensure_future(stream.run(node, Method.RECORDS_PRODUCE_STREAM))
        for stream, node in zip(streams, nodes, strict=True)
    ]

    def counts():
        return [len(each.responses) for each in streams]

    await until(lambda: sum(counts()) >= 32, pause_s=0.005)  # after the burst
    before = counts()
    await until(lambda: sum(counts()) >= sum(before) + 32, pause_s=0.005)
    turns = [now - then for now, then in zip(counts(), before, strict=True)]
    ended = [each.result() for each in tasks if each.done()]
    for each in tasks:
        each.cancel()
    await asyncio.wait(tasks)
    assert not ended
    assert min(turns) >= 1, turns


async def throttled_records_stream(leader, node):
    await set_quota(leader, produce_bytes_per_s=1)
    leader.admission.owe(ScriptedStream(), 1000)
    stream = ScriptedStream(write("orders", b"x" * 100, pipelined=True), None)
    running = asyncio.ensure_future(stream.run(node, Method.RECORDS_PRODUCE_STREAM))
    await until(lambda: leader.admission.throttle._waiters)
    return running


@pytest.mark.parametrize("at", [0, 1], ids=["leader", "follower"])
@pytest.mark.parametrize("ending", ["OK", "BUSY", "SHUTTING_DOWN"])
@pytest.mark.sample(6)
async def test_a_throttled_records_stream_ends_only_for_memory_or_a_shutdown(pair, at, ending):
    leader, node = pair[0], pair[at]
    node.node.services._record_streams._timeout_s = 0.1
    running = await throttled_records_stream(leader, node)
    waiter = Waiter(node, 100)
    if ending != "BUSY":
        await asyncio.sleep(0.1)
        waiter.release()
        assert not (await asyncio.wait([running], timeout=0.3))[0]
    if ending == "OK":
        await set_quota(leader)
    elif ending == "SHUTTING_DOWN":
        node.node.services._record_streams.stop()
    assert await asyncio.wait_for(running, TIMEOUT_S) == ending
    waiter.release()
    assert (await leader.fetch("orders", 0)).high_watermark == (ending == "OK")


@pytest.mark.parametrize("at", [0, 1], ids=["leader", "follower"])
@pytest.mark.parametrize("size", [100, 2 * SMALL_BYTES], ids=["small", "large"])
async def test_a_throttled_log_stream_gives_its_memory_to_others_and_stays_open(pair, at, size):
    leader, node = pair[0], pair[at]
    await set_quota(leader, produce_bytes_per_s=1)
    leader.admission.owe(ScriptedStream(), 1000)
    request = service_pb2.ProduceRequest(batches=[batch_of("orders", [bytes(size)])])
    stream = ScriptedStream(request)
    running = asyncio.ensure_future(stream.run(node, Method.PRODUCE_STREAM))
    await until(lambda: leader.admission.throttle._waiters)
    waiter = Waiter(node, size)
    await until(lambda: stream.responses)
    waiter.release()
    await set_quota(leader)
    stream.send(request, None)
    assert await running == "OK"
    results = [service_pb2.ProduceResponse.FromString(each).results[0] for each in stream.responses]
    assert [(each.failure.reason, each.base_offset) for each in results] == [("BUSY", 0), ("", 0)]


@pytest.mark.parametrize(("owner", "count"), [("script", 1), ("without a quota", 64)])
async def test_a_client_with_a_quota_is_not_read_ahead_while_memory_is_scarce(pair, owner, count):
    leader, _ = pair
    await set_quota(leader, produce_bytes_per_s=1)
    others = leader.admission.memory.charge(1, None)
    others.correct(others.pool.limit_bytes // 2, others.pool)
    stream, taken = ScriptedStream(*[b"a"] * 100, owner=owner), []
    with leader.admission.read_ahead(stream) as ahead:
        while (await asyncio.wait([taking := asyncio.ensure_future(ahead.take())], timeout=0.05))[0]:
            taken += taking.result()
        taking.cancel()
    others.release()
    assert len(taken) == count


async def test_a_place_is_kept_between_calls_and_given_up_when_none_returns(monkeypatch):
    monkeypatch.setattr(quota_places, "KEPT_S", 0.05)
    places, events, turn = QuotaPlaces(), Counter(), asyncio.Event()

    async def join():
        events["joined"] += 1
        try:
            await turn.wait()
        finally:
            events["left"] += 1

    for _ in range(2):
        assert not await places.wait("a", join, 0.001, lambda: False)
    assert events == {"joined": 1}
    await until(lambda: events["left"])
    assert not await places.wait("a", join, TIMEOUT_S, must_yield=lambda: True)
    turn.set()
    assert await places.wait("a", join, TIMEOUT_S, lambda: False)
    assert (events, "a" in places) == ({"joined": 2, "left": 2}, False)
