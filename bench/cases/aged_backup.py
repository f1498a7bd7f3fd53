"""How much of the reused data an incremental backup reads from its target."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from typing import Final

import quorumlog
from bench.measure import Sample
from bench.result import Result
from bench.run import Run
from quorumlog.backup.cluster_reader import ClusterReader
from quorumlog.backup.index import Backup
from quorumlog.backup.maker import TURNS, BackupMaker
from quorumlog.backup.target import DirectoryTarget

_MEGABYTES: Final = 700  # so that one file is less than 5%


class _CountingTarget(DirectoryTarget):
    read_bytes = 0

    def pieces(self, name: str) -> Iterator[bytes]:
        for piece in super().pieces(name):
            self.read_bytes += len(piece)
            yield piece


async def one_record(run: Run) -> Sequence[Result]:
    """Measure the bytes read per reused byte, over a whole cycle of rereads."""
    with run.new_directory() as directory:
        target = _CountingTarget(directory / "backups")
        async with quorumlog.open_async(directory / "log") as log, log.producer() as producer:

            async def back_up() -> Backup:
                return await BackupMaker(ClusterReader(log), target, 0, lambda done, topic: None).make()

            async def cycle() -> Sample:
                shares = []
                for _ in range(TURNS):
                    await producer.send("new", b"one more record")
                    target.read_bytes = 0
                    await back_up()
                    shares.append(target.read_bytes / reused)
                return Sample(sum(shares) / TURNS, figures={"largest": max(shares)})

            await log.create_topic("old", 4)
            await log.create_topic("new")
            for _ in range(_MEGABYTES):
                await producer.send_many("old", [os.urandom(10_000)] * 100)
            reused = (await back_up()).size
            series = await run.repeat(cycle)
    what = f"share of {_MEGABYTES} MB of reused files that a backup of one record reads; mean of {TURNS}"
    return [Result("aged-backup", "ratio", "lower", series, what)]
