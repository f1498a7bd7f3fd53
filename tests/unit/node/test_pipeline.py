"""Small writes share one stream to the leader, and keep their identity, deadline and outcome."""

from __future__ import annotations

import asyncio
import dataclasses
from unittest.mock import Mock

import grpc
import pytest

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.grpc import forwarding as forwarding_module
from quorumlog.node.grpc.forwarding import ForwardingListener
from quorumlog.node.logs.request import current_ids
from quorumlog.node.peers import pipeline as pipeline_module
from quorumlog.node.requests.request_budget import Charge
from quorumlog.proto.forwarding_pb2 import ForwardedCall, ForwardedCalls, ForwardedOutcome, ForwardedOutcomes
from quorumlog.proto.methods import Method
from quorumlog.proto.pipeline import CALLS_MAX, MESSAGE_BYTES_MAX, PIPELINE, WINDOW
from quorumlog.proto.reason import Reason
from quorumlog.proto.service_pb2 import BatchTrace, ProduceRequest
from tests.support.local_node import TIMEOUT_S, batch_of, error_info
from tests.support.node.access import (
    authority,  # noqa: F401
    guarded,  # noqa: F401
    shown_by,
    tls_settings,
)
from tests.support.node.requests import request_of
from tests.support.waiting import until

# ruff: noqa: F811 - imported fixtures


def pipeline_of(follower):
    return follower.node._parts.router._pipeline


def server_of(leader):
    return next(
        each for each in leader.node._parts.listeners if isinstance(each, ForwardingListener)
    )._pipelines


def send(node, request=b"", *, channel=None, timeout=TIMEOUT_S, metadata=()):
    return (channel or node.channel).unary_unary(Method.PRODUCE)(request, timeout=timeout, metadata=metadata)


async def opened(follower):
    """Make a follower open its stream, with a request that appends nothing."""
    await send(follower).code()
    await until(lambda: pipeline_of(follower).is_open, pause_s=0)
    return pipeline_of(follower)


async def send_calls(leader, *requests):
    """Open a stream as a follower would, and send the requests in one message."""
    stream = leader.channel.stream_stream(PIPELINE)(timeout=TIMEOUT_S)
    await stream.read()
    calls = [
        ForwardedCall(number=number, method=Method.PRODUCE.number, request=request, timeout_us=10**9)
        for number, request in enumerate(requests, 1)
    ]
    await stream.write(ForwardedCalls(calls=calls).SerializeToString())
    return stream


async def reason_of(call):
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await call
    return error_info(caught.value).reason


@pytest.fixture
async def piped(pair):
    await pair[0].create("orders")
    await opened(pair[1])
    return pair


class ScriptedLeader:
    """Answers unary calls with b"unary", and leaves the stream to the test."""

    def __init__(self):
        self.server = grpc.aio.server()
        self.server.add_generic_rpc_handlers([self])
        self.address = f"127.0.0.1:{self.server.add_insecure_port('127.0.0.1:0')}"
        self.messages = asyncio.Queue()

    def service(self, details):
        if details.method == PIPELINE:
            return grpc.stream_stream_rpc_method_handler(self._stream)
        return grpc.unary_unary_rpc_method_handler(self._unary)

    async def _unary(self, request, context):
        return b"unary"

    async def _stream(self, requests, context):
        self._context = context
        await self.say()
        async for raw in requests:
            self.messages.put_nowait(ForwardedCalls.FromString(raw))

    async def say(self, **fields):
        await self._context.write(ForwardedOutcomes(**fields).SerializeToString())

    async def fill_window(self, follower):
        calls = []
        for _ in range(WINDOW):
            calls.append(send(follower))
            await self.messages.get()
        return calls


@pytest.fixture
async def scripted(start_node):
    leader = ScriptedLeader()
    await leader.server.start()
    follower = await start_node("n2", leads=False)
    follower.engine.follow("n1", leader.address)
    await opened(follower)
    yield leader, follower
    await leader.server.stop(None)


