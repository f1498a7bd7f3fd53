"""`make mutants`: plant every bug of the catalogue, one at a time, and see which tests notice.

    python -m tests.explore.mutants                     all of them, by tests and by random runs
    python -m tests.explore.mutants --only name,name    some
    python -m tests.explore.mutants --by tests          one side alone
    python -m tests.explore.mutants --minutes 20        one slice; the next call resumes after it

Each line names the test or seed that noticed. Exit code 1: a mutant escaped a side that should notice it.
"""

from __future__ import annotations

import argparse
import json
import math
import os
import sys
import tempfile
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path
from queue import SimpleQueue

from tests.explore.mutants.catalogue import MUTANTS
from tests.explore.mutants.mutant import Mutant
from tests.explore.mutants.progress import Progress
from tests.explore.mutants.workshop import Unsound, Workshop

ROOT = Path(__file__).resolve().parents[3]
SIDES = ("tests", "runs")

Case = tuple[Mutant, str]  # and the side that judges it


def judge(cases: Sequence[Case], progress: Progress, workers: int, minutes: float) -> int:
    """Plant mutants until the time is over; return how many cases failed."""
    deadline_s = time.monotonic() + minutes * 60
    with tempfile.TemporaryDirectory(prefix="quorumlog-mutants-") as directory:
        shops: SimpleQueue[Workshop] = SimpleQueue()
        for number in range(workers):
            shops.put(Workshop(ROOT, Path(directory) / str(number)).__enter__())

        def has_failed(mutant: Mutant, side: str) -> bool:
            if time.monotonic() > deadline_s:
                return False
            shop = shops.get()
            try:
                noticed = shop.noticed_by_tests(mutant) if side == "tests" else shop.noticed_by_runs(mutant)
                verdict = f"noticed ({noticed})" if noticed else "ESCAPED"
            except Unsound as error:
                noticed, verdict = None, f"UNSOUND ({error})"
            finally:
                shops.put(shop)
            if noticed:
                progress.record(mutant, side)
            print(f"{mutant.name:44} {side:6} {verdict}", flush=True)
            return not noticed

        pool = ThreadPoolExecutor(workers)
        try:
            judged = [pool.submit(has_failed, *case) for case in cases]
            return sum(each.result() for each in as_completed(judged))
        finally:
            pool.shutdown(cancel_futures=True)


def main() -> int:
    parser = argparse.ArgumentParser(prog="make mutants", description=__doc__)
    parser.add_argument("--only", default="", help="names of mutants, separated by commas")
    parser.add_argument("--by", choices=SIDES, help="use only the tests, or only the random runs")
    parser.add_argument("--minutes", type=float, default=math.inf, help="start no mutant after this time")
    parser.add_argument("--workers", type=int, default=os.cpu_count() or 1)
    options = parser.parse_args()
    names = set(filter(None, options.only.split(",")))
    unknown = names - {mutant.name for mutant in MUTANTS}
    if unknown:
        parser.error(f"no such mutant: {', '.join(sorted(unknown))}")

    progress = Progress(ROOT / "var" / "mutants")
    every = [(mutant, side) for mutant in MUTANTS for side in SIDES if side not in mutant.unseen]
    chosen = [
        (mutant, side)
        for mutant, side in every
        if (mutant.name in names if names else not progress.has(mutant, side)) and options.by in (None, side)
    ]
    failed = judge(chosen, progress, options.workers, options.minutes)
    left = sum(not progress.has(*case) for case in every)
    if not left:
        progress.clear()
    print(json.dumps({"mutants": len(MUTANTS), "cases": len(every), "failed": failed, "left": left}))
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
