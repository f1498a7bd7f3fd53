"""tools/install.py: what it shows of pip, and when it shows all."""

from __future__ import annotations

import importlib.util
import subprocess
import sys
from pathlib import Path
from types import ModuleType

import pytest

SCRIPT = Path(__file__).parents[3] / "tools" / "install.py"


@pytest.fixture
def install() -> ModuleType:
    spec = importlib.util.spec_from_file_location("install", SCRIPT)
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def test_a_terminal_has_one_line_that_is_written_over(
    install: ModuleType, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    progress = install.Progress("installing")
    for line in (
        "Obtaining file:///source\n",
        "Collecting grpcio<2,>=1.76 (from quorumlog==0.1.0)\n",
        "  Downloading grpcio-1.85.3.whl (5.9 MB)\n",
        "Collecting h11\n",
        "  DEPRECATION: whatever the build tools say\n",
        "Installing collected packages: h11, grpcio, quorumlog\n",
    ):
        progress.take(line)
    progress.end(0)
    shown = capsys.readouterr().err
    assert shown.count("\n") == 1
    assert shown.split("\r\x1b[K")[1:] == [
        "installing: collecting grpcio (1)",
        "installing: collecting h11 (2)",
        "installing: installing 3 packages",
        "installing: 3 packages in 0 s\n",
    ]


def run(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, str(SCRIPT), "installing", "--no-index", *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=120)


@pytest.mark.slow
def test_nothing_of_pip_is_shown_when_it_succeeds() -> None:
    done = run("pip")
    assert (done.returncode, done.stdout) == (0, "")
    assert done.stderr == f"installing ...\ninstalling: 0 packages in {done.stderr.split()[-2]} s\n"


@pytest.mark.slow
def test_all_of_pip_is_shown_when_it_fails() -> None:
    done = run("no-such-package-of-quorumlog")
    assert done.returncode != 0
    assert "installing: failed" in done.stderr
    assert "No matching distribution found for no-such-package-of-quorumlog" in done.stderr
