"""make sick-nodes: run the scenarios, and print the longest pauses in seconds as a Markdown table."""

from __future__ import annotations

import argparse
import shutil
import sys
import tempfile
import time
from pathlib import Path

from tests.support.waiting import UNIT_S
from tests.system.sick_nodes.probe import Result
from tests.system.sick_nodes.programs import PROGRAMS
from tests.system.sick_nodes.scenario import SCENARIOS, failures, run


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.system.sick_nodes", description=__doc__)
    parser.add_argument("--only", default=",".join(SCENARIOS), help="scenarios, separated by commas")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--max-pause", type=float, default=10 * UNIT_S, metavar="SECONDS")
    options = parser.parse_args()
    scenarios = options.only.split(",")
    if unknown := set(scenarios) - set(SCENARIOS):
        parser.error(f"unknown scenario {', '.join(sorted(unknown))}; choose from {', '.join(SCENARIOS)}")
    runs = [(each, _report(each, options.seed, options.max_pause)) for each in scenarios]
    print(f"| fault | node | {' | '.join(PROGRAMS)} |\n|---|---|{'--:|' * len(PROGRAMS)}")
    for scenario, results in runs:
        fault, _, role = scenario.rpartition("-")
        cells = [_cell([each for each in results if each.kind == kind]) for kind in PROGRAMS]
        print(f"| {fault.replace('-', ' ')} | {role} | {' | '.join(cells)} |")
    if failed := [scenario for scenario, results in runs if failures(results)]:
        print(f"to repeat: make sick-nodes SEED={options.seed} ONLY={','.join(failed)}", file=sys.stderr)
    return 1 if failed else 0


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


if __name__ == "__main__":
    sys.exit(main())
