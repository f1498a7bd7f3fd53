"""A cluster with a long history, for benchmarks and tests. Small files stand in for large ones."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, Final, NamedTuple

from bench.sides import Ours, environment_of, our_side
from quorumlog.client import AsyncClient, ProducerRecord

HISTORY: Final = "history"  # has records in every segment and archive file, and limits that it never reaches
SPARSE: Final = "sparse"  # has one record in every segment
PARTITIONS: Final = 48
TOPICS: Final = 200
SETTINGS: Final = {"log.scrub_mb_per_s": "0", "log.replay_bytes": "64KiB"}

_SEGMENT_BYTES: Final = 64 << 10
_WRITTEN: Final = 12  # partitions in one round
_AT_ONCE: Final = 100
_LIMITS: Final[tuple[dict[str, Any], ...]] = (
    {},
    {"retention": "7d"},
    {"retention_bytes": 1 << 30},
    {"retention_records": 1},
    {"cleanup": "compact"},
)


class Aged(NamedTuple):
    """The cluster, and a time in the middle of its archive and of its segments."""

    ours: Ours
    archived_ms: int
    logged_ms: int


@asynccontextmanager
async def aged_cluster(
    directory: Path, files: int, nodes: int = 1, each_round: Callable[[Ours], None] | None = None
) -> AsyncIterator[Aged]:
    """Start a cluster with so many segments and archive files, and twice as many producers and groups.

    `each_round` may write more: it runs in a thread, about once for each segment.
    """
    async with our_side(directory, nodes, kafka=True) as ours:
        client = ours.client
        await client.create_topic(HISTORY, PARTITIONS, retention="365d", retention_bytes=1 << 40)
        await client.create_topic(SPARSE)
        archived_ms = await _write_rounds(ours, -(-files // _WRITTEN), _SEGMENT_BYTES)
        await _archive(ours, directory)
        await _restart(ours, environment_of({**SETTINGS, "log.segment_bytes": str(_SEGMENT_BYTES)}))
        logged_ms = await _write_rounds(ours, files, _SEGMENT_BYTES // _WRITTEN, each_round)
        await _restart(ours, environment_of(SETTINGS))
        for number in range(TOPICS):
            await client.create_topic(f"topic-{number}", **_LIMITS[number % len(_LIMITS)])
        for first in range(0, 2 * files, _AT_ONCE):
            await asyncio.gather(*(_short_job(client, each) for each in range(first, first + _AT_ONCE)))
        await ours.settled()
        yield Aged(ours, archived_ms, logged_ms)


async def _write_rounds(
    ours: Ours, rounds: int, size: int, each_round: Callable[[Ours], None] | None = None
) -> int:
    """Write a record to each partition in turn. Return the time of the middle round."""
    value, times_ms = os.urandom(size), []
    async with ours.client.producer() as producer:
        for first in range(0, rounds * _WRITTEN, _WRITTEN):
            numbers = range(first, first + _WRITTEN)
            records = [ProducerRecord[bytes, bytes](value, partition=each % PARTITIONS) for each in numbers]
            times_ms.append(int(time.time() * 1000))
            await asyncio.gather(producer.send_records(HISTORY, records), producer.send(SPARSE, bytes(100)))
            if each_round is not None:
                await asyncio.to_thread(each_round, ours)
    return times_ms[rounds // 2]


async def _archive(ours: Ours, directory: Path) -> None:
    """Have the cleaner move everything to the archive, with a file for each batch."""
    patch = directory / "patch"
    patch.mkdir()
    (patch / "sitecustomize.py").write_text(
        "import quorumlog.storage.archive.writer as w\nw.FILE_BYTES = 4096\n"
    )
    await _restart(ours, {"PYTHONPATH": str(patch), **environment_of({"log.reclaim_within": "1s"})})
    await ours.client.create_topic("deleted")
    async with ours.client.producer() as producer:
        await producer.send("deleted", b"purged")
    await ours.client.delete_topic("deleted")
    while any(directory.rglob(f"{1:020}.log")):  # noqa: ASYNC110, ASYNC240
        await asyncio.sleep(0.1)


async def _restart(ours: Ours, environment: dict[str, str]) -> None:
    for node in ours.nodes:
        await ours.stop(node.node_id)
    for node in ours.nodes:
        node.environment = environment
        node.start()
    await ours.settled()


async def _short_job(client: AsyncClient, number: int) -> None:
    topic = f"topic-{number % TOPICS}"
    async with client.producer() as producer:
        await producer.send(topic, b"result", key=b"job")
    await client.commit_offsets(f"job-{number}", {(topic, 0): 1})
