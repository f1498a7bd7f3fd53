"""The sdist and the wheel."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from pathlib import Path

from tools.release.archive import read_archive, write_archive
from tools.release.source import Source


def build_sdist(source: Source, directory: Path) -> Path:
    """Build the sdist into `directory`."""
    with tempfile.TemporaryDirectory() as work:
        source.copy_to(Path(work))
        built = _build("build_sdist", Path(work), source.epoch)
        sdist = directory / built.name
        write_archive(sdist, read_archive(built), source.epoch)  # setuptools leaves clock and user in it
    return sdist


def build_wheel(sdist: Path, epoch: int) -> Path:
    """Build the wheel next to the sdist, and from it: a file that the sdist lacks cannot go unnoticed."""
    with tempfile.TemporaryDirectory() as work:
        for name, content in read_archive(sdist).items():
            file = Path(work, name.partition("/")[2])
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(content)
            file.chmod(0o644)
        built = _build("build_wheel", Path(work), epoch)
        wheel = sdist.with_name(built.name)
        wheel.write_bytes(built.read_bytes())
    return wheel


def _build(hook: str, tree: Path, epoch: int) -> Path:
    """Call the installed setuptools. An isolated build would fetch the newest one, and wheels name it."""
    done = subprocess.run(
        [sys.executable, "-P", "-c", f"from setuptools import build_meta; build_meta.{hook}('dist')"],
        cwd=tree,
        env={**os.environ, "SOURCE_DATE_EPOCH": str(epoch)},
        umask=0o022,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )
    if done.returncode:
        raise SystemExit(f"{done.stdout}{hook} failed")
    (built,) = (tree / "dist").iterdir()
    return built
