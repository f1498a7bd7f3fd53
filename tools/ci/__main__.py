"""Runs every step, even after a failure, and then reports the result and the time of each."""

from __future__ import annotations

import argparse
import json
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

from tools.ci.needs import Installer, InstallFailed
from tools.ci.passes import Passes
from tools.ci.record import Record
from tools.ci.seed import GATE_SEED, TOP, VARIABLE, current_seed, fresh_seed
from tools.ci.steps import LEFTOVERS, Step, all_steps, gate_steps

_NO_TESTS: Final = 5  # pytest's exit code


class Run:
    """Executes what is left of a record's plan, and saves the record in `directory` after each step."""

    def __init__(
        self, record: Record, passes: Passes, steps: Sequence[Step], directory: Path, *, repeats: bool
    ) -> None:
        self._passes_so_far = passes
        self._record = record
        self._steps = [step for step in steps if step.name in record.left]
        self._directory = directory
        self._repeats = repeats  # a step that has failed runs only its failed tests

    def execute(self) -> int:
        """Return the exit code."""
        began_s = time.monotonic()
        self._record.save(self._directory / "record.json")
        print(f"{VARIABLE}={self._record.seed}", flush=True)
        needs = [need for step in self._steps for need in step.needs]
        with suppress(KeyboardInterrupt), closing(Installer(needs)) as installer:
            for step in self._steps:
                print(f"\n== {step.name}", flush=True)
                step_began_s = time.monotonic()
                has_passed = self._passes(step, installer)
                self._record.add(step.name, time.monotonic() - step_began_s, has_passed=has_passed)
                self._passes_so_far.note(step.name, self._record.seed, has_passed=has_passed)
                self._record.save(self._directory / "record.json")
        self._report(time.monotonic() - began_s)
        return 1 if self._record.left else 0

    def _passes(self, step: Step, installer: Installer) -> bool:
        cache = self._directory / step.name
        # A missing program would only skip the tests that need it; here that is a failure.
        options = ["--strict-skips", "--continue-on-collection-errors", f"--override-ini=cache_dir={cache}"]
        options.append(f"--junit-xml={cache / 'junit.xml'}")  # it has each test's time
        if self._repeats and step.name in self._record.failed:
            options.append("--last-failed")
        else:
            self._record.failed.pop(step.name, None)
            self._record.save(self._directory / "record.json")
            shutil.rmtree(cache, ignore_errors=True)
        try:
            variables = {**os.environ, **installer.environment(step.needs), **dict(step.variables)}
            variables[VARIABLE] = str(self._record.seed)
            process = subprocess.Popen(step.command(options), cwd=TOP, env=variables)
        except (InstallFailed, OSError) as error:
            print(error, flush=True)
            return False
        try:
            code = process.wait()
        finally:
            process.wait()  # after Ctrl-C, the tests still remove their containers
        return code == 0 or (code == _NO_TESTS and step.may_be_empty)

    def _report(self, seconds: float) -> None:
        record, ran = self._record, {step.name for step in self._steps}
        print(f"\n== results, with {VARIABLE}={record.seed}")
        for name in record.planned:
            if name in record.passed:
                print(f"{name:20}{record.passed[name]:6.0f} s  passed{'' if name in ran else ' earlier'}")
            elif name in record.failed:
                print(f"{name:20}{record.failed[name]:6.0f} s  FAILED")
                with suppress(FileNotFoundError):  # not pytest, or it did not get to a test
                    for test in json.loads((self._directory / name / "v/cache/lastfailed").read_text()):
                        print(f"    {test}")
            else:
                print(f"{name:30}not run")
        if record.left:
            print(f"failed after {seconds:.0f} s; `.ci/run --failed` repeats what has not passed")
        else:
            print(f"all passed in {seconds:.0f} s")


def search_seed(last: Record | None) -> int:
    """Return a fresh seed for `all`, unless the last search has a failure, which another seed could hide."""
    return last.seed if last is not None and last.failed and last.seed != GATE_SEED else fresh_seed()


def steps_left(names: Sequence[str], passes: Passes, since: str) -> list[str]:
    """Return the steps that have not passed since a commit, and print the others. Raises ValueError."""
    passed = {name: each for name, each in passes.since(since).items() if name != LEFTOVERS.name}
    for name, (commit, seed) in passed.items():
        print(f"{name:20}passed at {commit[:8]} with {VARIABLE}={seed}")
    return [name for name in names if name not in passed]


def main() -> int:
    """Return the exit code."""
    steps = all_steps()
    names = [step.name for step in steps]
    parser = argparse.ArgumentParser(
        prog=".ci/run", description=__doc__, epilog=f"steps: {', '.join(names)}. {VARIABLE} sets the seed."
    )
    choice = parser.add_mutually_exclusive_group()
    choice.add_argument("all", nargs="?", choices=["all"], help="run every test, with a fresh seed")
    choice.add_argument("--failed", action="store_true", help="repeat what the last run has not passed")
    choice.add_argument("--only", nargs="+", choices=names, metavar="STEP", help="run only these steps")
    parser.add_argument("--since", metavar="COMMIT", help="with all: skip what has passed at COMMIT or later")
    options = parser.parse_args()
    if options.since and not options.all:
        parser.error("--since continues `all`")
    signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell's background job would ignore it
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # tests start thousands of processes
    directory = TOP / "var" / "ci"
    last = Record.load(directory / "record.json")
    record, passes = Record(current_seed()), Passes(directory / "passes.json", TOP)
    if options.failed:
        if last is None:
            parser.error("there is no earlier run")
        record = last
    elif options.all:
        try:
            record.planned = steps_left(names, passes, options.since) if options.since else names
        except ValueError as error:
            parser.error(f"--since: {error}")
        record.seed = current_seed(search_seed(last))
        if not passes.is_clean:
            print("the checkout has uncommitted changes, so `--since` will not count this run's passes")
    else:
        gate = [step.name for step in gate_steps()]
        record.planned = [name for name in names if name in (options.only or gate)]
    return Run(record, passes, steps, directory, repeats=options.failed).execute()


if __name__ == "__main__":
    sys.exit(main())
