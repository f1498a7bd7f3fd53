"""A working directory whose modules must not be imported by child processes."""

from __future__ import annotations

import os
import subprocess

import pytest

from tests.support.waiting import UNIT_S

TRAPS = ("quorumlog/__init__.py", "secrets.py", "json.py", "asyncio.py")


@pytest.fixture
def project(tmp_path):
    """A directory whose modules end any process that imports them."""
    for name in TRAPS:
        file = tmp_path / "project" / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(f"raise SystemExit('{name} of the working directory was imported')\n")
    return tmp_path / "project"


def output_of(*command, cwd):
    environment = {name: value for name, value in os.environ.items() if not name.startswith("QUORUMLOG_")}
    done = subprocess.run(
        [str(each) for each in command],
        cwd=cwd,
        env=environment | {"XDG_CONFIG_HOME": str(cwd)},
        capture_output=True,
        text=True,
        timeout=120 * UNIT_S,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout
