"""Callers of a node whose requests queue: what is shed, and what each is told."""

import asyncio
from pathlib import Path

import grpc
import pytest

from quorumlog.client import AsyncClient
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.requests.scheduler import Scheduler
from quorumlog.node.requests.throttle import ASKING
from quorumlog.proto import records_pb2, records_pb2_grpc, service_pb2
from quorumlog.proto.methods import Method
from quorumlog.proto.reason import Reason
from quorumlog.raft.base.errors import Busy
from tests.support.local_node import TIMEOUT_S, batch_of, error_info
from tests.support.waiting import until


@pytest.fixture
async def node(start_node):
    node = await start_node(wire__listen="127.0.0.1:0")
    await node.create("orders")
    return node


def overload(monkeypatch):
    """Make it seem that an hour of work is queued."""
    monkeypatch.setattr(Scheduler, "try_start", lambda _: False)
    monkeypatch.setattr(Scheduler, "_delay_s", lambda *_: 3600)


async def test_a_shed_write_gets_a_delay_and_is_not_stored(node, monkeypatch):
    overload(monkeypatch)
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await node.produce(batch_of("orders"))
    info = error_info(caught.value)
    assert (caught.value.code(), info.reason) == (grpc.StatusCode.RESOURCE_EXHAUSTED, "BUSY")
    assert caught.value.trailing_metadata()["grpc-retry-pushback-ms"] == info.metadata["retry_after_ms"]
    without_deadline = await node.log.Produce(service_pb2.ProduceRequest(batches=[batch_of("orders")]))
    assert without_deadline.results[0].base_offset == 0


async def test_a_channel_does_not_repeat_shed_records(node, monkeypatch):
    overload(monkeypatch)
    request = records_pb2.ProduceRecordsRequest(topic="orders", records=[{"value": b"a"}])
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await records_pb2_grpc.RecordsStub(node.channel).Produce(request, timeout=TIMEOUT_S)
    assert error_info(caught.value).reason == "BUSY"
    assert caught.value.trailing_metadata()["grpc-retry-pushback-ms"] == "-1"


@pytest.mark.parametrize("fast_wire", [True, False])
async def test_the_client_retries_shed_calls_and_its_streams_only_wait(node, monkeypatch, fast_wire):
    scheduler = node.node.services.runner.scheduler
    async with AsyncClient(node.address, fast_wire=fast_wire) as client, client.producer() as producer:
        await producer.send("orders", b"a")
        overload(monkeypatch)
        creating = asyncio.create_task(client.create_topic("another"))
        await until(lambda: scheduler.shed_count >= 2, pause_s=0)
        assert (await producer.send("orders", b"b")).offset == 1
        monkeypatch.undo()
        await creating


@pytest.mark.slow
async def test_a_burst_of_grpc_writes_is_gathered(node):
    results = await asyncio.gather(*(node.produce(batch_of("orders", [b"a"])) for _ in range(200)))
    assert sorted(each.base_offset for each in results) == list(range(200))
    assert sum(node.node.services.runner.scheduler.delays.counts) > 0


async def test_queued_requests_of_a_stream_keep_their_order(node, monkeypatch):
    overload(monkeypatch)
    requests = [service_pb2.ProduceRequest(batches=[batch_of("orders", [b"a"])])] * 20
    responses = node.log.ProduceStream(iter(requests), timeout=TIMEOUT_S)
    assert [each.results[0].base_offset async for each in responses] == list(range(20))


async def test_a_stream_above_its_quota_frees_memory_that_others_wait_for(start_node):
    node = await start_node(limits__memory="128MiB")
    await node.create("orders")
    async with AsyncClient(node.address) as client:
        await client.set_quota("*", produce_bytes_per_s=1)
    request = service_pb2.ProduceRequest(batches=[batch_of("orders", [bytes(1_000_000)])])
    await node.log.Produce(request)
    streams = [node.log.ProduceStream(iter([request]), timeout=TIMEOUT_S) for _ in range(20)]
    reads = [asyncio.create_task(each.read()) for each in streams]
    done, _ = await asyncio.wait(reads, return_when=asyncio.FIRST_COMPLETED)
    failure = done.pop().result().results[0].failure
    assert (failure.reason, failure.metadata["retry_after_ms"]) == ("BUSY", "1000")
    await until(lambda: not node.admission.memory.waiting_count, pause_s=0)
    for each in reads:
        each.cancel()
    await asyncio.gather(*reads, return_exceptions=True)


async def test_a_full_write_queue_sheds_a_call_and_delays_a_records_stream(node, monkeypatch):
    def fill_queue_once():
        def refuse(*_):
            monkeypatch.undo()
            raise Busy("full")

        monkeypatch.setattr(node.engine, "begin", refuse)

    records = records_pb2_grpc.RecordsStub(node.channel)
    request = records_pb2.ProduceRecordsRequest(topic="orders", records=[{"value": b"a"}])
    fill_queue_once()
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await records.Produce(request)
    assert "retry_after_ms" in error_info(caught.value).metadata
    fill_queue_once()
    assert [each.positions[0].offset async for each in records.ProduceStream(iter([request]))] == [0]
    assert node.node.services.runner.scheduler.shed_count == 1


@pytest.mark.parametrize("cause", ["overload", "quota"])
async def test_a_refused_retry_does_not_deny_that_the_first_attempt_was_stored(node, monkeypatch, cause):
    async with AsyncClient(node.address) as client:
        await client.set_quota("*", requests_per_s=1_000)
    handlers = node.node.services.runner.handlers
    produce = handlers[Method.RECORDS_PRODUCE]

    async def store_and_fail(raw, call):
        await produce(raw, call)
        if cause == "overload":
            overload(monkeypatch)
        else:
            node.node.services.throttle.owe(call.owner, ASKING, 100_000)
        raise Refusal(Reason.SHUTTING_DOWN, "stands for a connection that breaks")

    monkeypatch.setitem(handlers, Method.RECORDS_PRODUCE, store_and_fail)
    config = Path(records_pb2.__file__).with_name("records_service_config.json").read_text()
    request = records_pb2.ProduceRecordsRequest(topic="orders", records=[{"value": b"a"}])
    async with grpc.aio.insecure_channel(node.address, [("grpc.service_config", config)]) as channel:
        stub = records_pb2_grpc.RecordsStub(channel)
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await stub.Produce(request, timeout=TIMEOUT_S, wait_for_ready=True)
    assert error_info(caught.value).reason == "OUTCOME_UNKNOWN"
