"""Runs the scenarios, and prints the longest pauses in seconds as a Markdown table.

CASES names set-ups and scenarios. Each chosen scenario runs in each chosen set-up; by default, all do.
"""

from __future__ import annotations

import math
import random
import shutil
import sys
import tempfile
import time
from pathlib import Path

from tests.support.waiting import UNIT_S
from tests.system.sick_nodes.probe import Result
from tests.system.sick_nodes.programs import PROGRAMS
from tests.system.sick_nodes.scenario import SCENARIOS, failures, is_possible, run
from tests.system.sick_nodes.setups import SETUPS

MINUTES = math.inf  # all scenarios


def explore(options):
    chosen = options.chosen([*SETUPS, *SCENARIOS])
    setups = [each for each in chosen if each in SETUPS] or SETUPS
    scenarios = [each for each in chosen if each in SCENARIOS] or SCENARIOS
    cases = [(setup, scenario) for setup in setups for scenario in scenarios if is_possible(setup, scenario)]
    if options.minutes < math.inf:  # or a short exploration would never get to the last ones
        random.Random(options.seed).shuffle(cases)
    runs = {case: _report(*case, options.seed, 10 * UNIT_S) for case in cases if not options.is_time_up}
    print(f"| set-up | fault | node | {' | '.join(PROGRAMS)} |\n|---|---|---|{'--:|' * len(PROGRAMS)}")
    for (setup, scenario), results in runs.items():
        fault, _, role = scenario.rpartition("-")
        cells = [_cell([each for each in results if each.kind == kind]) for kind in PROGRAMS]
        print(f"| {setup} | {fault.replace('-', ' ')} | {role} | {' | '.join(cells)} |")
    failed = [case for case, results in runs.items() if failures(results)]
    for case in failed:
        again = f"make explore ONLY=sick-nodes SEED={options.seed} CASES={','.join(case)}"
        print(f"to repeat: {again}", file=sys.stderr)
    return {"scenarios": len(runs), "failures": len(failed)}


def _report(setup: str, scenario: str, seed: int, pause_s_max: float) -> list[Result]:
    if setup == "balancer" and not shutil.which("haproxy"):
        print(f"{setup}, {scenario}: skipped, because there is no haproxy", file=sys.stderr)
        return []
    directory = Path(tempfile.mkdtemp(prefix=f"quorumlog-{setup}-{scenario}-"))
    began_s = time.monotonic()
    results = run(setup, scenario, directory, seed, pause_s_max)
    lines = failures(results)
    verdict = f"{len(lines)} of {len(results)} clients FAILED; logs in {directory}" if lines else "passed"
    title = f"{setup}, {scenario} ({time.monotonic() - began_s:.0f} s): {verdict}"
    slowest = sorted(results, key=lambda each: -each.pause_s)[:3]
    pauses = ", ".join(f"{each.kind} ({each.variant}) {each.pause_s:.1f} s" for each in slowest)
    print(title, f"longest pauses: {pauses}", *lines, sep="\n  ", file=sys.stderr)
    for unneeded in list(filter(Path.is_dir, directory.iterdir())) if lines else [directory]:
        shutil.rmtree(unneeded)
    return results


def _cell(results: list[Result]) -> str:
    if not results:
        return ""
    pause = f"{max(each.pause_s for each in results):.1f}"
    return f"{pause} FAILED" if any(each.problems for each in results) else pause
