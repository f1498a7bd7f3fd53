"""Runs the CLI's backup commands against a cluster."""

from __future__ import annotations

import json
import subprocess
import sys
from typing import Any


def run(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "quorumlog.command.entry", *arguments]
    return subprocess.run(command, input="", capture_output=True, text=True, timeout=100, check=False)


def quorumlog(*arguments: str) -> Any:
    """Run the command; return what it prints as JSON."""
    done = run(*arguments, "--output", "json")
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)
