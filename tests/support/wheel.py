"""The wheel of this checkout."""

from __future__ import annotations

import shutil
import subprocess
import sys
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
