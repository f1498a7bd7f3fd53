"""The process behind `quorumlog backup`."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

SIGNALLED_AT_EXIT = """
import atexit, runpy, signal
atexit.register(signal.raise_signal, signal.SIGTERM)
runpy.run_module("quorumlog.backup", run_name="__main__")
"""


@pytest.mark.slow
@pytest.mark.parametrize(("job", "outcome"), [("list", "result"), ("verify", "error")])
def test_a_signal_after_the_outcome_prints_nothing(tmp_path: Path, job: str, outcome: str) -> None:
    line = json.dumps({"do": job, "target": str(tmp_path), "id": ""})
    command = [sys.executable, "-c", SIGNALLED_AT_EXIT]
    done = subprocess.run(command, input=line, capture_output=True, text=True, check=False)
    assert outcome in json.loads(done.stdout)
    assert done.stderr == ""
