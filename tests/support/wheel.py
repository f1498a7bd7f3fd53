"""The wheel of this checkout, and environments to install it in."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import venv
from pathlib import Path

TOP = Path(__file__).parents[2]

# A build leaves files in its source, and takes what an earlier one has left there.
_LEFT_OUT = (".venv*", ".git", "build", "dist", "*.egg-info", "var", ".*_cache", "__pycache__")


def copy_checkout(target: Path) -> Path:
    """Copy the checkout as a fresh clone has it, with uncommitted changes."""
    return Path(shutil.copytree(TOP, target, symlinks=True, ignore=shutil.ignore_patterns(*_LEFT_OUT)))


def build_wheel(directory: Path) -> Path:
    """Build the wheel into `directory`, which is made, and return its path."""
    source = copy_checkout(directory / "source")
    command = [sys.executable, "-m", "pip", "wheel", "--quiet", "--no-deps", "--wheel-dir", directory, source]
    subprocess.run(command, check=True)
    shutil.rmtree(source)
    (wheel,) = directory.glob("*.whl")
    return wheel


class Environment:
    """A virtual environment, and a directory to run its programs in. It uses uv if $UV names it."""

    def __init__(self, directory: Path, *requirements: str) -> None:
        self._programs = directory / "venv" / "bin"
        self._directory = directory
        venv.create(directory / "venv", symlinks=True)
        python = self._programs / "python"
        install = [sys.executable, "-m", "pip", "--python", python, "install"]
        if uv := os.getenv("UV"):
            install = [uv, "pip", "install", "--python", python]
        subprocess.run([*install, "--quiet", *requirements], check=True)

    def run(self, program: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Run one of its programs to its end."""
        kept = {name: value for name, value in os.environ.items() if not name.startswith("QUORUMLOG_")}
        command = [self._programs / program, *arguments]
        return subprocess.run(command, cwd=self._directory, env=kept, capture_output=True, text=True)

    def output(self, program: str, *arguments: str) -> str:
        """Run a program that has to succeed, and return what it prints."""
        ended = self.run(program, *arguments)
        assert ended.returncode == 0, ended.stdout + ended.stderr
        return ended.stdout.strip()

    def python(self, code: str, *arguments: str) -> str:
        """Return the output of Python code."""
        return self.output("python", "-c", code, *arguments)
