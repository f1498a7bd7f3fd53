"""Compaction of one topic: how fast it goes through older records, and how much memory its process takes."""

from __future__ import annotations

import asyncio
import os
import random
import select
import shutil
import subprocess
import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from bench import machine
from bench.measure import Sample
from bench.result import Result
from bench.run import Run
from quorumlog.proto.batch import encode_columns
from quorumlog.proto.child import python_child
from quorumlog.storage.archive.request import RewriteRequest, RewriteResult, outcome_from_json
from quorumlog.storage.archive.writer import ArchiveWriter, name_files
from quorumlog.storage.disk.files import OsFiles
from quorumlog.storage.format.offset_index import BatchRow
from quorumlog.storage.lifecycle.segment_directory import SegmentDirectory

_TOPIC: Final = 1
_BATCH: Final = 1_000
_VALUE: Final = os.urandom(100)
_TIMES: Final = 2  # so often each key was written, on average
_FILE_BYTES: Final = 256 << 20
_UNLIMITED: Final = 1 << 40
_POLL_S: Final = 0.05


async def million_keys(run: Run) -> Sequence[Result]:
    """Measure a topic of a million keys."""
    return await _compacted(run, "compact-1e6", 1_000_000)


async def ten_million_keys(run: Run) -> Sequence[Result]:
    """Measure a topic of ten million keys."""
    return await _compacted(run, "compact-1e7", 10_000_000)


async def _compacted(run: Run, case: str, keys: int) -> Sequence[Result]:
    group = run.directory / case
    order = await asyncio.to_thread(_write, group, keys)
    size = sum(path.stat().st_size for path in (group / "archive").iterdir())

    async def once() -> Sample:
        return await asyncio.to_thread(_rewrite, group, order, size)

    try:
        series = await run.repeat(once)
    finally:
        shutil.rmtree(group, ignore_errors=True)
    what = (
        f"{keys:,} keys, each written {_TIMES} times on average, values of 100 B: {size >> 20} MiB; in a "
        "process without a speed limit; MB/s of what it reads once, though it reads twice; memory_mb: peak, "
        "with mapped files; left: the part of the bytes that stays"
    )
    return [Result(case, "MB/s", "higher", series, what)]


def _write(group: Path, keys: int) -> RewriteRequest:
    """Write a topic to archive files; return the order to keep only the newest record of each key."""
    directory = SegmentDirectory(OsFiles(), group / "archive")
    directory.path.mkdir(parents=True)
    count = keys * _TIMES
    order = RewriteRequest(_TOPIC, 0, (), (), count + 1, ((0, count),))
    writer = ArchiveWriter(directory, order, "bench", _FILE_BYTES)
    draw = random.Random(keys)
    for offset in range(0, count, _BATCH):
        names = [b"user-%d" % draw.randrange(keys) for _ in range(_BATCH)]
        header, body = encode_columns([_VALUE] * _BATCH, names, [offset] * _BATCH, {})
        writer.add(0, BatchRow.of(header, offset + 1, offset, offset, 0), body)
    writer.finish()
    name_files(directory, writer.names, writer.sums)
    return replace(order, files=tuple(writer.sums), newest_only=True)


def _rewrite(group: Path, order: RewriteRequest, size: int) -> Sample:
    """Carry out an order as a node does, and remove what came of it."""
    child = python_child("quorumlog.storage.archive", str(group), str(_UNLIMITED))
    began = time.perf_counter()
    with subprocess.Popen(
        child.command,
        env=child.environment,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        assert process.stdin is not None
        assert process.stdout is not None
        process.stdin.write(order.to_json() + "\n\n")
        process.stdin.flush()
        peak_mb = 0.0  # polled, since getrusage() includes this process and its earlier children
        while not select.select([process.stdout], [], [], _POLL_S)[0]:
            peak_mb = max(peak_mb, machine.peak_mb(process.pid))
        made = outcome_from_json(process.stdout.readline())
        elapsed = time.perf_counter() - began
    assert isinstance(made, RewriteResult), made
    for name in made.names:
        (group / "archive" / name).unlink()
    return Sample(size / 1e6 / elapsed, [elapsed], {"memory_mb": peak_mb, "left": sum(made.sizes) / size})
