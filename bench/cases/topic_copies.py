"""`quorumlog copy` and `quorumlog restore --topic`, beside a backup of the same records."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import pyarrow as pa

from bench.cases.backups import timed_command
from bench.measure import Series
from bench.result import Result
from bench.run import Run, Sides
from bench.sides import Ours

_PARTITIONS: Final = 16
_RECORDS_PER_KEY: Final = 5
_AT_ONCE: Final = 50_000
_TEXT: Final = "x" * 60  # a row is about 100 B as JSON
_SIZES: Final = {"small": 150_000, "large": 1_500_000}
_COMMANDS: Final = ("copy", "restore")
NAMES: Final = tuple(f"topic-{command}-{size}" for size in _SIZES for command in _COMMANDS)


async def measured(run: Run) -> Sequence[Result]:
    """Measure the three commands. Each repeat has a new cluster, or its backup would include the copies."""
    results = []
    for size, count in _SIZES.items():
        series = {name: Series() for name in ("backup", *_COMMANDS)}
        for _ in range(run.repeats):
            async with run.ours() as ours:
                with run.new_directory() as directory:
                    await _round(ours, count, directory, series)
        what = f"the command, for {count:,} records of 100 B with keys in {_PARTITIONS} partitions"
        for command in _COMMANDS:
            named = {ours.name: series[command], "backup": series["backup"]}
            results.append(run.result(f"topic-{command}-{size}", "s", "lower", named, Sides(ours), what))
    return results


async def _round(ours: Ours, count: int, directory: Path, series: dict[str, Series]) -> None:
    topic, servers = await _filled(ours, count), ",".join(await ours.addresses())
    commands: dict[str, list[str | Path]] = {
        "backup": ["backup", "create", directory],
        "restore": ["restore", directory, "--topic", topic, "--as", "restore"],
        "copy": ["copy", servers, topic, "--as", "copy"],
    }
    for name, words in commands.items():
        await ours.settled()
        series[name].add(await asyncio.to_thread(timed_command, [*words, "--servers", servers]))
    ends = [await ours.client.end_offsets(each, consistency="linearizable") for each in (topic, *_COMMANDS)]
    assert ends.count(ends[0]) == len(ends), ends


async def _filled(ours: Ours, count: int) -> str:
    topic = await ours.target(_PARTITIONS)
    async with ours.client.producer() as producer:
        for first in range(0, count, _AT_ONCE):
            numbers = range(first, first + _AT_ONCE)
            keys = [f"k{number % (count // _RECORDS_PER_KEY):08}" for number in numbers]
            frame = pa.table({"user": keys, "id": numbers, "text": [_TEXT] * _AT_ONCE})
            await producer.send_frame(topic, frame, key="user")
    return topic
