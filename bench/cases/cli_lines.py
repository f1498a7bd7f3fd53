"""`quorumlog produce` and `quorumlog consume` beside kcat, on the same three nodes."""

from __future__ import annotations

import asyncio
import json
import resource
import shutil
import subprocess
import sys
import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Final

from bench.cases.kafka import kafka_cluster
from bench.measure import Sample
from bench.result import Result
from bench.run import Run, Sides

# The file, our options and those of kcat. kcat cannot read CSV, so it sends the same rows with their keys.
_INPUTS: Final = {
    "cli-produce-plain": ("plain", (), "plain", ()),
    "cli-produce-keyed": ("keyed", ("-K", "|"), "keyed", ("-K", "|")),
    "cli-produce-csv": ("csv", ("-f", "csv", "--key-field", "user"), "keyed", ("-K", "|")),
}
PRODUCE_NAMES: Final = tuple(_INPUTS)

_PRODUCED: Final = 1_000_000
_CONSUMED: Final = 100_000
_PARTITIONS: Final = 16
_SMALL_BATCH: Final = 64  # records sent together, which makes four for each partition
_CLI: Final = (sys.executable, "-m", "quorumlog.command.main", "--quiet")


async def produce(run: Run) -> Sequence[Result]:
    """Measure the time to send a file of a million lines."""
    if not _has_kcat(run):
        return []
    results = []
    with run.new_directory() as directory:
        await asyncio.to_thread(_write_files, directory)
        async with kafka_cluster(run) as (ours, config):
            servers = ",".join(await ours.addresses())

            async def once(words: Sequence[str | Path]) -> Sample:
                topic = await ours.target(_PARTITIONS)
                sample = await asyncio.to_thread(_timed, [*words, topic])
                ends = await ours.client.end_offsets(topic, consistency="linearizable")
                assert sum(ends.values()) == _PRODUCED, ends
                await ours.client.delete_topic(topic)
                return sample

            for case, (file, options, kcat_file, kcat_options) in _INPUTS.items():
                mine = [*_CLI, "produce", "-s", servers, "-i", str(directory / file), *options]
                kcat = ["kcat", "-P", "-b", config["bootstrap.servers"], *kcat_options]
                kcat += ["-l", directory / kcat_file, "-t"]
                series = await run.in_turn({ours.name: partial(once, mine), "kcat": partial(once, kcat)})
                what = f"produce {' '.join(options)}: {_PRODUCED:,} lines, {_PARTITIONS} partitions"
                results.append(run.result(case, "s", "lower", series, Sides(ours), what))
    return results


async def consume(run: Run) -> Sequence[Result]:
    """Measure the time to print a topic that was written in small batches."""
    if not _has_kcat(run):
        return []
    async with kafka_cluster(run) as (ours, config):
        topic = await ours.target(_PARTITIONS)
        async with ours.client.producer() as producer:
            for number, row in enumerate(map(_row, range(_CONSUMED)), 1):
                await producer.submit(topic, json.dumps(row).encode(), str(row["user"]).encode())
                if number % _SMALL_BATCH == 0:
                    await producer.flush()
        mine = [*_CLI, "consume", topic, "-e", "-s", ",".join(await ours.addresses())]
        kcat = ["kcat", "-C", "-q", "-b", config["bootstrap.servers"], "-t", topic, "-c", str(_CONSUMED)]
        works = {ours.name: mine, "kcat": kcat}
        series = await run.in_turn(
            {name: partial(asyncio.to_thread, _timed, each) for name, each in works.items()}
        )
        what = f"consume -e: {_CONSUMED:,} records in batches of about four, {_PARTITIONS} partitions"
        return [run.result("cli-consume", "s", "lower", series, Sides(ours), what)]


def _has_kcat(run: Run) -> bool:
    if not (found := shutil.which("kcat")):
        run.say("  left out: kcat is not installed")
    return bool(found)


def _timed(words: Sequence[str | Path]) -> Sample:
    """Run a command; return its seconds, with its CPU time as a figure."""
    before, began_s = resource.getrusage(resource.RUSAGE_CHILDREN), time.monotonic()
    subprocess.run(words, check=True, stdout=subprocess.DEVNULL)
    took_s, after = time.monotonic() - began_s, resource.getrusage(resource.RUSAGE_CHILDREN)
    cpu_s = after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
    return Sample(took_s, figures={"cpu_s": cpu_s})


def _row(number: int) -> dict[str, object]:
    return {
        "user": f"u{number * 7919 % 50_000:08}",
        "id": number,
        "price": number % 997 / 4,
        "text": "x" * 40,
    }


def _write_files(directory: Path) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    with (
        (directory / "plain").open("w") as plain,
        (directory / "keyed").open("w") as keyed,
        (directory / "csv").open("w") as table,
    ):
        print(*_row(0), sep=",", file=table)
        for row in map(_row, range(_PRODUCED)):
            plain.write(line := json.dumps(row) + "\n")
            keyed.write(f"{row['user']}|{line}")
            table.write(",".join(map(str, row.values())) + "\n")