async def test_waiting_calls_share_a_message_and_get_their_own_outcomes_in_any_order(scripted):
    leader, follower = scripted
    earlier = await leader.fill_window(follower)
    requests = [b"%d" % number for number in range(20)]
    calls = [send(follower, request) for request in requests]
    await until(lambda: len(pipeline_of(follower)._unsent) == len(calls), pause_s=0)
    await leader.say(acknowledged=WINDOW)
    message = await leader.messages.get()
    echoes = [ForwardedOutcome(number=each.number, response=each.request) for each in message.calls]
    await leader.say(outcomes=echoes[::-1])
    assert [await call for call in calls] == requests
    assert not any(call.done() for call in earlier)


async def test_large_requests_and_other_methods_do_not_use_the_stream(scripted):
    _, follower = scripted
    assert await send(follower, bytes(33 * 1024)) == b"unary"
    assert await follower.channel.unary_unary(Method.CHECK_STOP)(b"", timeout=TIMEOUT_S) == b"unary"


@pytest.mark.parametrize("task", [0, 1], ids=["receiver", "sender"])
async def test_when_the_stream_ends_only_unsent_calls_are_retried(scripted, task, monkeypatch):
    leader, follower = scripted
    monkeypatch.setattr(pipeline_module, "_REOPEN_S", 0)
    sent = await leader.fill_window(follower)
    unsent = send(follower)
    await until(lambda: pipeline_of(follower)._unsent, pause_s=0)
    pipeline_of(follower)._tasks[task].cancel()
    assert [await reason_of(call) for call in sent] == ["OUTCOME_UNKNOWN"] * WINDOW
    assert await unsent == b"unary"
    await until(lambda: pipeline_of(follower).is_open, pause_s=0)


async def test_a_replaced_leader_still_answers_its_calls_and_the_new_one_gets_the_rest(scripted, node):
    leader, follower = scripted
    await node.create("orders")
    sent = await leader.fill_window(follower)
    unsent = follower.log.Produce(request_of(), timeout=TIMEOUT_S)
    await until(lambda: pipeline_of(follower)._unsent, pause_s=0)
    follower.engine.follow("n3", node.address)
    assert (await unsent).results[0].base_offset == 0
    await leader.say(outcomes=[ForwardedOutcome(number=1, response=b"")])
    assert await sent[0] == b""
    await leader.server.stop(None)
    assert await reason_of(sent[1]) == "OUTCOME_UNKNOWN"


@pytest.mark.long
async def test_the_follower_enforces_deadlines_if_the_leader_is_silent(scripted):
    leader, follower = scripted
    follower.node._parts.router._write_timeout_s = 1.0
    assert await reason_of(send(follower)) == "OUTCOME_UNKNOWN"
    assert 0 < (await leader.messages.get()).calls[0].timeout_us <= 1_000_000
    assert (await leader.messages.get()).cancelled == [1]
    follower.node._parts.router._write_timeout_s = 0.01
    assert await reason_of(send(follower)) == "NO_LEADER", "the window is full, so it was never sent"


async def test_the_leader_sees_the_client_and_the_client_sees_the_refusal(piped):
    leader, follower = piped
    seen = []

    async def refuse(request, call):
        seen.append((request, call.owner, call.may_forward, current_ids(), server_of(leader).call_count))
        assert 0 < call.time_left_s(1000) < 9.5
        raise Refusal(Reason.BUSY, "later", retry_after_ms=7)

    runner = leader.node.services.runner
    runner.handlers[Method.PRODUCE] = refuse
    parent = f"00-{'a' * 32}-{'b' * 16}-01"
    metadata = ("x-owner", "shop"), ("x-request-id", "r-1"), ("traceparent", parent)
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await send(follower, b"raw", timeout=9, metadata=metadata)
    assert seen == [(b"raw", "shop", False, ("r-1", parent), 1)]
    assert (caught.value.code(), caught.value.details()) == (grpc.StatusCode.RESOURCE_EXHAUSTED, "later")
    assert error_info(caught.value).metadata == {"retry_after_ms": "7"}
    assert ("Produce", "RESOURCE_EXHAUSTED") in runner.calls.durations


