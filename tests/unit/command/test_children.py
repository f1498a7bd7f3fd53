"""Child processes import quorumlog's own modules and packages, never files of the working directory."""

import os
import subprocess
import sys

import pytest

from tests.support.waiting import UNIT_S
from tests.unit.project.test_packages import FOLDERS, ROOT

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


def test_a_child_finds_packages_that_the_program_added_to_its_path(project, tmp_path):
    (tmp_path / "bundle" / "extra-1.0.dist-info").mkdir(parents=True)
    (tmp_path / "bundle" / "extra.py").write_text("import json, secrets\nprint('found')\n")
    program = f"""
import subprocess, sys
from quorumlog.proto.child import python_child
sys.path += [{str(tmp_path / "bundle")!r}]
sys.path.insert(0, {str(project)!r})
child = python_child("extra")
subprocess.run(child.command, env=child.environment, check=True)
"""
    assert output_of(sys.executable, "-P", "-c", program, cwd=project) == "found\n"


def test_only_one_function_starts_the_interpreter():
    sources = [file for folder in FOLDERS for file in (ROOT / folder).rglob("*.py")]
    starting = {file.name for file in sources if "sys.executable" in file.read_text()}
    assert starting == {"child.py"}
