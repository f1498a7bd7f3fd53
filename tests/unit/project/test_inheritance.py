"""Tests do not depend on what the process that starts them leaves behind."""

from __future__ import annotations

import signal
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
INTERRUPTED = "tests/unit/command/test_mishaps.py::test_ctrl_c_while_the_command_loads_gives_no_traceback"


@pytest.mark.long
def test_an_ignored_interrupt_is_heard_again() -> None:
    """A shell ignores SIGINT for what it runs in the background: `make test &`."""
    script = f"import signal, os; signal.signal({signal.SIGINT:d}, signal.SIG_IGN); os.execv(*{{}})"
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", INTERRUPTED]
    done = subprocess.run(
        [sys.executable, "-c", script.format((sys.executable, command))],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
        timeout=120,
    )
    assert done.returncode == 0, done.stdout