async def test_calls_and_outcomes_beyond_one_message_all_arrive(piped):
    leader, follower = piped
    requests = [bytes([number]) * 30_000 for number in range(40)]
    all_arrived = asyncio.Barrier(len(requests))

    async def echo(request, call):
        await all_arrived.wait()
        return request

    leader.node.services.runner.handlers[Method.PRODUCE] = echo
    assert await asyncio.gather(*(send(follower, each) for each in requests)) == requests


async def test_calls_in_flight_are_limited_and_a_cancelled_one_frees_its_place(piped):
    leader, follower = piped
    server_of(leader).calls_max = 2
    leader.engine.hold()
    cancelled, kept = (follower.log.Produce(request_of(), timeout=TIMEOUT_S) for _ in range(2))
    await until(lambda: leader.engine.waiting_count == 2, pause_s=0)
    assert await reason_of(send(follower)) == "BUSY"
    cancelled.cancel()
    await until(lambda: server_of(leader).call_count == 1, pause_s=0)
    assert ("Produce", "CANCELLED") in leader.node.services.runner.calls.durations
    leader.engine.release()
    assert await kept.code() is grpc.StatusCode.OK


async def test_calls_wait_for_the_leader_s_memory_and_return_it(piped):
    leader, follower = piped
    budget = leader.admission.memory
    budget.small.limit_bytes = 1
    leader.engine.hold()
    stuck = follower.log.Produce(request_of(), timeout=TIMEOUT_S)
    await until(lambda: leader.engine.waiting_count == 1, pause_s=0)
    waiting = follower.log.Produce(request_of(), timeout=TIMEOUT_S)
    await until(lambda: budget.waiting_count == 1, pause_s=0)
    assert server_of(leader).call_count == 1
    (session,) = server_of(leader)._sessions
    session.abort()
    assert await reason_of(stuck) == "OUTCOME_UNKNOWN"
    leader.engine.release()
    assert await waiting.code() is grpc.StatusCode.OK
    assert budget.used_bytes == 0


async def test_calls_start_in_order_while_clients_hold_all_memory(node):
    started = []

    async def note(request, call):
        started.append(request)
        return b""

    node.node.services.runner.handlers[Method.PRODUCE] = note
    budget = node.admission.memory
    budget.small.limit_bytes = 1
    client = budget.charge(1, Mock())
    stream = await send_calls(node, b"first and largest", b"second", b"3")
    await until(lambda: len(started) == 3, pause_s=0)
    assert started == [b"first and largest", b"second", b"3"]
    stream.cancel()
    client.release()


async def test_a_stream_that_ends_gives_up_the_charges_of_its_waiting_calls(node):
    budget = node.admission.memory
    other = Charge(budget.small, budget.small.limit_bytes, Mock(), is_forwarded=True)
    stream = await send_calls(node, b"1", b"2")
    await until(lambda: budget.waiting_count == 2, pause_s=0)
    stream.cancel()
    await until(lambda: not server_of(node)._sessions, pause_s=0)
    await until(lambda: budget.waiting_count == 0, units=5)
    other.release()
    assert budget.used_bytes == 0


@pytest.mark.parametrize("who", [0, 1], ids=["leader", "follower"])
async def test_a_stopping_node_finishes_the_calls_and_then_the_stream_ends(piped, who):
    leader, follower = piped
    pipeline = pipeline_of(follower)
    leader.engine.hold()
    write = follower.log.Produce(request_of(), timeout=TIMEOUT_S)
    await until(lambda: leader.engine.waiting_count == 1, pause_s=0)
    (server_of(leader).drain, follower.node._parts.router.stop)[who]()
    await until(lambda: not pipeline.is_open, pause_s=0)
    leader.engine.release()
    assert (await write).results[0].base_offset == 0
    await until(lambda: not server_of(leader)._sessions, pause_s=0)


async def test_a_stopping_follower_still_forwards_writes(piped):
    _, follower = piped
    follower.node._parts.router.stop()
    assert (await follower.produce(batch_of("orders"))).base_offset == 0


