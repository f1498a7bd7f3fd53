"""Plants the bugs of the catalogue, one at a time. The next call resumes after the last one that was judged.

Each line names the test or seed that noticed. It is a failure if a mutant escapes a side that should notice.
"""

from __future__ import annotations

import math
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

MINUTES = math.inf  # all mutants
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


def explore(options):
    names = options.cases and options.chosen([mutant.name for mutant in MUTANTS])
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
    return {"mutants": len(MUTANTS), "cases": len(every), "left": left, "failures": failed}
