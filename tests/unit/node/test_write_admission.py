"""What the admission of a write charges to its client's quota."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from quorumlog.node.requests import admission
from quorumlog.node.requests.admission import Route
from quorumlog.node.requests.throttle import ASKING, WRITING
from quorumlog.proto import entry_pb2, service_pb2
from tests.support.local_node import TIMEOUT_S, batch_of
from tests.support.node.streams import ScriptedStream
from tests.support.waiting import until

SIZE = 10_000  # uses up the quota for hours


@pytest.fixture
async def node(node):
    quota = entry_pb2.SetQuota(clients="*", produce_bytes_per_s=1)
    await node.cluster.SetQuota(service_pb2.SetQuotaRequest(quota=quota), timeout=TIMEOUT_S)
    return node


async def test_a_kafka_write_never_waits_for_the_quota_that_it_has_used_up(node):
    call = ScriptedStream()
    node.admission.owe(call, SIZE)
    assert not node.admission.throttle.may_pass(call.owner, WRITING, SIZE)
    assert node.admission.try_write(call, SIZE, Route.KAFKA)


async def test_a_write_within_its_quota_is_charged_after_backpressure_even_if_it_is_a_retry(
    node, monkeypatch
):
    has_capacity = iter([False])
    monkeypatch.setattr(node.engine, "has_capacity", lambda *_: next(has_capacity, True))
    call = ScriptedStream()
    admitted = await node.admission.admit_write(call, SIZE, Route.STREAM, AsyncMock(return_value=b"first"))
    assert admitted.first is None
    assert not node.admission.throttle.may_pass(call.owner, WRITING, SIZE)


async def test_a_retry_of_stored_batches_reports_no_throttle_time(node):
    await node.create("orders", 2)
    opened = await node.log.OpenProducer(service_pb2.OpenProducerRequest(), timeout=TIMEOUT_S)
    producer = opened.producer_id, 0, 0
    batches = [batch_of("orders", [bytes(SIZE)], partition=each, producer=producer) for each in range(2)]
    request = service_pb2.ProduceRequest(batches=batches)
    await node.log.Produce(request, timeout=TIMEOUT_S)
    retried = await node.log.Produce(request, timeout=TIMEOUT_S)
    assert ([each.duplicate for each in retried.results], retried.throttled_ms) == ([True, True], 0)


@pytest.mark.parametrize("has_space", [True, False])
async def test_a_kafka_write_is_not_charged_again_when_it_is_admitted(node, monkeypatch, has_space):
    has_capacity = iter([has_space])
    monkeypatch.setattr(node.engine, "has_capacity", lambda *_: next(has_capacity, True))
    call = ScriptedStream()
    await node.admission.admit_write(call, SIZE, Route.KAFKA)
    assert node.admission.throttle.may_pass(call.owner, WRITING, SIZE)


async def test_a_write_that_must_wait_for_its_bytes_is_not_counted_as_a_request(node):
    quota = entry_pb2.SetQuota(clients="*", produce_bytes_per_s=1, requests_per_s=1)
    await node.cluster.SetQuota(service_pb2.SetQuotaRequest(quota=quota), timeout=TIMEOUT_S)
    call = ScriptedStream()
    node.admission.owe(call, SIZE)
    assert not any(node.admission.try_write(call, SIZE, Route.STREAM) for _ in range(10))
    assert node.admission.throttle.may_pass(call.owner, ASKING, 1)


async def test_a_write_needs_more_space_in_the_queue_than_its_batches(node, monkeypatch):
    monkeypatch.setattr(node.engine, "has_capacity", lambda _owner, size: size <= SIZE)
    assert not node.admission.try_write(ScriptedStream(), SIZE, Route.KAFKA)


async def test_a_write_waits_for_a_full_queue_until_an_entry_is_applied(node, monkeypatch):
    checks = []
    monkeypatch.setattr(admission, "_POLL_S", 10 * TIMEOUT_S)
    monkeypatch.setattr(node.engine, "has_capacity", lambda *_: checks.append(None) or len(checks) > 2)
    waiting = asyncio.ensure_future(node.admission.admit_write(ScriptedStream(), SIZE, Route.KAFKA))
    await until(lambda: checks)
    assert not waiting.done()
    await node.create("orders")
    await asyncio.wait_for(waiting, TIMEOUT_S)


async def test_a_write_on_a_stream_waits_behind_the_queued_requests(node):
    earlier = node.admission.scheduler.wait("another lane")
    await node.admission.admit_write(ScriptedStream(), SIZE, Route.STREAM)
    assert earlier.done()