@pytest.mark.parametrize("size", [1, 33 * 1024], ids=["small", "large"])
async def test_writes_wait_for_the_successor_of_a_stopping_leader(scripted, node, size, monkeypatch):
    leader, follower = scripted
    router, pipeline = follower.node._parts.router, pipeline_of(follower)
    monkeypatch.setattr(pipeline_module, "_REOPEN_S", 0)
    await leader.say(is_draining=True)
    await until(lambda: not pipeline.is_open, pause_s=0)
    router._report_scarcity()  # it must not replace the stream, which has the leader's notice
    with monkeypatch.context() as patch:
        patch.setattr(router, "_write_timeout_s", 0.05)
        assert await reason_of(send(follower, bytes(size))) == "NO_LEADER"

    async def answer(request, call):
        return b"successor"

    node.node.services.runner.handlers[Method.PRODUCE] = answer
    write = send(follower, bytes(size))
    await until(lambda: follower.admission.memory.used_bytes, pause_s=0)
    follower.engine.follow("n3", node.address)
    assert await write == b"successor"


async def test_a_large_write_opens_the_stream_and_keeps_it_open_until_its_outcome(pair):
    leader, follower = pair
    may_answer = asyncio.Event()

    async def answer(request, call):
        await may_answer.wait()
        return b"late"

    leader.node.services.runner.handlers[Method.PRODUCE] = answer
    write = send(follower, bytes(33 * 1024))
    await until(lambda: server_of(leader)._sessions, pause_s=0)
    server_of(leader).drain()
    await until(lambda: pipeline_of(follower).leader_is_stopping, pause_s=0)
    assert not pipeline_of(follower)._stream.done()
    may_answer.set()
    assert await write == b"late"
    await until(lambda: not server_of(leader)._sessions, pause_s=0)


async def test_a_stopping_leader_answers_unary_calls_until_the_streams_have_ended(start_node, monkeypatch):
    monkeypatch.setattr(forwarding_module, "_DRAIN_S", 3600)
    leader = await start_node("n1", limits__shutdown_grace="1h")
    stream = await send_calls(leader)
    stopping = asyncio.create_task(leader.node.stop())
    try:
        await until(lambda: server_of(leader).is_draining, pause_s=0)
        for _ in range(20):
            assert await reason_of(send(leader)) in ("BAD_REQUEST", "SHUTTING_DOWN")
        assert not stopping.done()
    finally:
        stream.cancel()
        await stopping


async def test_a_stream_that_opens_during_the_leader_s_stop_gets_the_notice(pair):
    leader, follower = pair
    server_of(leader).drain()
    await send(follower).code()
    await until(lambda: pipeline_of(follower).leader_is_stopping, pause_s=0)
    assert not pipeline_of(follower).is_open


async def test_an_idle_stream_does_not_delay_the_leader_s_stop(start_node):
    leader = await start_node("n1", limits__shutdown_grace="1h")
    follower = await start_node("n2", leads=False)
    follower.engine.follow("n1", leader.address)  # it will not hear of a leader change
    await opened(follower)
    await leader.stop()


@pytest.mark.parametrize(
    "message",
    [
        b"\xff",
        ForwardedCalls(calls=[ForwardedCall(number=0)]).SerializeToString(),
        ForwardedCalls(cancelled=range(CALLS_MAX + 1)).SerializeToString(),
        ForwardedCalls(calls=[ForwardedCall(number=1, request=bytes(MESSAGE_BYTES_MAX))]).SerializeToString(),
    ],
    ids=["malformed", "old number", "too many", "too large"],
)
async def test_a_bad_message_ends_the_stream(node, message):
    stream = node.channel.stream_stream(PIPELINE)(timeout=TIMEOUT_S)
    assert await stream.read() == b""
    await stream.write(message)
    assert await reason_of(stream.read()) == "BAD_REQUEST"
    assert node.admission.memory.used_bytes == 0


