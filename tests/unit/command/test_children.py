"""Child processes import quorumlog's own modules and packages, never files of the working directory."""

import sys

from tests.support.command.children import output_of, project
from tests.support.project import FOLDERS, ROOT

__all__ = ["project"]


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
