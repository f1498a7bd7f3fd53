"""A produce stream's fast path bypasses the tasks; whatever comes between, responses keep their order.

A reader at the tail is served without its task, too.
"""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import grpc.aio
import pytest

from quorumlog.node.security import grants
from quorumlog.node.security.key_monitor import KeyMonitor
from quorumlog.node.service.fetch_stream.stream import FetchStream
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.methods import Method
from quorumlog.proto.wire.frames import Kind
from quorumlog.raft.base.errors import NoSpace
from quorumlog.raft.base.supervisor import Supervisor
from tests.support.certificates import TestAuthority, dialling
from tests.support.local_node import batch_of, error_info, header_of
from tests.support.node.access import shown_by, tls_settings
from tests.support.node.fetch_stream import PartitionFailed, fetch_in, stream_request
from tests.support.node.requests import values_in
from tests.support.raw_wire import RawWire
from tests.support.spans import collect
from tests.support.waiting import until


class Producing:
    """A produce stream on the fast wire."""

    def __init__(self, node, wire):
        self.node, self.wire = node, wire
        self.engine = node.engine
        self.submitted = 0
        submit = self.engine.submit

        def counted(*arguments):
            self.submitted += 1
            submit(*arguments)

        self.engine.submit = counted

    def send(self, correlation, batch=None):
        batches = [batch or batch_of("orders", [b"%d" % correlation])]
        request = service_pb2.ProduceRequest(correlation=correlation, batches=batches)
        self.wire.send(Kind.MESSAGE, 1, request.SerializeToString())

    async def hold(self, correlation):
        self.engine.hold()
        self.send(correlation)
        await until(lambda: self.engine.waiting_count == 1, pause_s=0)

    async def result(self):
        """Return the next response's correlation, and its offset or the reason of its failure."""
        frame = await self.wire.read()
        assert frame.kind == Kind.MESSAGE
        response = service_pb2.ProduceResponse.FromString(frame.payload)
        (result,) = response.results
        return response.correlation, result.failure.reason or result.base_offset


@pytest.fixture
async def stream(start_node):
    node = await start_node(wire__listen="127.0.0.1:0")
    await node.create("orders")
    wire = await RawWire.connect(node.wire.address)
    wire.begin(1, Method.PRODUCE_STREAM, service_pb2.ProduceRequest(), kind=Kind.OPEN)
    assert (await wire.read()).kind == Kind.ACCEPTED
    yield Producing(node, wire)
    await wire.close()


async def test_requests_that_follow_a_fast_path_one_are_answered_after_it(stream):
    await stream.hold(1)
    stream.send(2)
    stream.send(3, batch_of("orders", [bytes(100_000)]))  # a large group does not wait for the response
    await until(lambda: stream.engine.waiting_count == 3, pause_s=0)
    stream.engine.release()
    assert [await stream.result() for _ in range(3)] == [(1, 0), (2, 1), (3, 2)]
    assert stream.submitted == 1
    stream.send(4)
    assert await stream.result() == (4, 3)
    assert stream.submitted == 2


async def test_a_fast_path_request_gets_every_kind_of_refusal_and_the_stream_continues(stream):
    good = batch_of("orders", [b"x"])
    for batch, reason in [
        (batch_of("nowhere", [b"x"]), "UNKNOWN_TOPIC"),
        (header_of(good, body_crc32c=1), "BAD_CHECKSUM"),
        (header_of(good, producer_id=77), "UNKNOWN_PRODUCER"),  # by the state machine
    ]:
        stream.send(1, batch)
        assert await stream.result() == (1, reason)
    stream.engine.failures.append(NoSpace("full"))
    stream.send(2)
    assert await stream.result() == (2, "NO_SPACE")
    free = iter([False])
    stream.engine.has_capacity = lambda *_: next(free, True)  # the tasks wait for space instead
    submitted = stream.submitted
    stream.send(3)
    assert (await stream.result(), stream.submitted) == ((3, 0), submitted)


async def test_a_stream_that_the_client_ends_still_answers_its_fast_path_request(stream):
    await stream.hold(1)
    stream.wire.send(Kind.END, 1)
    stream.wire.send(Kind.PING, 0)
    assert (await stream.wire.read()).kind == Kind.PONG
    stream.engine.release()
    assert await stream.result() == (1, 0)
    assert (await stream.wire.read()).kind == Kind.END


async def test_a_leader_that_steps_down_answers_its_fast_path_request_first(stream):
    await stream.hold(1)
    stream.engine.follow("n2", "127.0.0.1:1")
    stream.wire.send(Kind.PING, 0)
    assert (await stream.wire.read()).kind == Kind.PONG
    stream.engine.release()
    assert await stream.result() == (1, 0)
    assert (await stream.wire.failure()).reason == "NOT_LEADER"


async def set_quota(node, **limits):
    await node.cluster.SetQuota(service_pb2.SetQuotaRequest(quota=entry_pb2.SetQuota(clients="*", **limits)))


@pytest.mark.parametrize("kind", ["produce_bytes_per_s", "requests_per_s"])
async def test_a_write_takes_the_fast_path_and_is_charged_until_its_quota_is_used_up(stream, kind):
    await set_quota(stream.node, **{kind: 1_000_000})
    stream.send(1)
    assert (await stream.result(), stream.submitted) == ((1, 0), 1)

    await set_quota(stream.node, **{kind: 1000 if kind == "produce_bytes_per_s" else 20})
    for correlation in range(2, 200):
        stream.send(correlation)
        response = service_pb2.ProduceResponse.FromString((await stream.wire.read()).payload)
        if response.throttled_ms:
            break
    assert response.throttled_ms
    assert stream.submitted > 5


@pytest.fixture
def spans(monkeypatch):
    return collect(monkeypatch)


