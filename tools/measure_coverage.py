"""`make coverage`: runs the tests that CI always runs, and prints the branch coverage of each package.

Its arguments go to pytest; `--tier=rest` adds the tests outside the gate.
The lines that no test reached are in var/coverage/missing.txt.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from collections import Counter
from pathlib import Path
from typing import Final

TOP: Final = Path(__file__).resolve().parents[1]
OUTPUT: Final = TOP / "var" / "coverage"
PACKAGES: Final = ("node/machine", "quorumlog/client", "quorumlog/command")  # listed apart from their parents


def table(report: Path) -> str:
    """Sum up coverage's JSON report by package, in Markdown."""
    branches, covered = Counter[str](), Counter[str]()
    for name, file in json.loads(report.read_text())["files"].items():
        package = next((each for each in PACKAGES if name.startswith(f"{each}/")), name.partition("/")[0])
        branches[package] += file["summary"]["num_branches"]
        covered[package] += file["summary"]["covered_branches"]
    rows = [
        f"| `{name}` | {count:,} | {covered[name] / count:.1%} |" for name, count in sorted(branches.items())
    ]
    return "\n".join(["| Package | Branches | Covered |", "|---|--:|--:|", *rows])


def main() -> int:
    """Return pytest's exit code."""
    shutil.rmtree(OUTPUT, ignore_errors=True)
    OUTPUT.mkdir(parents=True)
    coverage = [sys.executable, "-m", "coverage"]
    tests = ["-m", "pytest", "-q", "--numprocesses=auto", "--dist=loadfile", "--tier=quick", "--tier=slow"]
    tests.append("--ignore=tests/cluster/compose")  # containers are not measured
    variables = {
        "QUORUMLOG_TEST_TIME_SCALE": "3",  # tracing slows every process down
        **os.environ,
        "PYTHONPATH": str(TOP / "tests" / "support" / "node_coverage"),
    }
    done = subprocess.run([*coverage, "run", *tests, *sys.argv[1:]], cwd=TOP, env=variables, check=False)
    subprocess.run([*coverage, "combine", "--quiet"], cwd=TOP, check=True)
    subprocess.run([*coverage, "json", "--quiet", "-o", OUTPUT / "report.json"], cwd=TOP, check=True)
    with (OUTPUT / "missing.txt").open("w") as missing:
        subprocess.run([*coverage, "report", "-m", "--skip-covered"], cwd=TOP, stdout=missing, check=True)
    print(table(OUTPUT / "report.json"))
    return done.returncode


if __name__ == "__main__":
    sys.exit(main())
