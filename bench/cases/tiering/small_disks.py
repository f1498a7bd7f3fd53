"""Three nodes with disks of 2 GB take 10 GB, lose their leader, and return every record by both protocols.

Each disk is a tmpfs, so the case needs root and 6 GB of memory. It fails if a record is missing or differs.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import subprocess
import time
from collections.abc import Awaitable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any, Final

from confluent_kafka import Consumer, TopicPartition

from bench import machine
from bench.cases.tiering.history import (
    CONDITIONS,
    History,
    once,
    replace_node,
    sampled,
    tiered_history,
    value_at,
)
from bench.cases.tiering.store import has_store, object_store
from bench.result import Result
from bench.run import Run, Sides
from bench.sides import Ours, our_side

_DISK_BYTES: Final = 2 * 10**9
_TOTAL_BYTES: Final = 10**10
_PARTITIONS: Final = 4
_STEPS: Final = 10  # lines of progress
_FILLING_STEPS: Final = 2  # they do not count towards the rate
_SILENT_S: Final = 60.0


async def acceptance(run: Run) -> Sequence[Result]:
    """Measure the write rate, and check the content."""
    if os.geteuid():
        run.say("  left out: only root can mount a tmpfs")
        return []
    if not (has_store(run) and run.has_room(_TOTAL_BYTES)):
        return []
    with run.new_directory() as directory, ExitStack() as stack:
        disks = [stack.enter_context(_small_disk(directory / name)) for name in ("n1", "n2", "n3")]

        def fullest_mb() -> float:
            return max(shutil.disk_usage(disk).used for disk in disks) / 1e6

        untiered = await _untiered_rate(directory)
        run.say(f"  untiered: {untiered:.0f} MB/s")
        async with (
            object_store(run) as store,
            our_side(directory, kafka=True) as ours,
            sampled(fullest_mb, 0.1) as used_mb,
        ):
            await store.attach(run, ours)
            history, began_s, filled_bytes = await tiered_history(ours, _PARTITIONS), 0.0, 0
            first_term = (await ours.client.status()).term
            for step in range(1, _STEPS + 1):
                if step == _FILLING_STEPS + 1:
                    began_s, filled_bytes = time.perf_counter(), history.size_bytes
                await history.grow_to(_TOTAL_BYTES * step // _STEPS)
                run.say(
                    f"  {history.size_bytes / 1e9:g} GB; fullest disk {fullest_mb():.0f} MB; "
                    f"refused {dict(history.refusals)}; longest write {history.longest_s:.1f} s; "
                    f"most memory {max(map(machine.anonymous_mb, ours.pids)):.0f} MB"
                )
            rate = (history.size_bytes - filled_bytes) / 1e6 / (time.perf_counter() - began_s)
            figures: dict[str, Any] = {
                "refused_writes": dict(history.refusals),
                "longest_write_s": history.longest_s,
                "elections_while_writing": (await ours.client.status()).term - first_term,
            }
            figures |= await _lose_and_read(run, ours, history)
            figures |= {"records": sum(history.ends), "fullest_disk_mb": max(used_mb)}
            what = f"{_TOTAL_BYTES / 1e9:g} GB, unpaced, to disks of {_DISK_BYTES / 1e9:g} GB; {CONDITIONS}"
            series = {ours.name: once(rate), "untiered": once(untiered)}
            return [
                run.result(
                    "tiering-small-disks", "MB/s", "higher", series, Sides(ours), what, figures=figures
                )
            ]


async def _untiered_rate(directory: Path) -> float:
    """Return the rate of the same writer to an untiered topic, until the disks are two thirds full."""
    async with our_side(directory) as ours:
        await ours.client.create_topic("plain", _PARTITIONS)
        history = History(ours, "plain", _PARTITIONS)
        await history.grow_to(_DISK_BYTES // 20)
        began_s, first_bytes = time.perf_counter(), history.size_bytes
        await history.grow_to(_DISK_BYTES * 2 // 3)
        rate = (history.size_bytes - first_bytes) / 1e6 / (time.perf_counter() - began_s)
        nodes = list(ours.nodes)
    for path in (each for node in nodes for each in node.data.iterdir()):
        shutil.rmtree(path) if path.is_dir() else path.unlink()
    return rate


async def _lose_and_read(run: Run, ours: Ours, history: History) -> dict[str, float]:
    lost = await ours.leader()
    figures = {"replacement_s": await replace_node(ours, lost)}
    run.say(f"  replaced {lost} in {figures['replacement_s']:.1f} s")

    async def check(protocol: str, reading: Awaitable[list[int]]) -> None:
        began_s = time.perf_counter()
        ends = await reading
        assert ends == history.ends, f"{protocol}: read to {ends} instead of {history.ends}"
        figures[f"{protocol}_mb_per_s"] = history.size_bytes / 1e6 / (time.perf_counter() - began_s)
        run.say(f"  {protocol}: all {sum(ends):,} records are correct")

    await check("native", _read_natively(ours, history, lost))
    if await ours.leader() != lost:  # Kafka clients read from the leader
        await ours.client.transfer_leadership(lost)
    await check("kafka", asyncio.to_thread(_read_by_kafka, run, ours, history))
    return figures


async def _read_natively(ours: Ours, history: History, node: str) -> list[int]:
    ends = [0] * _PARTITIONS
    async with ours.client.consumer(history.topic, end="latest", from_node=node) as consumer:
        async for batch in consumer.batches():
            partition = batch.partition
            offsets = range(ends[partition], ends[partition] + len(batch))
            assert list(batch.offsets) == list(offsets), (partition, offsets)
            assert list(batch.values) == [value_at(partition, each) for each in offsets], (partition, offsets)
            ends[partition] = offsets.stop
    return ends


def _read_by_kafka(run: Run, ours: Ours, history: History) -> list[int]:
    config: dict[str, Any] = {
        "bootstrap.servers": ",".join(node.addresses.kafka for node in ours.nodes),
        "group.id": "none",
        "enable.auto.commit": False,
        "auto.offset.reset": "error",
        "check.crcs": True,
        "fetch.queue.backoff.ms": 10,
    }
    ends, heard_s = [0] * _PARTITIONS, time.monotonic()
    with closing(Consumer(config)) as consumer:
        consumer.assign([TopicPartition(history.topic, number, 0) for number in range(_PARTITIONS)])
        while sum(ends) < sum(history.ends) and time.monotonic() < heard_s + _SILENT_S:
            for message in consumer.consume(10_000, 1):
                if (error := message.error()) is not None:
                    run.say(f"  kafka: {error}")
                    continue
                partition, heard_s = message.partition() or 0, time.monotonic()
                offset = ends[partition]
                expected = offset, value_at(partition, offset)
                assert (message.offset(), message.value()) == expected, (partition, offset)
                ends[partition] += 1
    return ends


@contextmanager
def _small_disk(directory: Path) -> Iterator[Path]:
    directory.mkdir(parents=True)
    options = f"size={_DISK_BYTES},mode=0750"
    subprocess.run(["mount", "-t", "tmpfs", "-o", options, "quorumlog-bench", directory], check=True)
    try:
        yield directory
    finally:
        subprocess.run(["umount", "--lazy", directory], check=True)