async def test_other_methods_and_expired_calls_do_not_run(node):
    stream = node.channel.stream_stream(PIPELINE)(timeout=TIMEOUT_S)
    await stream.read()
    reasons = []
    for number, method in enumerate((Method.FETCH_STREAM.number, 999, Method.PRODUCE.number), 1):
        call = ForwardedCall(number=number, method=method, timeout_us=0)
        await stream.write(ForwardedCalls(calls=[call]).SerializeToString())
        reasons.append(ForwardedOutcomes.FromString(await stream.read()).outcomes[0].failure.reason)
    assert reasons == ["UNSUPPORTED", "UNSUPPORTED", "BUSY"]
    assert node.node.services.runner.scheduler.shed_count == 1
    stream.cancel()


async def test_each_call_has_the_permissions_of_its_own_client(guarded, authority, caplog):
    _, follower = guarded
    await opened(follower)
    secret = request_of("secret").SerializeToString()
    by_shop = send(follower, secret, channel=follower.channel_as(authority.client("shop")))
    assert await send(follower, secret).code() is grpc.StatusCode.OK
    assert await reason_of(by_shop) == "PERMISSION_DENIED"
    (denial,) = (each.getMessage() for each in caplog.records if each.name == "quorumlog.audit")
    assert all(word in denial for word in ("shop", "node n2", Method.PRODUCE))


async def test_only_a_current_member_may_use_the_stream(guarded, authority):
    leader, follower = guarded
    assert await reason_of(leader.channel.stream_stream(PIPELINE)().read()) == "PERMISSION_DENIED"
    pipeline = await opened(follower)
    del leader.engine.members["n2"]
    assert await reason_of(follower.produce(batch_of("orders"))) == "PERMISSION_DENIED"
    assert pipeline.is_open
    assert await reason_of(pipeline.channel.stream_stream(PIPELINE)().read()) == "PERMISSION_DENIED"


async def test_no_call_runs_after_the_follower_s_certificate_has_expired(guarded):
    leader, follower = guarded
    await opened(follower)
    (session,) = server_of(leader)._sessions
    access = session._stream.caller
    access._principal = dataclasses.replace(access._principal, expires_s=0)
    before = leader.engine.applied_index
    assert await reason_of(follower.produce(batch_of("orders"))) == "OUTCOME_UNKNOWN"
    assert leader.engine.applied_index == before


async def test_the_login_port_has_no_such_method(start_node, authority):
    node = await start_node(**tls_settings(authority, "n1", login__listen="127.0.0.1:0"))
    node.address = node.node._parts.statuses.login_address
    stream = node.channel_as(shown_by(authority, "node")).stream_stream(PIPELINE)(timeout=TIMEOUT_S)
    assert await stream.code() is grpc.StatusCode.UNIMPLEMENTED


async def test_the_leader_takes_the_trace_context_from_a_forwarded_request(node):
    async def traceparent(request, call):
        return current_ids()[1].encode()

    node.node.services.runner.handlers[Method.PRODUCE] = traceparent
    parent = f"00-{'a' * 32}-{'b' * 16}-01"
    stream = await send_calls(
        node, ProduceRequest(traces=[BatchTrace(traceparent=parent)]).SerializeToString()
    )
    (outcome,) = ForwardedOutcomes.FromString(await stream.read()).outcomes
    stream.cancel()
    assert outcome.response.decode() == parent


async def test_a_message_may_have_exactly_the_maximum_size(node):
    message = ForwardedCalls(calls=[ForwardedCall(number=1, request=bytes(MESSAGE_BYTES_MAX))])
    message.calls[0].request = bytes(2 * MESSAGE_BYTES_MAX - message.ByteSize())
    assert message.ByteSize() == MESSAGE_BYTES_MAX
    stream = node.channel.stream_stream(PIPELINE)(timeout=TIMEOUT_S)
    await stream.read()
    await stream.write(message.SerializeToString())
    while not (outcomes := ForwardedOutcomes.FromString(await stream.read()).outcomes):
        pass
    assert [each.number for each in outcomes] == [1]
