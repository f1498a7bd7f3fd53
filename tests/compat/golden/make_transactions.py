"""Makes a data directory with Kafka transactions that every later build must open: transactions.tar.gz.

    python -m tests.compat.golden.make_transactions FILE

Its sealed offset indexes have markers, and its snapshots have an aborted range and an open transaction.
"""

from __future__ import annotations

import asyncio
import sys
import tarfile
import tempfile
from pathlib import Path

import quorumlog
from quorumlog.client import ProducerRecord
from tests.explore.model.kafka import add_partitions, end_transaction, send_as_kafka

SETTINGS = {"log.segment_bytes": "64KiB", "log.segment_entries": 4}
LATER = bytes(40_000)  # three of them seal the segments before


async def make(directory: Path, topic: str = "orders") -> None:
    """Write three transactions, each named as its record, and then plain records."""
    async with quorumlog.open_async(directory, settings=SETTINGS) as log, log.producer() as producer:
        await log.create_topic(topic)
        for name in ("abort", "commit", "open"):
            await add_partitions(log, name, topic, [0])
            await send_as_kafka(
                log, topic, [ProducerRecord(name.encode(), headers=(), partition=0)], 1_000, name
            )
            if name != "open":
                await end_transaction(log, name, name)
        for _ in range(3):
            await producer.send(topic, LATER)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as name, tarfile.open(sys.argv[1], "w:gz") as packed:
        asyncio.run(make(Path(name) / "data"))
        packed.add(Path(name) / "data", "data")
