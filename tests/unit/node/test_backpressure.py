"""Every listener charges its requests, stops reading while the budget is used up, and leaks no charge."""

import asyncio
from contextlib import asynccontextmanager
from functools import partial
from unittest.mock import Mock

import grpc
import pytest

from quorumlog.local.addresses import free_ports
from quorumlog.node.requests import request_budget
from quorumlog.node.requests.request_budget import SMALL_BYTES, Charge
from quorumlog.proto import records_pb2, service_pb2
from quorumlog.proto.methods import Method, Streaming
from quorumlog.proto.protocol import MIB
from quorumlog.proto.wire.frames import HEADER, Kind
from tests.support.kafka import wire as kafka
from tests.support.local_node import TIMEOUT_S, batch_of, error_info
from tests.support.raw_wire import RawWire
from tests.support.waiting import until

LARGE = 500_000


@pytest.fixture
async def node(start_node, monkeypatch):
    monkeypatch.setattr(request_budget, "STALLED_S", 600)
    monkeypatch.setattr(request_budget, "STUCK_S", 600)
    (port,) = free_ports(1)
    node = await start_node(
        limits__memory="256MiB", wire__listen="127.0.0.1:0", kafka__listen=f"127.0.0.1:{port}"
    )
    await node.create("t")
    return node


@pytest.fixture
def budget(node):
    return node.admission.memory


def fill(*pools):
    return [Charge(pool, pool.limit_bytes, Mock()) for pool in pools]


def request_of(method, size):
    if method in (Method.PRODUCE, Method.PRODUCE_STREAM):
        return service_pb2.ProduceRequest(batches=[batch_of("t", [bytes(size)])])
    return records_pb2.ProduceRecordsRequest(topic="t", records=[{"value": bytes(size)}])


def kafka_write(size, padding=0):
    fields = kafka.production("t", kafka.batch(bytes(size)))
    return kafka.framed(kafka.header("Produce", 7) + kafka.body("Produce", 7, **fields) + bytes(padding))


# Each of these sends one write, and keeps its stream or connection open.


@asynccontextmanager
async def over_grpc(method, node, size):
    call = node.channel.stream_stream(method)()
    await call.wait_for_connection()
    writing = asyncio.create_task(call.write(request_of(method, size).SerializeToString()))
    yield call
    call.cancel()
    await asyncio.gather(writing, return_exceptions=True)


@asynccontextmanager
async def over_wire(method, node, size):
    wire = await RawWire.connect(node.wire.address)
    if method.streaming is Streaming.BOTH:
        wire.begin(1, method, service_pb2.ProduceRequest(), kind=Kind.OPEN)
        wire.send(Kind.MESSAGE, 1, request_of(method, size).SerializeToString())
    else:
        wire.begin(1, method, request_of(method, size))
    yield wire
    await wire.close()


@asynccontextmanager
async def over_kafka(node, size, *, padding=0, sent=None):
    wire = await RawWire.connect(str(node.config.kafka.endpoints[0].listen), greets=False)
    wire.send_raw(kafka_write(size, padding)[:sent])
    yield wire
    await wire.close()


