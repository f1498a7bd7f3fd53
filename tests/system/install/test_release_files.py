"""The files of a release that need no Docker. `make release` itself compares and runs the image."""

from __future__ import annotations

import os
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from tests.support.project import FOLDERS
from tools.release.archive import read_archive
from tools.release.distribution import build_sdist, build_wheel
from tools.release.protos import build_protos
from tools.release.source import TOP, Source

pytestmark = [
    pytest.mark.skipif(not (TOP / ".git").exists(), reason="a release is built from a checkout"),
]


def build(directory: Path, umask: int) -> list[Path]:
    source, before = Source(), os.umask(umask)
    try:
        sdist = build_sdist(source, directory)
        wheel = build_wheel(sdist, source.epoch)
        return [sdist, wheel, build_protos(wheel, source.version, source.epoch)]
    finally:
        os.umask(before)


def test_two_builds_are_equal_and_complete(tmp_path_factory: pytest.TempPathFactory, tmp_path: Path) -> None:
    first, second = (build(tmp_path_factory.mktemp("dist"), umask) for umask in (0o022, 0o077))
    assert [a.name for a, b in zip(first, second, strict=True) if a.read_bytes() != b.read_bytes()] == []

    _, wheel, protos = first
    with zipfile.ZipFile(wheel) as archive:
        shipped = set(archive.namelist())
    tracked = subprocess.check_output(["git", "ls-files", *FOLDERS], cwd=TOP, text=True).splitlines()
    files = [name for name in tracked if not name.endswith((".md", ".in")) and (TOP / name).is_file()]
    assert {f"quorumlog/{name.removeprefix('quorumlog/')}" for name in files} - shipped == set(), (
        "add to package-data"
    )

    for name, content in read_archive(protos).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_bytes(content)
    (top,) = tmp_path.iterdir()
    names = [f"quorumlog/proto/{file.name}" for file in (TOP / "proto").glob("*.proto")]
    command = [sys.executable, "-m", "grpc_tools.protoc", "-I.", "--python_out=.", *names]
    subprocess.run(command, cwd=top, check=True)
