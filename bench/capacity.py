"""Operates a large three-node cluster with default settings, under writes: python -m bench.capacity GB.

It needs four times that much disk space, and prints a Markdown table.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import shutil
import statistics
import sys
import tempfile
import time
from collections.abc import Awaitable
from pathlib import Path
from typing import Final

from bench import machine
from bench.cases.archive.filling import begin_compaction, compacted, end_segment
from bench.sides import Ours, our_side
from quorumlog.client import ProducerRecord

_PARTITIONS: Final = 48
_VALUES: Final = [os.urandom(1_000) for _ in range(500)]
_KEYED_SHARE: Final = 15  # a fifteenth of the data is compacted; each key is written twice
_WRITE_PAUSE_S: Final = 0.01
_STEP_S: Final = 1_800


class _Operator:
    """Times operations beside a writer that numbers its records."""

    def __init__(self, ours: Ours, directory: Path) -> None:
        self._ours = ours
        self._client = ours.client
        self._directory = directory
        self._written = 0

    async def run(self, size: int) -> None:
        client = self._client
        await client.create_topic("probe")
        await client.create_topic("events", _PARTITIONS, retention="365d", retention_bytes=1 << 40)
        await client.create_topic("keyed", _PARTITIONS)
        rounds = size // (_PARTITIONS * sum(map(len, _VALUES)))
        keys = max(1, rounds // _KEYED_SHARE // 2) * _PARTITIONS * len(_VALUES)
        print("| Operation | Duration | Writer's p99 | Longest write | Elections |\n|---|---|---|---|---|")
        began_s = time.time()
        await self._step("bulk load", self._fill(rounds - rounds // _KEYED_SHARE, keys))
        middle_ms = int((began_s + time.time()) * 500)
        await self._step("none", asyncio.sleep(10))
        await self._evict()
        await self._step("seek by time, cold", client.offsets_for_time("events", middle_ms))
        await self._evict()
        await self._step("size of the topic, cold", client.measure_topic("events"))
        await self._step("compaction", self._compact(keys))
        await self._step("full backup", self._back_up())
        await self._step("incremental backup", self._back_up())
        await asyncio.to_thread(shutil.rmtree, self._directory / "backups")
        await self._step("node replacement", self._replace())
        await self._step("failover, and restart of the old leader", self._fail_over())
        for node in self._ours.nodes:
            async with client.consumer("probe", end="latest", from_node=node.client_address) as consumer:
                found = [int(each.value or b"") async for each in consumer]
            assert found == list(range(self._written)), f"{node.node_id} lacks acknowledged records"
            disk_gb = sum(each.stat().st_size for each in node.data.rglob("*")) / 1e9
            print(
                f"{node.node_id}: {disk_gb:.1f} GB on disk, {machine.anonymous_mb(node.pid):.0f} MB of memory"
            )

    async def _step(self, name: str, work: Awaitable[object]) -> None:
        term, times_ms = (await self._client.status()).term, list[float]()
        async with self._client.producer() as producer, asyncio.timeout(_STEP_S):
            task = asyncio.create_task(_duration_s(work))
            while not task.done() or len(times_ms) < 2:
                times_ms.append(1000 * await _duration_s(producer.send("probe", b"%d" % self._written)))
                self._written += 1
                await asyncio.sleep(_WRITE_PAUSE_S)
        p99_ms = statistics.quantiles(times_ms, n=100, method="inclusive")[-1]
        elections = (await self._client.status()).term - term
        figures = f"{task.result():.3g} s | {p99_ms:.0f} ms | {max(times_ms):.0f} ms | {elections}"
        print(f"| {name} | {figures} |", flush=True)

    async def _fill(self, rounds: int, keys: int) -> None:
        async with self._client.producer() as producer:
            for number in range(rounds * _PARTITIONS):
                await producer.submit_many("events", _VALUES, number % _PARTITIONS)
            for first in range(0, 2 * keys, len(_VALUES)):
                partition = first // len(_VALUES) % _PARTITIONS
                records = [
                    ProducerRecord(value, key=b"%d" % (number % keys), partition=partition)
                    for number, value in enumerate(_VALUES, first)
                ]
                await producer.send_records("keyed", records)
        await end_segment(self._client)
        await self._ours.settled()

    async def _evict(self) -> None:
        await asyncio.to_thread(machine.drop_cached, self._directory)

    async def _compact(self, keys: int) -> None:
        await begin_compaction(self._client, "keyed")
        await compacted(self._client, "keyed", keys)

    async def _back_up(self) -> None:
        arguments = (
            "backup",
            "create",
            str(self._directory / "backups"),
            "--servers",
            ",".join(self._ours.nodes.servers),
        )
        process = await asyncio.create_subprocess_exec(
            Path(sys.executable).with_name("quorumlog"), *arguments, stdout=sys.stderr
        )
        assert await process.wait() == 0, "the backup failed"

    async def _replace(self) -> None:
        node, _ = await self._ours.followers()
        await self._ours.kill(node.node_id)
        await self._client.remove_member(node.node_id)
        await asyncio.to_thread(shutil.rmtree, node.data)
        node.start()
        while node.ready() is None:
            node.check()
            await asyncio.sleep(0.1)
        await self._client.add_member(node.node_id, node.peer_address, timeout_ms=_STEP_S * 1000)

    async def _fail_over(self) -> None:
        leader = await self._ours.leader()
        await self._ours.kill(leader)
        self._ours.start(leader)
        await self._ours.settled()


async def _duration_s(work: Awaitable[object]) -> float:
    began_s = time.perf_counter()
    await work
    return time.perf_counter() - began_s


async def _main(size: int) -> None:
    with tempfile.TemporaryDirectory(prefix="capacity-") as name:
        if machine.free_bytes(Path(name)) < 4.3 * size:
            raise SystemExit(f"{name} needs {4.3 * size / 1e9:.0f} GB of free space; set TMPDIR")
        async with our_side(Path(name)) as ours:
            await _Operator(ours, Path(name)).run(size)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("gb", type=float, help="data per node")
    asyncio.run(_main(int(parser.parse_args().gb * 1e9)))
