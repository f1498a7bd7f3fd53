"""`--strict-skips` fails a run on every kind of skip, except the allowed ones."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree

import pytest

from tests.support.skips import ALLOWED

TOP = Path(__file__).resolve().parents[3]

TESTS = f"""
import pytest

@pytest.fixture(scope="module")
def program(): pytest.skip("not installed")

def test_fixture(program): pass
def test_body(): pytest.importorskip("no_such_package")

@pytest.mark.skipif(True, reason="not here")
def test_marker(): pass

@pytest.mark.parametrize("case", [])
def test_no_cases(case): pass

def test_allowed(): pytest.skip({ALLOWED[0]!r})

@pytest.mark.xfail
def test_expected_failure(): assert False

def test_passing(): pass
"""
MODULE = "import pytest\npytest.importorskip('no_such_package')\n"
SKIPPING = {"test_fixture", "test_body", "test_marker", "test_no_cases", "test_module"}


def run(directory: Path, *options: str) -> tuple[int, set[str]]:
    """Run the sample tests; return the exit code and the names of those that failed."""
    (directory / "test_tests.py").write_text(TESTS)
    (directory / "test_module.py").write_text(MODULE)
    (directory / "pytest.ini").touch()  # else a project file in a parent folder would rename the tests
    command = [
        sys.executable,
        "-m",
        "pytest",
        "-p",
        "tests.support.skips",
        "-p",
        "xdist.plugin",
        "--junit-xml=out.xml",
    ]
    environment = {**os.environ, "PYTHONPATH": str(TOP), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    done = subprocess.run(
        [*command, *options], cwd=directory, env=environment, capture_output=True, text=True
    )
    assert (directory / "out.xml").exists(), done.stdout + done.stderr
    cases = ElementTree.parse(directory / "out.xml").iter("testcase")
    failed = (case for case in cases if any(child.tag in ("error", "failure") for child in case))
    return done.returncode, {case.attrib["name"].partition("[")[0] for case in failed}


def test_skips_pass_without_the_option(tmp_path: Path) -> None:
    assert run(tmp_path) == (0, set())


@pytest.mark.long
@pytest.mark.parametrize("workers", [0, 2])
def test_only_allowed_skips_and_expected_failures_pass(tmp_path: Path, workers: int) -> None:
    options = "--strict-skips", "--continue-on-collection-errors", f"--numprocesses={workers}"
    assert run(tmp_path, *options) == (1, SKIPPING)


@pytest.mark.long
def test_a_skipped_module_alone_fails_a_parallel_run(tmp_path: Path) -> None:
    assert run(tmp_path, "--strict-skips", "--numprocesses=1", "-k", "test_passing") == (1, {"test_module"})


def test_every_allowed_reason_is_in_use() -> None:
    sources = "".join(file.read_text() for file in (TOP / "tests").rglob("test_*.py"))
    assert [reason for reason in ALLOWED if reason not in sources] == []
