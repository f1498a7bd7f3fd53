"""Writes and reads keyed records, for tests of rewritten files."""

from __future__ import annotations

import asyncio
import random

from quorumlog.client import AsyncClient, ProducerRecord

Sent = list[tuple[bytes | None, bytes | None]]  # key and value, by offset


async def send(client: AsyncClient, count: int, keys: int, seed: int, partitions: int = 2) -> list[Sent]:
    """Send records with few keys in batches of many sizes; return what each partition got."""
    draw = random.Random(seed)
    sent: list[Sent] = [[] for _ in range(partitions)]
    async with client.producer() as producer:
        number = 0
        while number < count:
            partition = draw.randrange(partitions)
            size = draw.choice((1, 1, 2, 5, 9))
            batch: Sent = []
            for _ in range(size):
                key = draw.choice((None, *[b"key-%d" % each for each in range(keys)] * 3))
                value = None if key and draw.random() < 0.2 else b"value-%d" % number
                batch.append((key, value))
                number += 1
            records = [ProducerRecord(value, key, partition=partition) for key, value in batch]
            await producer.send_records("users", records)
            sent[partition] += batch
    return sent


async def read(client: AsyncClient, partition: int) -> dict[int, tuple[bytes | None, bytes | None]]:
    consumer = client.consumer("users", partitions=[partition], end="latest")
    async with consumer:
        return {record.offset: (record.key, record.value) async for record in consumer}


async def rewritten(client: AsyncClient) -> None:
    while (await client.status()).nodes[0].topics_to_rewrite:  # noqa: ASYNC110 - only the status tells
        await asyncio.sleep(0.02)
