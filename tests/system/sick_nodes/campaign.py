"""Runs the scenarios, and prints the longest pauses in seconds as a Markdown table."""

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
from tests.system.sick_nodes.scenario import SCENARIOS, failures, run

MINUTES = math.inf  # all scenarios


def explore(options):
    scenarios = options.chosen(SCENARIOS)
    if options.minutes < math.inf:  # or a short exploration would never get to the last ones
        random.Random(options.seed).shuffle(scenarios)
    runs = [(each, _report(each, options.seed, 10 * UNIT_S)) for each in scenarios if not options.is_time_up]
    print(f"| fault | node | {' | '.join(PROGRAMS)} |\n|---|---|{'--:|' * len(PROGRAMS)}")
    for scenario, results in runs:
        fault, _, role = scenario.rpartition("-")
        cells = [_cell([each for each in results if each.kind == kind]) for kind in PROGRAMS]
        print(f"| {fault.replace('-', ' ')} | {role} | {' | '.join(cells)} |")
    if failed := [scenario for scenario, results in runs if failures(results)]:
        again = f"make explore ONLY=sick-nodes SEED={options.seed} CASES={','.join(failed)}"
        print(f"to repeat: {again}", file=sys.stderr)
    return {"scenarios": len(runs), "failures": len(failed)}


def _report(scenario: str, seed: int, pause_s_max: float) -> list[Result]:
    directory, began_s = Path(tempfile.mkdtemp(prefix=f"quorumlog-{scenario}-")), time.monotonic()
    results = run(scenario, directory, seed, pause_s_max)
    lines = failures(results)
    verdict = f"{len(lines)} of {len(results)} clients FAILED; logs in {directory}" if lines else "passed"
    print(f"{scenario} ({time.monotonic() - began_s:.0f} s): {verdict}", *lines, sep="\n  ", file=sys.stderr)
    for unneeded in list(filter(Path.is_dir, directory.iterdir())) if lines else [directory]:
        shutil.rmtree(unneeded)
    return results


def _cell(results: list[Result]) -> str:
    if any(each.problems for each in results):
        return "FAILED"
    return f"{max(each.pause_s for each in results):.1f}" if results else ""
