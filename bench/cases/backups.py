"""Backups and redactions among many small topics: their cost must grow no faster than the topics."""

from __future__ import annotations

import asyncio
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from bench import machine
from bench.measure import Sample, Series
from bench.result import Result
from bench.run import Run, Sides
from bench.sides import Ours

_FEW: Final = 1_000
_MANY: Final = 10_000
_AT_ONCE: Final = 100
_LOOK_AGAIN_S: Final = 0.1
# A child of this process would inherit its peak memory, so a small process in between measures.
_LAUNCHER: Final = """
import resource, subprocess, sys
subprocess.run(sys.argv[1:], stdout=subprocess.DEVNULL, check=True)
print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss)
"""
_CASES: Final = ("backup-topics", "backup-topics-verify", "backup-topics-restore")


async def many_topics(run: Run) -> Sequence[Result]:
    """Measure a full backup, its check and its restore, with some topics and with ten times as many."""
    async with run.ours(1) as ours:
        await _add_topics(ours, _FEW)
        few = await _measure(run, ours)
        await _add_topics(ours, _MANY - _FEW)
        many = await _measure(run, ours)
        what = f"the command, with {_MANY:,} topics of 100 B in a local directory; peer: {_FEW:,} topics"
        return [
            run.result(case, "s", "lower", {ours.name: many[case], "few": few[case]}, Sides(ours), what)
            for case in _CASES
        ]


async def redaction(run: Run) -> Sequence[Result]:
    """Measure a redaction that moves every topic out of the log, with some topics and ten times as many."""
    series = {_FEW: Series(), _MANY: Series()}
    for _ in range(run.repeats):
        for count, samples in series.items():
            async with run.ours(1) as ours:
                await _add_topics(ours, count)
                samples.add(await _redacted(ours))
    what = f"until the bytes are gone, with {_MANY:,} topics of 100 B on one node; peer: {_FEW:,} topics"
    named = {ours.name: series[_MANY], "few": series[_FEW]}
    return [run.result("redact-topics", "s", "lower", named, Sides(ours), what)]


async def _redacted(ours: Ours) -> Sample:
    topic, *_ = await ours.client.list_topics()
    began_s = time.monotonic()
    await ours.client.redact(topic.name, 0, 0)
    while (await ours.client.status()).nodes[0].log_start <= 1:  # noqa: ASYNC110 - no event says it
        await asyncio.sleep(_LOOK_AGAIN_S)
    elapsed_s = time.monotonic() - began_s
    return Sample(elapsed_s, figures={"memory_mb": machine.anonymous_mb(ours.pids[0])})


async def _add_topics(ours: Ours, count: int) -> None:
    async with ours.client.producer(enable_idempotence=False) as producer:

        async def add() -> None:
            await producer.send_many(await ours.target(), [bytes(50)] * 2)

        for _ in range(count // _AT_ONCE):
            await asyncio.gather(*(add() for _ in range(_AT_ONCE)))


async def _measure(run: Run, ours: Ours) -> dict[str, Series]:
    series = {case: Series() for case in _CASES}
    for _ in range(run.repeats):
        with run.new_directory() as directory:
            place = directory / "backups"
            commands: list[list[str | Path]] = [
                ["backup", "create", place, "--servers", ",".join(await ours.addresses())],
                ["backup", "verify", place],
                ["restore", place, "--to", directory / "data"],
            ]
            for case, words in zip(_CASES, commands, strict=True):
                series[case].add(await asyncio.to_thread(timed_command, words))
    return series


def timed_command(words: Sequence[str | Path]) -> Sample:
    """Run the CLI; return its seconds, with its peak memory as a figure."""
    began_s = time.monotonic()
    command = [sys.executable, "-m", "quorumlog.command.main", "--quiet", *words]
    memory_kib = int(subprocess.check_output([sys.executable, "-c", _LAUNCHER, *command]))
    return Sample(time.monotonic() - began_s, figures={"memory_mb": memory_kib * 1024 / 1e6})
