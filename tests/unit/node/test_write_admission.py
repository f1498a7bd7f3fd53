"""What the admission of a write charges to its client's quota."""

from unittest.mock import AsyncMock

import pytest

from quorumlog.node.requests.admission import Route
from quorumlog.node.requests.throttle import WRITING
from quorumlog.proto import entry_pb2, service_pb2
from tests.support.local_node import TIMEOUT_S, batch_of
from tests.support.node.streams import ScriptedStream

SIZE = 10_000  # uses up the quota for hours


@pytest.fixture
async def node(node):
    quota = entry_pb2.SetQuota(clients="*", produce_bytes_per_s=1)
    await node.cluster.SetQuota(service_pb2.SetQuotaRequest(quota=quota), timeout=TIMEOUT_S)
    return node


async def test_a_kafka_write_uses_up_the_quota_but_never_waits_for_it(node):
    call = ScriptedStream()
    for _ in range(2):
        assert node.admission.try_write(call, SIZE, Route.KAFKA)
    assert not node.admission.throttle.may_pass(call.owner, WRITING, SIZE)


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
