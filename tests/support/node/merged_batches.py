"""Writes small batches, and has them merged into archive files."""

from __future__ import annotations

import asyncio
import random
from typing import Any

from quorumlog.client import AsyncClient, Client, ProducerRecord, Record

TOPIC = "users"


async def fill(client: AsyncClient, batches: int = 120) -> None:
    dice = random.Random(batches)
    await client.ensure_topic(TOPIC, 2)
    async with client.producer(compression_type="zstd") as producer:
        for number in range(batches):
            records = [
                ProducerRecord(
                    dice.choice([None, b"", b"secret %d" % number, b"long" * 200]),
                    dice.choice([None, b"key %d" % dice.randrange(30)]),
                    dice.choice([{}, {"h": b"1"}]),
                    number % 2,
                    dice.randrange(1, 10**12),
                )
                for _ in range(20 if number == 80 else dice.choice([1, 1, 1, 3]))
            ]
            await producer.send_records(TOPIC, records)


async def archive(client: AsyncClient, topic: str = TOPIC) -> None:
    """Purge a later record, which moves all earlier ones to the archive."""
    await client.create_topic("gone")
    async with client.producer() as producer:
        await producer.send("gone", b"x")
    await client.delete_topic("gone")
    while (await client.describe_topic(topic)).archived is None:  # noqa: ASYNC110
        await asyncio.sleep(0.02)


async def read(client: AsyncClient, **options: Any) -> list[Record]:
    async with client.consumer(TOPIC, partitions=[0], **(options or {"end": "latest"})) as consumer:
        return [record async for record in consumer]


async def batches(client: AsyncClient, **options: Any) -> list[object]:
    async with client.consumer(TOPIC, partitions=[0], **options) as consumer:
        return [
            (each.base_offset, each.append_time_ms, any(each.keys or ()), list(each.records()))
            async for each in consumer.batches()
        ]


def alternating(address: str) -> list[Record]:
    found: list[Record] = []
    with Client(address) as client, client.consumer(TOPIC, partitions=[0], end="latest") as consumer:
        while (batch := consumer.getbatch()) is not None:
            found += [*batch.records(), *consumer.getmany(max_records=2)]
    return found
