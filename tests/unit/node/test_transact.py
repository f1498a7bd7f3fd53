"""Transact, conditions, named producers and Upgrade, over gRPC."""

from __future__ import annotations

from typing import Any
from unittest.mock import ANY

import grpc
import pytest

from quorumlog.node.machine.feature_level import NEWEST_LEVEL
from quorumlog.proto import service_pb2
from tests.support.local_node import TIMEOUT_S, LocalNode, batch_of, error_info

pb = service_pb2


async def refusal(call: Any) -> tuple[str, dict[str, str]]:
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await call
    info = error_info(caught.value)
    return info.reason, dict(info.metadata)


async def opened(node: LocalNode, **fields: Any) -> pb.OpenProducerResponse:
    return await node.log.OpenProducer(pb.OpenProducerRequest(**fields), timeout=TIMEOUT_S)


def request(producer: pb.OpenProducerResponse, number: int = 1, **fields: Any) -> pb.TransactRequest:
    """A transaction of one record for each partition of `orders`, unless `batches` are given."""
    identity = producer.producer_id, producer.epoch, max(0, number - 1)
    batches = [batch_of("orders", partition=partition, producer=identity) for partition in (0, 1)]
    named = {"batches": batches, "digest": number, **fields}
    return pb.TransactRequest(producer_id=producer.producer_id, epoch=producer.epoch, number=number, **named)


async def test_all_batches_land_in_one_entry(node: LocalNode) -> None:
    await node.create("orders", 2)
    producer = await opened(node)
    for number in (1, 2):
        response = await node.log.Transact(request(producer, number), timeout=TIMEOUT_S)
        assert [result.base_offset for result in response.results] == [number - 1] * 2
        assert not response.duplicate
    repeat = await node.log.Transact(request(producer, 2), timeout=TIMEOUT_S)
    assert repeat.duplicate
    assert (repeat.token, list(repeat.results)) == (response.token, list(response.results))
    again = await opened(node, producer_id=producer.producer_id)
    assert (again.epoch, again.last_epoch, again.last_number) == (1, 0, 2)
    assert again.last_token == response.token


async def test_what_is_no_transaction_is_refused(node: LocalNode) -> None:
    await node.create("orders", 2)
    producer = await opened(node)
    other = await opened(node)
    identity = producer.producer_id, 0, 0
    ended = batch_of("orders", producer=identity)
    ended.expected_end = 0
    many = [batch_of("orders", producer=(producer.producer_id, 0, number)) for number in range(6)]
    for fields, expected in (
        ({"number": 0}, "BAD_REQUEST"),
        ({"batches": []}, "BAD_REQUEST"),
        ({"batches": [ended]}, "BAD_REQUEST"),
        ({"batches": [batch_of("orders", producer=(other.producer_id, 0, 0))]}, "BAD_REQUEST"),
        ({"batches": many}, "TRANSACTION_TOO_LARGE"),
        ({"guards": [pb.TransactGuard(topic="orders")] * 4_095}, "TRANSACTION_TOO_LARGE"),
        ({"guards": [pb.TransactGuard(topic="nowhere")]}, "UNKNOWN_TOPIC"),
        ({"number": 2}, "OUT_OF_SEQUENCE"),
        ({"mark": 5}, "BAD_REQUEST"),
    ):
        transaction = request(producer, **{"number": 1, **fields})
        reason, _ = await refusal(node.log.Transact(transaction, timeout=TIMEOUT_S))
        assert reason == expected, fields
    await node.log.Transact(request(producer), timeout=TIMEOUT_S)  # a refusal leaves no trace
    other_content = request(producer, digest=99)
    assert (await refusal(node.log.Transact(other_content, timeout=TIMEOUT_S)))[0] == "BAD_REQUEST"


async def test_a_batch_may_expect_the_end(node: LocalNode) -> None:
    await node.create("orders")
    producer = await opened(node)
    batch = batch_of("orders", producer=(producer.producer_id, 0, 0))
    batch.expected_end = 0
    first = await node.produce(batch)
    repeat = await node.produce(batch)
    assert (first.base_offset, first.duplicate) == (0, False)
    assert (repeat.base_offset, repeat.duplicate) == (0, True), "its own success is no reason to refuse it"
    late = batch_of("orders")
    late.expected_end = 0
    reason, metadata = await refusal(node.produce(late))
    assert reason == "GUARD_FAILED"
    assert metadata == {
        "guard": "end", "topic": "orders", "partition": "0", "expected": "0", "actual": "1", "token": ANY,
    }  # fmt: skip
    both = await node.log.Produce(pb.ProduceRequest(batches=[late, batch_of("orders")]), timeout=TIMEOUT_S)
    assert [result.failure.reason for result in both.results] == ["GUARD_FAILED", ""]


async def test_a_name_fences_and_keeps_its_mark(node: LocalNode) -> None:
    await node.create("orders", 2)
    first = await opened(node, name="relay", opener=1)
    await node.log.Transact(request(first, mark=7), timeout=TIMEOUT_S)
    same = await opened(node, name="relay", opener=1, again=True)
    assert (same.producer_id, same.epoch, same.mark) == (first.producer_id, 1, 7)
    second = await opened(node, name="relay", opener=2)
    assert (second.epoch, second.mark, second.last_number) == (2, 7, 1)
    assert (await refusal(opened(node, name="relay", opener=1, again=True)))[0] == "FENCED_PRODUCER"
    assert (await refusal(node.log.Transact(request(same), timeout=TIMEOUT_S)))[0] == "FENCED_PRODUCER"
    reason, metadata = await refusal(node.log.Transact(request(second, mark=7), timeout=TIMEOUT_S))
    assert (reason, metadata) == ("ALREADY_DONE", {"mark": "7", "token": ANY})
    for fields in ({"name": "x" * 250}, {"name": "a\n"}):
        assert (await refusal(opened(node, **fields)))[0] == "BAD_NAME"


async def test_the_feature_level_rises_no_further_than_all_members_know(node: LocalNode) -> None:
    for before in (0, NEWEST_LEVEL):  # the log has no level before its first command
        response = await node.cluster.Upgrade(pb.UpgradeRequest(), timeout=TIMEOUT_S)
        assert (response.feature_level, response.before) == (NEWEST_LEVEL, before)
    too_high = pb.UpgradeRequest(level=NEWEST_LEVEL + 1)
    assert (await refusal(node.cluster.Upgrade(too_high, timeout=TIMEOUT_S)))[0] == "UNSUPPORTED"
    lower = pb.UpgradeRequest(level=1)
    assert (await refusal(node.cluster.Upgrade(lower, timeout=TIMEOUT_S)))[0] == "BAD_REQUEST"
