"""Installs packages with pip, and shows its progress on one line instead of its output.

Usage: .venv/bin/python tools/install.py TITLE PIP-ARGUMENT...

On a terminal the line is updated; elsewhere, there is a line at the start and one at the end. The output of
pip appears only if it fails.
"""

from __future__ import annotations

import re
import subprocess
import sys
import time
from collections.abc import Sequence

_COLLECTING = re.compile(r"Collecting (\S+?)[\[<>=!~;,( ].*|Collecting (\S+)")
_INSTALLING = "Installing collected packages: "


class Progress:
    """The progress of an installation."""

    def __init__(self, title: str) -> None:
        self._title = title
        self._began = time.monotonic()
        self._overwrites = sys.stderr.isatty()
        self._collected = 0
        self._installed = 0
        if not self._overwrites:
            self._print(f"{title} ...")

    def take(self, line: str) -> None:
        """Update the progress from a line of pip's output."""
        collecting = _COLLECTING.match(line.strip())
        if collecting is not None:
            self._collected += 1
            self._show(f"collecting {collecting[1] or collecting[2]} ({self._collected})")
        elif line.startswith(_INSTALLING):
            self._installed = len(line.removeprefix(_INSTALLING).split(","))
            self._show(f"installing {self._installed} packages")

    def end(self, exit_code: int) -> None:
        """Print the result."""
        took_s = time.monotonic() - self._began
        did = f"{self._installed} packages in {took_s:.0f} s" if exit_code == 0 else "failed"
        self._print(f"{self._title}: {did}")

    def _show(self, state: str) -> None:
        if self._overwrites:
            print(f"\r\x1b[K{self._title}: {state}", end="", file=sys.stderr, flush=True)

    def _print(self, line: str) -> None:
        print(f"\r\x1b[K{line}" if self._overwrites else line, file=sys.stderr, flush=True)


def main(arguments: Sequence[str]) -> int:
    """Run pip; return its exit code."""
    title, *rest = arguments
    progress = Progress(title)
    command = [sys.executable, "-m", "pip", "install", "--disable-pip-version-check", "--no-color", *rest]
    said = []
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as pip:
        assert pip.stdout is not None
        for line in pip.stdout:
            said.append(line)
            progress.take(line)
    progress.end(pip.returncode)
    if pip.returncode != 0:
        sys.stderr.writelines(said)
    return pip.returncode


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
