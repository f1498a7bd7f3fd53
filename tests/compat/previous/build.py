"""Build: a version of quorumlog that a process can run, with the dependencies of this environment."""

from __future__ import annotations

import fcntl
import os
import subprocess
import sys
import tempfile
import zipfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from quorumlog.node.machine import feature_level
from tests.compat.previous import LAST, RELEASES
from tests.support.waiting import UNIT_S
from tools.release.distribution import build_wheel
from tools.release.source import TOP

CACHE = TOP / "build" / "releases"

_ISOLATION = Path(__file__).with_name("isolation")
_KEPT = ("README.md", "docs", "examples", "tests")  # not the packages: only the wheel may supply them
_SOURCE = "source.tar.gz"
_ZIP_EPOCH = 315_532_800  # 1980, the earliest time that a wheel can store


@dataclass(frozen=True, slots=True)
class Build:
    """The modules in `path` take precedence over those of the checkout."""

    level: int  # the highest feature level that it supports
    source: Path = TOP  # has its README, docs, examples and tests
    path: tuple[Path, ...] = ()

    @property
    def environment(self) -> Mapping[str, str]:
        """The variables that make a Python process, and its children, run this build."""
        return {
            "PYTHONPATH": os.pathsep.join(map(str, self.path)),
            "PYTHONSAFEPATH": "1",  # or the working directory, the checkout, would come first
            "PYTHONDONTWRITEBYTECODE": "",  # nodes start many times
        }

    def python(self, *arguments: str, units: float = 120) -> str:
        """Run the interpreter with this build, and return its output."""
        done = subprocess.run(
            [sys.executable, *arguments],
            env={**os.environ, **self.environment},
            capture_output=True,
            text=True,
            timeout=units * UNIT_S,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    @contextmanager
    def running(self, *arguments: str) -> Iterator[subprocess.Popen[str]]:
        """Start the interpreter with this build and with pipes for stdin and stdout; kill it at the end."""
        environment, pipe = {**os.environ, **self.environment}, subprocess.PIPE
        with subprocess.Popen(
            [sys.executable, "-u", *arguments], env=environment, stdin=pipe, stdout=pipe, text=True
        ) as process:
            try:
                yield process
            finally:
                process.kill()


CHECKOUT = Build(feature_level.NEWEST_LEVEL)


def released_build(version: str = LAST) -> Build:
    """Return the last release, or for the makers of fixtures another. The first call builds it into CACHE.

    Without its commit in the git history the test is skipped.
    """
    commit, level = RELEASES[version]
    directory = CACHE / commit
    if not directory.exists():
        CACHE.mkdir(parents=True, exist_ok=True)
        with (CACHE / f"{commit}.lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)  # another pytest worker may be building it
            if not directory.exists():
                _build(commit, directory)
    return Build(level, directory / "source", (directory / "wheel", _ISOLATION))


def released_wheel(commit: str, directory: Path) -> Path:
    """Build a release's wheel in `directory`. Without the commit in the git history the test is skipped."""
    _require(commit)
    command = ["git", "archive", "--prefix=source/", f"--output={directory / _SOURCE}", commit]
    subprocess.run(command, cwd=TOP, check=True)
    return build_wheel(directory / _SOURCE, _ZIP_EPOCH)


def next_build(directory: Path, previous: Build) -> Build:
    """Return this checkout. While it has no higher feature level than the release, it gets an empty one."""
    level = max(CHECKOUT.level, previous.level + 1)
    patch = f"import {feature_level.__name__} as module\nmodule.NEWEST_LEVEL = {level}\n"
    return patched_build(directory, patch, level)


def patched_build(directory: Path, patch: str, level: int = CHECKOUT.level) -> Build:
    """Return this checkout, with code that each of its processes runs first."""
    (directory / "sitecustomize.py").write_text(patch)
    return Build(level, path=(directory,))


def _require(commit: str) -> None:
    if subprocess.run(["git", "cat-file", "-e", commit], cwd=TOP, capture_output=True).returncode:
        pytest.skip(
            f"release {commit[:7]} is not in the git history: use a full clone (git fetch --unshallow)"
        )


def _build(commit: str, directory: Path) -> None:
    """The directory appears by a rename, so an interrupted build is never mistaken for a complete one."""
    with tempfile.TemporaryDirectory(dir=directory.parent) as work:
        archive, built = Path(work, _SOURCE), Path(work, "built")
        with zipfile.ZipFile(released_wheel(commit, Path(work))) as wheel:
            wheel.extractall(built / "wheel")
        subprocess.run(["tar", "-xf", archive, *(f"source/{name}" for name in _KEPT)], cwd=built, check=True)
        built.rename(directory)
