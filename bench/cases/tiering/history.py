"""What the cases of tiered storage share: a topic with known content, and the replacement of a node."""

from __future__ import annotations

import asyncio
import random
import shutil
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any, Final

from bench.measure import Sample, Series
from bench.sides import Ours
from quorumlog.client import AsyncProducer
from quorumlog.client.base.errors import QuorumlogError

RECORD_BYTES: Final = 1_000
WINDOW_BYTES: Final = 512 << 20  # eight segments of the usual size
CONDITIONS: Final = (
    f"records of {RECORD_BYTES:,} B, a local window of {WINDOW_BYTES >> 20} MiB, default settings, "
    "SeaweedFS on the same machine"
)
_BATCH: Final = 1_000  # records; they fit into one batch, so a write succeeds or fails as a whole
_STARTS: Final = 1_000_003
_NOISE: Final = random.Random(1).randbytes(_STARTS + RECORD_BYTES)
_QUIET_S: Final = 20.0  # longer than one round of the cleaner on a busy machine
_STUCK_S: Final = 200.0
_JOINED_MS: Final = 300_000


def value_at(partition: int, offset: int) -> bytes:
    """Return the value of a record. No two are equal."""
    start = offset * 7_919 % _STARTS
    return b"%2d%10d" % (partition, offset) + _NOISE[start : start + RECORD_BYTES - 12]


class History:
    """Writes a topic whose records are those of value_at()."""

    def __init__(self, ours: Ours, topic: str, partitions: int) -> None:
        self.topic = topic
        self.ends = [0] * partitions
        self.refusals = Counter[str]()  # by error code; such a write is repeated
        self.longest_s = 0.0  # of a write, with its repetitions
        self._client = ours.client

    @property
    def size_bytes(self) -> int:
        """The size of all acknowledged values."""
        return sum(self.ends) * RECORD_BYTES

    async def grow_to(self, size_bytes: int) -> None:
        """Write as fast as the cluster accepts, with one batch in flight for each partition."""
        end = size_bytes // RECORD_BYTES // len(self.ends)
        async with self._client.producer() as producer, asyncio.TaskGroup() as group:
            for partition in range(len(self.ends)):
                group.create_task(self._write(producer, partition, end))

    async def tiered(self) -> None:
        """Wait until the cleaner has stopped uploading."""
        seen, since_s = None, time.monotonic()
        while time.monotonic() < since_s + _QUIET_S:
            await asyncio.sleep(0.5)
            if (now := (await self._client.describe_topic(self.topic)).tiered) != seen:
                seen, since_s = now, time.monotonic()

    async def _write(self, producer: AsyncProducer[Any, Any], partition: int, end: int) -> None:
        began_s = time.perf_counter()
        while (first := self.ends[partition]) < end:
            values = [value_at(partition, offset) for offset in range(first, min(first + _BATCH, end))]
            try:
                (batch,) = await producer.send_many(self.topic, values, partition)
            except QuorumlogError as error:
                self.refusals[error.code] += 1
                if time.perf_counter() > began_s + _STUCK_S:
                    error.add_note(f"no write succeeds after {self.size_bytes:,} bytes")
                    raise
                await asyncio.sleep(0.5)
                continue
            assert batch.offset == first, f"offset {batch.offset} instead of {first}"
            self.ends[partition] += len(values)
            self.longest_s = max(self.longest_s, time.perf_counter() - began_s)
            began_s = time.perf_counter()


async def tiered_history(ours: Ours, partitions: int) -> History:
    """Create a tiered topic."""
    await ours.client.create_topic("history", partitions, local_retention_bytes=WINDOW_BYTES // partitions)
    return History(ours, "history", partitions)


async def replace_node(ours: Ours, name: str) -> float:
    """Kill a node and erase its data. Return the time from the request to add it again until it votes."""
    node = ours.nodes[name]
    await ours.kill(name)
    for path in node.data.iterdir():  # the directory itself may be a mount point
        shutil.rmtree(path) if path.is_dir() else path.unlink()
    await ours.client.remove_member(name)
    node.start()
    await ours.nodes.serving(name)
    began_s = time.perf_counter()
    await ours.client.add_member(name, node.peer_address, timeout_ms=_JOINED_MS)
    return time.perf_counter() - began_s


@asynccontextmanager
async def sampled(read: Callable[[], float], every_s: float) -> AsyncIterator[list[float]]:
    """Yield a list that collects the values of `read` during the block."""
    values = [read()]

    async def collect() -> None:
        while True:
            await asyncio.sleep(every_s)
            values.append(read())

    collecting = asyncio.create_task(collect())
    try:
        yield values
    finally:
        collecting.cancel()


def once(value: float) -> Series:
    """Return the series of a single measurement."""
    series = Series()
    series.add(Sample(value))
    return series