@asynccontextmanager
async def half_a_frame(node, size):
    wire = await RawWire.connect(node.wire.address)
    wire.send_raw(HEADER.pack(size, Kind.CALL, 1) + bytes(size // 2))
    yield wire
    await wire.close()


WRITES = Method.PRODUCE, Method.PRODUCE_STREAM, Method.RECORDS_PRODUCE, Method.RECORDS_PRODUCE_STREAM
SENDERS = {
    **{f"grpc {each.name}": partial(over_grpc, each) for each in WRITES},
    **{f"wire {each.name}": partial(over_wire, each) for each in WRITES[:2]},
    "kafka": over_kafka,
    "kafka streamed": partial(over_kafka, padding=3 * MIB),
}


@pytest.mark.parametrize("size", [5_000, LARGE])
@pytest.mark.parametrize("name", SENDERS)
async def test_a_write_waits_for_memory_and_holds_it_until_its_response(node, budget, name, size):
    others = fill(budget.large, budget.small, budget.unsized)
    node.engine.hold()
    async with SENDERS[name](node, size):
        await until(lambda: budget.waiting_count == 1, pause_s=0)
        assert node.engine.waiting_count == 0
        for each in others:
            each.release()
        await until(lambda: node.engine.waiting_count == 1, pause_s=0)
        assert budget.used_bytes > size
        held = [each for pool in budget._pools for each in pool._held if each.size > size]
        node.engine.release()
        await until(lambda: any(each not in each.pool._held for each in held), pause_s=0)
    await until(lambda: budget.used_bytes == 0, pause_s=0)


@pytest.mark.parametrize("name", SENDERS)
async def test_a_client_that_leaves_releases_its_memory(node, budget, name):
    node.engine.hold()
    async with SENDERS[name](node, LARGE):
        await until(lambda: node.engine.waiting_count == 1, pause_s=0)
    await until(lambda: budget.used_bytes == 0, pause_s=0)
    node.engine.release()


@pytest.mark.parametrize("name", ["grpc PRODUCE", "grpc PRODUCE_STREAM", "wire PRODUCE_STREAM", "kafka"])
async def test_a_small_writer_passes_the_large_ones(node, budget, name):
    await node.produce(batch_of("t"))
    others = fill(budget.large, budget.unsized)
    async with SENDERS[name](node, 10):
        assert (await node.fetch("t", 1, max_wait_ms=15_000)).batches
    for each in others:
        each.release()


async def test_a_forwarded_write_counts_on_both_nodes(pair):
    leader, follower = pair
    await leader.create("t")
    leader.engine.hold()
    writing = asyncio.create_task(follower.produce(batch_of("t", [bytes(LARGE)])))
    await until(lambda: leader.engine.waiting_count == 1, pause_s=0)
    assert all(each.admission.memory.used_bytes > LARGE for each in pair)
    leader.engine.release()
    await writing


@pytest.mark.parametrize("size", [10, 40_000, LARGE])
async def test_a_forwarded_write_needs_no_memory_that_the_leader_s_clients_hold(pair, size):
    leader, follower = pair
    await leader.create("t")
    budget = leader.admission.memory
    others = fill(*budget._pools)
    for offset in range(3):  # without an estimate, with one, and on the pipeline if it is small
        assert (await follower.produce(batch_of("t", [bytes(size)]))).base_offset == offset
    assert not any(each.sender.abort.called for each in others)
    for each in others:
        each.release()


@pytest.mark.parametrize(
    ("metadata", "waits"),
    [
        ({"x-no-forward": "1"}, True),
        ({"x-owner": "shop"}, True),
        ({"x-no-forward": "1", "x-owner": "shop"}, False),
        ({"x-no-forward": "1", "x-caller-bin": b"shop"}, False),
    ],
)
async def test_only_a_call_from_a_node_passes_the_clients(node, budget, metadata, waits):
    (other,) = fill(budget.unsized)
    call = node.log.Produce(request_of(Method.PRODUCE, 10), metadata=tuple(metadata.items()))
    await until(lambda: budget.waiting_count or call.done(), pause_s=0)
    assert budget.waiting_count == waits
    other.release()
    await call


async def test_a_status_call_between_nodes_never_waits_for_memory(node, budget):
    other = Charge(budget.small, budget.small.limit_bytes, Mock(), is_forwarded=True)
    request = service_pb2.StatusRequest(local=True)
    status = await node.node._parts.statuses._status_at(node.address, request, TIMEOUT_S)
    assert status.nodes[0].request_bytes > budget.small.limit_bytes
    other.release()


@pytest.mark.parametrize(
    "send",
    [
        half_a_frame,
        partial(over_kafka, sent=LARGE // 2),
        partial(over_kafka, padding=3 * MIB, sent=LARGE // 2),
    ],
    ids=["wire", "kafka", "kafka streamed"],
)
async def test_a_stalled_sender_is_dropped_when_another_waits(node, budget, send, monkeypatch):
    monkeypatch.setattr(request_budget, "STALLED_S", 0)
    async with send(node, LARGE) as wire:
        await until(lambda: budget.used_bytes > LARGE, pause_s=0)
        (other,) = fill(budget.large)
        assert await wire.ends()
        await until(lambda: not other.is_waiting, pause_s=0)
    other.release()


@pytest.mark.long
async def test_a_waiting_connection_gets_pongs(node, budget):
    (other,) = fill(budget.large)
    async with over_wire(Method.PRODUCE, node, LARGE) as wire:
        assert [(await wire.read()).kind for _ in range(2)] == [Kind.PONG] * 2
        (connection,) = node.wire._connections
        assert not connection.transport.is_reading()
    await until(lambda: budget.waiting_count == 0, pause_s=0)  # a pong finds that the client has left
    other.release()


async def test_an_idle_grpc_stream_gives_way_and_still_works(node, budget):
    async with over_grpc(Method.PRODUCE_STREAM, node, LARGE) as call:
        await call.read()
        (other,) = fill(budget.large)
        await until(lambda: not other.is_waiting, pause_s=0)
        await call.write(request_of(Method.PRODUCE, LARGE).SerializeToString())
        assert service_pb2.ProduceResponse.FromString(await call.read()).results[0].base_offset == 1
    other.release()


async def test_an_unexpectedly_large_grpc_request_is_refused_far_above_the_budget(node, budget):
    other = budget.charge(node.raft_group.sizes.overdraft, Mock())
    await node.produce(batch_of("t"))
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await node.produce(batch_of("t", [bytes(2 * SMALL_BYTES)]))
    assert error_info(caught.value).reason == "BUSY"
    assert int(caught.value.trailing_metadata()["grpc-retry-pushback-ms"]) > 0
    retrying = asyncio.create_task(node.produce(batch_of("t", [bytes(2 * SMALL_BYTES)])))
    await until(lambda: budget.waiting_count == 1, pause_s=0)
    other.release()
    assert (await retrying).base_offset == 1


async def test_kafka_requests_start_in_rounds_and_keep_their_order(node, monkeypatch):
    scheduler = node.wire.runner.scheduler
    monkeypatch.setattr(scheduler, "try_start", lambda: False)
    monkeypatch.setattr(scheduler, "wait", Mock(wraps=scheduler.wait))
    async with over_kafka(node, 10) as wire:
        wire.send_raw(kafka_write(1000) + kafka_write(2000) + kafka_write(70_000))
        await until(
            lambda: node.raft_group.machine.topics.named("t").partitions[0].next_offset == 4, pause_s=0
        )
    assert scheduler.wait.call_count == 2  # the small ones share a turn
    assert [len(each.body) // 1000 for each in (await node.fetch("t", 0)).batches] == [0, 1, 2, 70]


def test_each_stream_of_requests_has_a_rule_for_its_charges():
    """A new one needs a decision in call_charges.py."""
    streams = {each for each in Method if each.streaming is Streaming.BOTH}
    writes = {Method.PRODUCE_STREAM, Method.RECORDS_PRODUCE_STREAM}
    assert streams == writes | {Method.FETCH_STREAM, Method.JOIN_GROUP}
