"""The types that users get, as mypy --strict and pyright see them."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
PACKAGES = ("proto", "client", "embedded", "node", "raft", "storage")
PROGRAM = Path(__file__).with_name("typed_program.py")


@pytest.fixture
def packages(tmp_path: Path) -> Path:
    """A folder with the packages as they are installed: the map to folders hides them from type checkers."""
    (tmp_path / "quorumlog").mkdir()
    for package in PACKAGES:
        (tmp_path / "quorumlog" / package).symlink_to(ROOT / package)
    for file in ("__init__.py", "py.typed"):
        (tmp_path / "quorumlog" / file).symlink_to(ROOT / "quorumlog" / file)
    return tmp_path


@pytest.mark.integration
def test_mypy_sees_what_serializers_make_of_consumers_and_producers(packages: Path) -> None:
    command = [sys.executable, "-m", "mypy", "--strict", "--follow-imports=silent", str(PROGRAM)]
    command += ["--config-file", str(ROOT / "pyproject.toml"), "--cache-dir", str(packages / "cache")]
    environment = {**os.environ, "MYPYPATH": str(packages)}
    done = subprocess.run(command, capture_output=True, text=True, env=environment, cwd=packages, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_pyright_sees_the_same(packages: Path) -> None:
    pyright = shutil.which("basedpyright", path=Path(sys.executable).parent)  # pyright, with its Node.js
    if pyright is None:
        pytest.skip("basedpyright is not installed: it takes 280 MB")
    settings = {"include": [str(PROGRAM)], "extraPaths": [str(packages)], "typeCheckingMode": "standard"}
    (packages / "pyrightconfig.json").write_text(json.dumps(settings))
    command = [pyright, "--project", str(packages), "--pythonpath", sys.executable]
    done = subprocess.run(command, capture_output=True, text=True, cwd=packages, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "0 errors, 0 warnings" in done.stdout
