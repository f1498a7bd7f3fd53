"""When the requests of a produce stream form a group, and how far a node reads ahead."""

import asyncio

import pytest

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.requests.message_groups import pack, unpack_requests
from quorumlog.node.requests.read_ahead import WINDOW_REQUESTS, ReadAhead
from quorumlog.node.requests.request_budget import RequestBudget
from quorumlog.node.service.appending import produce_stream
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.methods import Method
from quorumlog.proto.pipeline import GROUP_FULL_BYTES, GROUP_REQUESTS_MAX
from quorumlog.proto.reason import Reason
from tests.support.node.requests import request_of
from tests.support.node.streams import ScriptedStream
from tests.support.waiting import until


async def due(ahead):
    """Return the group that is due within a few turns of the event loop, or None."""
    taking = asyncio.ensure_future(ahead.take())
    for _ in range(5):
        await asyncio.sleep(0)
    return None if taking.cancel() else taking.result()


@pytest.fixture
def memory():
    return RequestBudget(4000)


async def test_a_lone_request_is_due_at_once_and_later_ones_after_its_response(memory):
    stream = ScriptedStream(b"a")
    with ReadAhead(stream, memory) as ahead:
        assert await due(ahead) == [b"a"]
        stream.send(b"b", b"c")
        assert await due(ahead) is None
        ahead.answered()
        assert await due(ahead) == [b"b", b"c"]


@pytest.mark.parametrize(("size", "count"), [(1, GROUP_REQUESTS_MAX), (GROUP_FULL_BYTES // 4, 4)])
async def test_full_groups_are_due_without_responses_up_to_the_window(memory, size, count):
    stream = ScriptedStream(*[bytes(size)] * (WINDOW_REQUESTS + 1))
    with ReadAhead(stream, memory) as ahead:
        for _ in range(WINDOW_REQUESTS // count):
            assert len(await due(ahead)) == count
        assert (await due(ahead), stream.unread.qsize()) == (None, 1)
        ahead.answered()
        assert len(await due(ahead)) == 1


async def test_groups_form_only_from_spare_memory(memory):
    stream = ScriptedStream(*[b"a"] * 10)
    others = memory.charge(memory.small.limit_bytes // 2, None)
    with ReadAhead(stream, memory) as ahead:
        assert (await due(ahead), stream.unread.qsize()) == ([b"a"], 8)
        others.release()
        ahead.answered()
        assert await due(ahead) == [b"a"] * 9


async def test_a_failed_read_is_raised_after_the_earlier_requests(memory):
    with ReadAhead(ScriptedStream(b"a", Refusal(Reason.BUSY, "no memory")), memory) as ahead:
        assert await due(ahead) == [b"a"]
        with pytest.raises(Refusal):
            await due(ahead)


@pytest.mark.parametrize("requests", [[b""] * (GROUP_REQUESTS_MAX + 1), [bytes(60_000)] * 9])
async def test_an_oversized_group_is_refused(requests):
    with pytest.raises(Refusal) as raised:
        await unpack_requests(pack(requests))
    assert raised.value.refused.reason is Reason.BAD_REQUEST


def results_of(stream):
    responses = map(service_pb2.ProduceResponse.FromString, stream.responses)
    return [each.results[0].failure.reason or each.results[0].base_offset for each in responses]


async def test_a_follower_relays_batches_together_and_each_keeps_its_result(pair, monkeypatch):
    leader, follower = pair
    await leader.create("orders")
    messages = []
    monkeypatch.setattr(
        produce_stream, "unpack_requests", lambda raw: messages.append(raw) or unpack_requests(raw)
    )
    stream = ScriptedStream(request_of(), request_of("missing"), request_of(), None)
    assert await stream.run(follower, Method.PRODUCE_STREAM) == "OK"
    assert results_of(stream) == [0, "UNKNOWN_TOPIC", 1]
    groups = [await unpack_requests(raw) for raw in messages]
    assert [len(each) for each in groups if len(each) > 1] == [3]


@pytest.mark.parametrize(
    "bad", [b"\xff", pack([request_of().SerializeToString()] * 2)], ids=["bytes", "group"]
)
async def test_a_malformed_request_ends_a_relayed_stream_after_the_earlier_responses(pair, bad):
    leader, follower = pair
    await leader.create("orders")
    stream = ScriptedStream(request_of(), request_of(), bad, request_of())
    assert await stream.run(follower, Method.PRODUCE_STREAM) == "BAD_REQUEST"
    assert results_of(stream) == [0, 1]
    assert (await leader.fetch("orders", 0)).high_watermark == 2


async def test_no_relayed_response_waits_for_the_quota_of_a_later_request(pair):
    leader, follower = pair
    await leader.create("orders")
    quota = entry_pb2.SetQuota(clients="*", requests_per_s=1)
    await leader.cluster.SetQuota(service_pb2.SetQuotaRequest(quota=quota))
    stream = ScriptedStream(*[request_of()] * 200)
    running = asyncio.ensure_future(stream.run(follower, Method.PRODUCE_STREAM))
    await until(lambda: stream.responses)
    assert len(stream.responses) < 200
    running.cancel()
    await until(lambda: not leader.admission.memory.used_bytes)
