"""What is left on the disk after compactions, and a compaction of 10^8 keys in bounded memory.

The node runs in this process, as a log within a program does.
"""

from __future__ import annotations

import asyncio
import random
import resource
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import quorumlog
from bench import machine
from bench.cases.archive.filling import batch_of, begin_compaction, compacted, end_segment, write
from bench.measure import Sample, Series
from bench.result import Limit, Result
from bench.run import Run
from quorumlog.client import AsyncClient

_BATCH: Final = 5_000  # records

_OVERWRITTEN: Final = 500_000  # keys
_TIMES: Final = 10
_KEPT_PART: Final = 50  # one record of so many is of a topic that keeps all
_REPLAY_BYTES: Final = 16 << 20
_SMALL: Final = {
    "log.segment_bytes": "4MiB",
    "log.replay_bytes": str(_REPLAY_BYTES),
    "log.clean_mb_per_s": "100000",
    "log.clean_undo": "0s",
}
_STEADY_S: Final = 15.0  # three looks of the cleaner
_FREED_S: Final = 240.0

_KEYS: Final = 10**8
_SHORT_VALUE: Final = bytes(16)
_RECORD_BYTES: Final = 35  # value, key and their sizes
_FAST: Final = {"log.clean_mb_per_s": "100000", "log.replay_bytes": "1000GiB"}


async def left(run: Run) -> Sequence[Result]:
    """Measure the disk use of a topic whose keys were overwritten again and again, beside another one."""
    with run.new_directory() as directory:
        async with quorumlog.open_async(directory, settings=_SMALL) as log:
            live = await _overwrite(log)
            await compacted(log, "users")
            used = await _steady_bytes(directory)
    what = (
        f"one node; {_OVERWRITTEN:,} keys written {_TIMES} times, values of 100 B, beside a topic that keeps "
        f"its records; {live / 1e6:.0f} MB of them are live, log.replay_bytes is {_REPLAY_BYTES >> 20} MiB; "
        f"when compactions cannot be undone any more; {machine.described()}"
    )
    limit = Limit((2 * live + _REPLAY_BYTES) / 1e6, "2 x live + log.replay_bytes")
    return [Result("disk-after-compaction", "MB", "lower", Series([used / 1e6]), what, limit=limit)]


async def _overwrite(client: AsyncClient) -> int:
    """Write all keys again and again; return how many bytes of it are live."""
    await client.create_topic("users", cleanup="compact")
    await client.create_topic("events")
    live = 0
    for turn in range(_TIMES):
        for first in range(0, _OVERWRITTEN, _BATCH):
            keys = [b"user-%d" % number for number in range(first, first + _BATCH)]
            users = batch_of("users", keys, bytes(100))
            events = batch_of("events", keys[::_KEPT_PART], bytes(100))
            await write(client, [users, events])
            live += events.header.body_size + (users.header.body_size if turn == _TIMES - 1 else 0)
    return live


async def _steady_bytes(directory: Path) -> int:
    """Return what the files take when nothing is rewritten, and nothing has gone for a while."""
    least, since_s = _used_bytes(directory), time.monotonic()
    async with asyncio.timeout(_FREED_S):
        while time.monotonic() < since_s + _STEADY_S:
            await asyncio.sleep(1)
            used = _used_bytes(directory)
            if used < least or _is_rewriting(directory):
                least, since_s = used, time.monotonic()
    return least


def _is_rewriting(directory: Path) -> bool:
    return any(directory.glob("group-0/archive/*.tmp"))


def _used_bytes(directory: Path) -> int:
    used = 0
    for path in directory.rglob("*"):
        try:
            used += path.stat().st_blocks * 512
        except FileNotFoundError:  # it has gone meanwhile
            continue
    return used


async def hundred_million_keys(run: Run) -> Sequence[Result]:
    """Measure a topic of 10^8 keys, if the disk has room."""
    if not run.has_room(2 * _KEYS * _RECORD_BYTES):
        return []
    return [await compacted_by_a_node(run, "compact-1e8", _KEYS)]


async def compacted_by_a_node(run: Run, case: str, keys: int) -> Result:
    """Fill a topic, and have the node compact it."""
    with run.new_directory() as directory:
        async with quorumlog.open_async(directory, settings=_FAST) as log:
            await log.create_topic("users")
            size, draw = 0, random.Random(keys)
            for _ in range(0, 2 * keys, _BATCH):
                batch = batch_of("users", [b"%d" % draw.randrange(keys) for _ in range(_BATCH)], _SHORT_VALUE)
                size += batch.header.body_size
                await write(log, [batch])
            await end_segment(log)
            run.say(f"  {size >> 20} MiB are there")
            began_s = time.perf_counter()
            await begin_compaction(log, "users")
            left = await compacted(log, "users")
            elapsed_s = time.perf_counter() - began_s
    peak_mb = resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss / 1024
    series = Series()
    series.add(Sample(size / 1e6 / elapsed_s, [], {"memory_mb": peak_mb, "left": left / size}))
    what = (
        f"{keys:,} keys, each written twice on average, values of 16 B: {size >> 20} MiB in the log of one "
        "node, which compacts them without a speed limit; until it reads them from the archive; memory_mb: "
        "peak of the process that does it, with mapped files; left: the part of the bytes that stays; "
        f"{machine.described()}"
    )
    return Result(case, "MB/s", "higher", series, what)
