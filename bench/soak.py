"""`make bench ONLY=soak [MINUTES=60]`: the same load for a long time, and what grows meanwhile.

Three nodes with small segments. One topic is compacted and gets the same keys again and again; another keeps
its records for a minute. Clients read both, come and go. Every half a minute the memory, threads, open files
and disks of the nodes are measured. The last line is JSON: the medians of the middle third and of the last
one, and their ratio, which is 1 if nothing grows. The exit code is 1 if anything grew by more than a tenth.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import random
import shutil
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Coroutine, Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Final

from bench import machine
from bench.sides import Ours, our_side
from quorumlog.client import AsyncClient, ProducerRecord

SETTINGS: Final = {
    "log.segment_bytes": "8MiB",
    "log.replay_bytes": "32MiB",
    "log.reclaim_within": "60s",
    "log.clean_undo": "60s",
    "log.scrub_period": "60s",
}
KEYS: Final = 100_000
VALUE_BYTES: Final = 200
BATCH: Final = 200
LOOK_S: Final = 30.0
GROWTH_MAX: Final = 1.1  # of the last third beside the middle one
SLACK: Final = {"memory_mb": 3.0, "disk_mb": 24.0, "files": 6.0, "threads": 2.0}  # less is no growth


class Load:
    """Clients that write and read at a steady rate until they are cancelled."""

    def __init__(self, ours: Ours, records_per_s: int) -> None:
        self._ours = ours
        self._pause_s = BATCH / records_per_s
        self.written = self.read = self.tables = 0

    def works(self) -> Sequence[Callable[[], Coroutine[None, None, None]]]:
        """Return the clients' work."""
        return self._write_users, self._write_clicks, self._read_clicks, self._read_users

    async def _write_users(self) -> None:
        draw = random.Random(1)
        async with self._ours.client.producer() as producer:
            while True:
                keys = [b"user-%d" % draw.randrange(KEYS) for _ in range(BATCH)]
                records = [ProducerRecord(draw.randbytes(VALUE_BYTES), key) for key in keys]
                await producer.send_records("users", records)
                self.written += BATCH
                await asyncio.sleep(self._pause_s)

    async def _write_clicks(self) -> None:
        values = [bytes(VALUE_BYTES)] * BATCH
        async with self._ours.client.producer() as producer:
            while True:
                await producer.send_many("clicks", values)
                self.written += BATCH
                await asyncio.sleep(self._pause_s)

    async def _read_clicks(self) -> None:
        """Members of a group come and go."""
        while True:
            async with (
                AsyncClient(self._ours.nodes.servers) as client,
                client.consumer("clicks", group="readers") as consumer,
            ):
                until_s = time.monotonic() + 20
                while time.monotonic() < until_s:
                    self.read += len(await consumer.getmany(1_000, 5_000))
                await consumer.commit()

    async def _read_users(self) -> None:
        """Read the newest value of each key, again and again."""
        while True:
            async with AsyncClient(self._ours.nodes.servers) as client:
                found = set()
                async with client.consumer("users", end="latest") as consumer:
                    async for record in consumer:
                        found.add(record.key)
                self.tables += 1
            await asyncio.sleep(LOOK_S)


def look(ours: Ours) -> dict[str, float]:
    """Return the largest figure of all nodes, by its name."""
    nodes = list(ours.nodes)
    processes = [Path("/proc", str(node.pid)) for node in nodes]
    return {
        "memory_mb": max(machine.anonymous_mb(node.pid) for node in nodes),
        "files": max(sum(1 for _ in (each / "fd").iterdir()) for each in processes),
        "threads": max(sum(1 for _ in (each / "task").iterdir()) for each in processes),
        "disk_mb": max(_size(node.data) for node in nodes) / 1e6,
    }


def _size(directory: Path) -> int:
    size = 0
    for path in directory.rglob("*"):
        try:
            size += path.stat().st_blocks * 512
        except FileNotFoundError:  # it went meanwhile
            continue
    return size


def growth(looks: Sequence[dict[str, float]]) -> dict[str, dict[str, float]]:
    """Return the medians of the middle and the last third, and their ratio."""
    third = len(looks) // 3
    found = {}
    for name in looks[0]:
        middle = statistics.median(each[name] for each in looks[third : 2 * third])
        last = statistics.median(each[name] for each in looks[2 * third :])
        found[name] = {"middle": round(middle, 1), "last": round(last, 1), "ratio": round(last / middle, 3)}
    return found


def has_grown(found: dict[str, dict[str, float]]) -> list[str]:
    """Return what has grown."""
    return [
        name
        for name, each in found.items()
        if each["ratio"] > GROWTH_MAX and each["last"] - each["middle"] > SLACK[name]
    ]


async def soak(directory: Path, minutes: float, records_per_s: int) -> int:
    """Run; return the exit code."""
    looks: list[dict[str, float]] = []
    async with AsyncExitStack() as running:
        ours = await running.enter_async_context(our_side(directory, settings=SETTINGS))
        await ours.client.create_topic("users", 4, cleanup="compact")
        await ours.client.create_topic("clicks", 4, retention="60s")
        load = Load(ours, records_per_s)
        tasks = await running.enter_async_context(asyncio.TaskGroup())
        works = [tasks.create_task(work()) for work in load.works()]
        began_s = time.monotonic()
        while time.monotonic() < began_s + 60 * minutes:
            await asyncio.sleep(min(LOOK_S, 60 * minutes / 9))
            looks.append(await asyncio.to_thread(look, ours))
            shown = ", ".join(f"{name} {value:.0f}" for name, value in looks[-1].items())
            told = f"{load.written} written, {load.read} read, {load.tables} tables"
            print(f"{time.monotonic() - began_s:6.0f} s  {shown}; {told}", file=sys.stderr, flush=True)
        for each in works:
            each.cancel()
    found = growth(looks)
    grown = has_grown(found)
    result = {"minutes": minutes, "written": load.written, "read": load.read, "tables": load.tables}
    print(json.dumps({**result, **found, "grown": grown}))
    return 1 if grown else 0


def main() -> int:
    """Run the command."""
    parser = argparse.ArgumentParser(prog="python -m bench.soak", description=(__doc__ or "").split("\n")[0])
    parser.add_argument("--minutes", type=float, default=60)
    parser.add_argument("--rate", type=int, default=1_000, help="records a second, for each topic")
    options = parser.parse_args()
    directory = Path(tempfile.mkdtemp(prefix="quorumlog-soak-"))
    try:
        return asyncio.run(soak(directory, options.minutes, options.rate))
    finally:
        shutil.rmtree(directory, ignore_errors=True)


if __name__ == "__main__":
    sys.exit(main())
