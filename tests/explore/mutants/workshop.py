"""A copy of this checkout, in which one mutant at a time is planted and judged by processes of their own."""

from __future__ import annotations

import importlib.util
import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from types import TracebackType
from typing import Final, Self

from tests.explore.mutants.mutant import Mutant
from tests.support.project import FOLDERS
from tests.support.snapshots import RENEW

PACKAGES: Final = [folder for folder in FOLDERS if folder != "quorumlog"]
TIMEOUT_S: Final = 3600.0  # of one side's judging
_PYTEST: Final = ("-m", "pytest", "--exitfirst", "--quiet", "--tb=line", "-p", "no:cacheprovider")


class Unsound(Exception):
    """Something failed that says nothing about the mutant."""


class Workshop:
    """See the module. Use it in a `with`: the copy goes when the block ends."""

    def __init__(self, root: Path, directory: Path) -> None:
        self._root = root
        self._copy = directory / "checkout"

    def __enter__(self) -> Self:
        listed = subprocess.run(
            ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"],
            cwd=self._root,
            check=True,
            capture_output=True,
        )
        for name in filter(None, listed.stdout.decode().split("\0")):
            if (self._root / name).is_file():
                target = self._copy / name
                target.parent.mkdir(parents=True, exist_ok=True)
                shutil.copy2(self._root / name, target)
        for package in PACKAGES:  # or the installed ones, this checkout's own, would be found
            (self._copy / "quorumlog" / package).symlink_to(self._copy / package)
        self._check_imports()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        shutil.rmtree(self._copy, ignore_errors=True)

    def noticed_by_tests(self, mutant: Mutant) -> str | None:
        """Run the tests of the mutant's area with it planted; return what noticed. Raises Unsound."""
        output = self._failure(mutant, [*_PYTEST, *mutant.tests])
        if output is None:
            return None
        test = _found(r"^(?:FAILED|ERROR) (tests/.*?)(?: - .*)?$", output)
        self._check_sound(test, [*_PYTEST, test])
        return test

    def noticed_by_runs(self, mutant: Mutant) -> str | None:
        """Run the mutant's seeds with it planted; return what noticed. Raises Unsound."""
        runs = mutant.runs
        command = [
            "-m",
            "tests.explore",
            "--only=simulation",
            "--stop",
            "--workers=1",
            f"--nodes={runs.nodes}",
        ]
        command += ["--mix", runs.mix] if runs.mix else []
        output = self._failure(mutant, [*command, "--runs", str(runs.seeds), "--seed", str(runs.first)])
        if output is None:
            return None
        violation = _found(r"^(seed \d+ .{0,140})", output)
        self._check_sound(violation, [*command, "--runs", "1", "--seed", violation.split()[1]])
        return violation

    def _check_sound(self, what: str, command: Sequence[str]) -> None:
        if self._run(command)[0] != 0:
            raise Unsound(f"fails without the mutant, too: {what}")

    def _check_imports(self) -> None:
        """Raise if the copy's processes would run the code of another checkout."""
        names = ", ".join(f"quorumlog.{package}" for package in PACKAGES)
        code, output = self._run(["-c", f"import {names}; print(*({names},), sep='\\n')"])
        lines = output.splitlines()
        if code or len(lines) != len(PACKAGES) or not all(str(self._copy) in line for line in lines):
            raise RuntimeError(f"the copy does not import itself:\n{output}")

    def _failure(self, mutant: Mutant, command: Sequence[str]) -> str | None:
        """Return the output of a command that fails with the mutant planted; None if it passes."""
        planted = mutant.planted(self._copy)
        originals = {file: file.read_text("utf-8") for file in planted}
        try:
            _write(planted)
            code, output = self._run(command)
        finally:
            _write(originals)
        return None if code == 0 else output

    def _run(self, command: Sequence[str]) -> tuple[int, str]:
        # Transcripts and snapshots renew themselves: a diff that a developer could accept notices nothing.
        environment = {**os.environ, "PYTHONPATH": str(self._copy), RENEW: "1"}
        with subprocess.Popen(
            [sys.executable, *command],
            cwd=self._copy,
            env=environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            process_group=0,
        ) as process:
            try:
                output, _ = process.communicate(timeout=TIMEOUT_S)
            except subprocess.TimeoutExpired:
                os.killpg(process.pid, signal.SIGKILL)
                raise Unsound(f"no result within {TIMEOUT_S:g} s") from None
            except BaseException:
                os.killpg(process.pid, signal.SIGKILL)
                raise
        return process.returncode, output


def _write(sources: Mapping[Path, str]) -> None:
    for file, source in sources.items():
        file.write_text(source, "utf-8")
        # A bytecode file is matched by its source's size and time in seconds, which a mutant may keep.
        Path(importlib.util.cache_from_source(str(file))).unlink(missing_ok=True)


def _found(pattern: str, output: str) -> str:
    match = re.search(pattern, output, re.MULTILINE)
    if match is None:
        raise Unsound(f"no test or seed failed, but the command did: {output.strip()[-300:]}")
    return match[1]
