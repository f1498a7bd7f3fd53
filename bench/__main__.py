"""`make bench [ONLY=case,...] [PEERS=etcd,nats] [REPEATS=5] [GIB=0.5] [CLIENTS=600]`.

Measures, prints and saves the results. Exit code 1: a case failed.
"""

from __future__ import annotations

import argparse
import asyncio
import dataclasses
import signal
import sys
import tempfile
import traceback
from collections.abc import Sequence
from pathlib import Path

import uvloop

from bench import limits, machine
from bench.cases import CASES, Case
from bench.result import ResultFile
from bench.run import PEERS, Run
from bench.table import cpu_table, number, table

WORK = Path("var")  # on the disk of the checkout; /tmp may be in memory
RESULTS = WORK / "bench.json"
REPEATS = 5
INTERRUPTED = 130


async def measure(cases: Sequence[Case], run: Run, results: ResultFile) -> list[str]:
    """Run the cases, and save each result at once. Return the names of failed cases."""
    failed: list[str] = []
    for case in cases:
        run.say(f"{', '.join(case.names)} ...")
        run.syncs_ms.clear()
        repeats = run.repeats * case.repeat_factor
        try:
            async with asyncio.timeout(case.timeout_s * max(1, repeats / REPEATS)):
                found = await case.work(dataclasses.replace(run, repeats=repeats))
        except Exception:  # noqa: BLE001  measure the other cases, too
            traceback.print_exc()
            failed.append(case.names[0])
            continue
        for result in found:
            run.say(f"  {result.case}: {number(result.ours.value)} {result.unit}")
        results.add(found)
    return failed


async def bench(arguments: argparse.Namespace, directory: Path) -> int:
    """Run the cases in a directory, and return the exit code. A signal also ends nodes and peers."""
    this = asyncio.current_task()
    assert this is not None
    for stop in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(stop, this.cancel)
    machines = await limits.measured(directory)
    log_bytes = round(arguments.gib * (1 << 30))
    run = Run(directory, machines, arguments.repeats, arguments.peers, log_bytes, arguments.clients)
    shown = {name: round(value, 3) for name, value in dataclasses.asdict(machines).items()}
    run.say(f"{machine.described()}; {shown}")
    cases = [case for case in CASES if case.is_selected(arguments.only)]
    about = {"commit": machine.commit(), "machine": machine.described(), "limits": shown}
    results = ResultFile(arguments.results, about)
    failed = await measure(cases, run, results)
    print(table(results.cases))
    if cpu := cpu_table(results.cases):
        print(f"\n{cpu}")
    if failed:
        print(f"failed: {', '.join(failed)}", file=sys.stderr)
    return 1 if failed else 0


def names(text: str) -> list[str]:
    """Split a list with commas."""
    return [name.strip() for name in text.split(",") if name.strip()]


def main() -> int:
    """Run the benchmarks; return the exit code."""
    parser = argparse.ArgumentParser(prog="bench", description=__doc__)
    parser.add_argument("--only", type=names, default=[], help="case names or prefixes, separated by commas")
    parser.add_argument(
        "--peers", type=names, default=list(PEERS), help=f"some of {', '.join(PEERS)}; empty: none"
    )
    parser.add_argument("--repeats", type=int, default=REPEATS, help="repeats after the warm-up")
    parser.add_argument("--gib", type=float, default=0.5, help="size of the log in the case `join`")
    parser.add_argument("--clients", type=int, default=Run.clients, help="clients in the case `fleet`")
    parser.add_argument("--directory", type=Path, default=WORK, help="directory for the clusters' data")
    parser.add_argument("--results", type=Path, default=RESULTS, help="file for the results")
    arguments = parser.parse_args()
    known = [case for case in CASES if case.is_selected(arguments.only)]
    if not known or set(arguments.peers) - set(PEERS):
        every = ", ".join(name for case in CASES for name in case.names)
        parser.error(f"expected cases from {every}, and peers from {', '.join(PEERS)}")
    if arguments.clients < 1:
        parser.error(f"--clients: expected at least 1, got {arguments.clients}")
    arguments.directory.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(
        dir=arguments.directory, prefix="bench-", ignore_cleanup_errors=True
    ) as directory:
        try:
            return uvloop.run(bench(arguments, Path(directory)))
        except asyncio.CancelledError:
            return INTERRUPTED


if __name__ == "__main__":
    sys.exit(main())
