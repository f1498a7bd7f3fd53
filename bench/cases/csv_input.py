"""The memory of `quorumlog produce -f csv`: it must not grow with the file."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from bench.cases.backups import timed_command
from bench.measure import Sample, Series
from bench.result import Result
from bench.run import Run, Sides

_SIZES_MB: Final = (100, 1_000)
_ROW: Final = b'7,"' + b"x" * 4_997 + b"\n" + b"y" * 4_997 + b'"\n'  # 10 kB, with a quoted newline


async def memory(run: Run) -> Sequence[Result]:
    """Measure the peak memory of the command with a file of 1 GB, and with one of 100 MB."""
    series = {size_mb: Series() for size_mb in _SIZES_MB}
    for size_mb, samples in series.items():
        with run.new_directory() as directory:
            await asyncio.to_thread(_write, file := directory / "rows.csv", size_mb)
            for _ in range(run.repeats):
                async with run.ours(1) as ours:
                    words = [
                        "produce",
                        await ours.target(),
                        "-i",
                        str(file),
                        "-f",
                        "csv",
                        "--key-field",
                        "id",
                    ]
                    words += ["--servers", ",".join(await ours.addresses())]
                    took = await asyncio.to_thread(timed_command, words)
                    samples.add(Sample(took.figures["memory_mb"], figures={"seconds": took.value}))
    what = "peak memory of the command, 1 GB in rows of 10 kB, one node; peer: 100 MB"
    named = {ours.name: series[_SIZES_MB[1]], "small": series[_SIZES_MB[0]]}
    return [run.result("csv-memory", "MB", "lower", named, Sides(ours), what)]


def _write(path: Path, size_mb: int) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("wb") as file:
        file.write(b"id,text\n")
        file.writelines(_ROW * 100 for _ in range(size_mb))
