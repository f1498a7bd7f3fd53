"""Fills, backs up and restores an embedded log."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

import quorumlog
from quorumlog.backup.cluster_reader import ClusterReader
from quorumlog.backup.index import Backup
from quorumlog.backup.maker import BackupMaker
from quorumlog.backup.target import DirectoryTarget
from quorumlog.client import AsyncClient, ProducerRecord
from quorumlog.embedded import AsyncEmbeddedLog

Content = dict[tuple[str, int, int], tuple[Any, ...]]


def silent(done: int, topic: str) -> None:
    """Report nothing."""


@pytest.fixture
async def log(tmp_path: Path) -> AsyncIterator[AsyncEmbeddedLog]:
    settings = {"log.segment_entries": 20}
    async with quorumlog.open_async(tmp_path / "original", settings=settings) as log:
        yield log


@pytest.fixture
def target(tmp_path: Path) -> DirectoryTarget:
    return DirectoryTarget(tmp_path / "backups")


async def back_up(log: AsyncClient, target: DirectoryTarget) -> Backup:
    return await BackupMaker(ClusterReader(log), target, 0, silent).make()


async def fill(log: AsyncClient, topic: str, count: int, partitions: int = 2) -> None:
    await log.ensure_topic(topic, partitions)
    async with log.producer() as producer:
        for number in range(count):
            record = ProducerRecord(b"%d" % number, b"k%d" % (number % 7), {"h": b"1"}, number % partitions)
            await producer.send_records(topic, [record])


async def content(log: AsyncClient) -> Content:
    found: Content = {}
    names = [topic.name for topic in await log.list_topics()]
    async with log.consumer(*names, end="latest") as consumer:
        async for each in consumer:
            place = each.topic, each.partition, each.offset
            found[place] = each.key, each.value, each.headers, each.timestamp_ms, each.append_time_ms
    return found


async def restored(target, backup):
    async with quorumlog.open_async(f"backup:{target._path}@{backup.id}") as copy:
        return await content(copy)


class During(ClusterReader):
    """Something happens each time before partition 1 is read."""

    def __init__(self, log, happen):
        super().__init__(log)
        self._happen = happen

    async def batches(self, topic, partition, offset, end):
        if partition == 1:
            await self._happen()
        async for batch in super().batches(topic, partition, offset, end):
            yield batch