async def test_only_a_traced_request_leaves_the_fast_path_of_a_tracing_node(spans, stream):
    stream.send(1)
    assert (await stream.result(), stream.submitted) == ((1, 0), 1)
    trace = service_pb2.BatchTrace(traceparent=f"00-{'a' * 32}-{'b' * 16}-01")
    request = service_pb2.ProduceRequest(correlation=2, batches=[batch_of("orders", [b"x"])], traces=[trace])
    stream.wire.send(Kind.MESSAGE, 1, request.SerializeToString())
    assert (await stream.result(), stream.submitted) == ((2, 1), 1)
    assert spans.one("append orders")


async def test_grpc_takes_the_fast_path_and_sends_its_response_before_the_status(stream):
    call = stream.node.log.ProduceStream()

    async def send(correlation):
        batches = [batch_of("orders", [b"x"])]
        await call.write(service_pb2.ProduceRequest(correlation=correlation, batches=batches))

    await send(1)
    assert ((await call.read()).correlation, stream.submitted) == (1, 1)
    stream.engine.hold()
    await send(2)
    await until(lambda: stream.engine.waiting_count == 1, pause_s=0)
    stream.engine.release()
    stream.engine.follow("n2", "127.0.0.1:1")
    assert ((await call.read()).correlation, stream.submitted) == (2, 2)
    with pytest.raises(grpc.aio.AioRpcError) as failed:
        await call.read()
    assert error_info(failed.value).reason == "NOT_LEADER"


@pytest.fixture
def steps(monkeypatch):
    """Gets an item whenever the task of a fetch stream sends a response."""
    sent, send = [], FetchStream._send
    monkeypatch.setattr(FetchStream, "_send", lambda *arguments: sent.append(1) or send(*arguments))
    return sent


async def follow(node, wire, number=2):
    wire.follow(number, stream_request("orders"))
    assert (await wire.read()).kind == Kind.ACCEPTED
    await until(node.raft_group.tails.is_awaited, pause_s=0)


async def next_values(wire):
    return values_in(fetch_in((await wire.read()).payload))


async def test_a_reader_at_the_tail_gets_each_batch_once_whether_it_is_woken_or_not(stream, steps):
    node, wire = stream.node, stream.wire
    await follow(node, wire)
    for value in (b"a", b"b"):
        await node.produce(batch_of("orders", [value]))
        assert await next_values(wire) == [value]
    assert not steps  # it has slept on
    for value in (bytes(300_000), b"c"):
        await node.produce(batch_of("orders", [value]))
        assert await next_values(wire) == [value]
    assert steps
    await node.topics.DeleteTopic(service_pb2.DeleteTopicRequest(name="orders"))
    with pytest.raises(PartitionFailed, match="UNKNOWN_TOPIC"):
        await next_values(wire)


@pytest.mark.slow
async def test_a_reader_at_the_tail_is_not_woken_until_its_quota_is_used_up(stream, steps):
    node, wire = stream.node, stream.wire
    await follow(node, wire)
    await set_quota(node, consume_bytes_per_s=10_000)
    await node.produce(batch_of("orders", [bytes(15_000)]))
    assert await next_values(wire) == [bytes(15_000)]
    assert not steps
    await node.produce(batch_of("orders", [bytes(1_000)]))
    assert fetch_in((await wire.read()).payload).throttled_ms


async def test_a_revoked_grant_stops_the_fast_paths_of_writers_and_readers(start_node, tmp_path, monkeypatch):
    monkeypatch.setattr(grants, "_RECHECK_S", 0.0)
    authority, table = TestAuthority(tmp_path), tmp_path / "grants.toml"
    admin = '[[grant]]\nclients = ["admin"]\nroles = ["admin", "produce", "consume"]\n'
    table.write_text(admin + '[[grant]]\nclients = ["shop"]\nroles = ["produce", "consume"]\n')
    settings = tls_settings(authority, "n1", authorization__grants=str(table), wire__listen="127.0.0.1:0")
    node = await start_node("n1", tls=authority.client("admin"), **settings)
    await node.create("orders")
    writer, reader = [
        await RawWire.connect(node.wire.address, dialling(shown_by(authority, "shop"))) for _ in "wr"
    ]
    writer.begin(1, Method.PRODUCE_STREAM, service_pb2.ProduceRequest(), kind=Kind.OPEN)
    assert (await writer.read()).kind == Kind.ACCEPTED
    await follow(node, reader)
    stream = Producing(node, writer)
    stream.send(1)
    assert (await stream.result(), await next_values(reader), stream.submitted) == ((1, 0), [b"1"], 1)

    (tmp_path / "new.toml").write_text(admin)
    (tmp_path / "new.toml").replace(table)
    stream.send(2)
    assert await stream.result() == (2, "PERMISSION_DENIED")
    await node.produce(batch_of("orders", [b"secret"]))
    with pytest.raises(PartitionFailed, match="PERMISSION_DENIED"):
        await next_values(reader)
    await writer.close()
    await reader.close()


def test_grants_are_known_although_a_follower_defers_applying_again():
    group = SimpleNamespace(is_current=True, consensus=SimpleNamespace(on_applied=[]))
    known = grants.Grants(None)
    known.follow(group)
    for listener in group.consensus.on_applied:
        listener()
    group.is_current = False
    assert known.are_known


async def test_the_key_watch_applies_deferred_entries_before_it_looks():
    group = Mock(is_current=False)
    group.consensus.catch_up = lambda: setattr(group, "is_current", True)
    group.consensus.supervisor = Supervisor(Mock())
    watch = KeyMonitor(group, Mock(), None)
    watch._check = AsyncMock()
    watch.start()
    await asyncio.sleep(0)
    watch.stop()
    watch._check.assert_awaited_once()
