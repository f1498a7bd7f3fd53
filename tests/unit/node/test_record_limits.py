"""Topics that take smaller records than the nodes do."""

from __future__ import annotations

import grpc
import pytest

from quorumlog.client import AsyncClient, ProducerRecord, RecordTooLarge
from tests.support.local_node import LocalNode, batch_of, error_info

FITS, LONG = b"x" * 100, b"x" * 101


async def test_a_record_beyond_its_topic_s_limit_is_refused_alone(node: LocalNode) -> None:
    async with AsyncClient(node.address) as client, client.producer() as producer:
        topic = await client.create_topic("orders", max_record_bytes=100)
        assert topic.max_record_bytes == 100
        deliveries = [await producer.submit("orders", FITS)]
        with pytest.raises(
            RecordTooLarge, match="at most 100 bytes of key, value and headers in orders, got 101"
        ):
            await producer.submit("orders", LONG)
        with pytest.raises(RecordTooLarge):
            await producer.submit("orders", FITS, key=b"k")
        with pytest.raises(RecordTooLarge):
            await producer.submit_many("orders", [b"", LONG])
        with pytest.raises(RecordTooLarge):
            await producer.submit_records("orders", [ProducerRecord(b""), ProducerRecord(LONG)])
        deliveries.append(await producer.submit("orders", b""))
        assert [(await each).offset for each in deliveries] == [0, 1]


async def test_a_limit_that_was_raised_elsewhere_counts_after_the_first_refusal(node: LocalNode) -> None:
    async with AsyncClient(node.address) as client, client.producer() as producer:
        await client.create_topic("orders", max_record_bytes=100)
        await producer.send("orders", FITS)
        async with AsyncClient(node.address) as other:
            await other.alter_topic("orders", max_record_bytes=0)
        with pytest.raises(RecordTooLarge):
            await producer.send("orders", LONG)
        assert (await producer.send("orders", LONG)).offset == 1


async def test_a_node_refuses_what_a_client_did_not(node: LocalNode) -> None:
    async with AsyncClient(node.address) as client:
        await client.create_topic("orders", max_record_bytes=100)
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await node.produce(batch_of("orders", [b"x" * 1_000]))
    assert error_info(caught.value).reason == "BATCH_TOO_LARGE"
