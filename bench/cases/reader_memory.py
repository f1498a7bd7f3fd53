"""The peak memory of readers with default settings, for the shapes of data that are hardest to bound."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from bench.measure import Sample, Series
from bench.result import Result
from bench.run import Run, Sides
from quorumlog.client import AsyncClient
from quorumlog.proto.protocol import MIB

_LARGE_BATCHES: Final = {"max_batch_size": 4 * MIB}


class _Shape(NamedTuple):
    partitions: int
    records: int  # in each
    size: int  # of a value
    options: dict[str, Any]  # of the producer


_SHAPES: Final = {
    "partitions": _Shape(500, 1_000, 1_000, {}),
    "large-batches": _Shape(40, 8, 1_000_000, _LARGE_BATCHES),
    "compressed": _Shape(1, 600, 1_000_000, {"compression_type": "zstd"}),
    "tiny": _Shape(2, 2_000_000, 2, _LARGE_BATCHES),
}
_TAKE: Final = "\n    for _ in range(5): kept = reader.getmany(); time.sleep(0.3)"
_READERS: Final = {
    "consumer": "with client.consumer(topic) as reader:" + _TAKE,
    "group": "with client.consumer(topic, group=topic) as reader:" + _TAKE,
    "reverse": "with client.consumer(topic, reverse=True) as reader:" + _TAKE,
    "iterating": "with client.consumer(topic, end='latest') as reader:\n    for record in reader: pass",
}
_PROGRAM: Final = """
import sys, time
from quorumlog.client import Client
client, topic = Client(sys.argv[1]), sys.argv[2]
{}
print(next(line.split()[1] for line in open("/proc/self/status") if line.startswith("VmHWM")))
"""


async def peaks(run: Run) -> Sequence[Result]:
    """Measure each kind of reader on each shape, in a process of its own."""
    figures: dict[str, float] = {}
    async with run.ours(1) as ours:
        (server,) = await ours.addresses()
        for name, shape in _SHAPES.items():
            await _fill(server, name, shape)
            for kind, code in _READERS.items():
                figures[f"{name}/{kind}"] = peak = await _peak_mib(server, name, code)
                run.say(f"  {name}, {kind}: {peak:.0f} MiB")
    series = Series()
    series.add(Sample(max(figures.values())))
    what = "the highest peak of a reader's process, of four readers on four shapes of data; one node"
    return [
        run.result("reader-memory", "MiB", "lower", {ours.name: series}, Sides(ours), what, figures=figures)
    ]


async def _fill(server: str, topic: str, shape: _Shape) -> None:
    values = [b"x" * shape.size] * shape.records
    async with AsyncClient(server) as client, client.producer(**shape.options) as producer:
        await client.create_topic(topic, shape.partitions)
        for partition in range(shape.partitions):
            await producer.submit_many(topic, values, partition=partition)


async def _peak_mib(server: str, topic: str, code: str) -> float:
    words = sys.executable, "-c", _PROGRAM.format(code), server, topic
    process = await asyncio.create_subprocess_exec(*words, stdout=asyncio.subprocess.PIPE)
    printed, _ = await process.communicate()
    return round(int(printed) / 1024, 1)
