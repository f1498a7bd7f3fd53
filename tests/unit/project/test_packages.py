"""Wherever the packages are listed by hand, all of them are."""

from __future__ import annotations

import re
import subprocess
import sys
import tomllib

import pytest

from tests.support.project import FOLDERS, ROOT


@pytest.mark.parametrize("file", [".dockerignore", "deploy/build_image.sh"])
def test_every_package_is_named(file: str) -> None:
    words = set(re.findall(r"[a-z]+", (ROOT / file).read_text()))
    assert words >= set(FOLDERS)


def test_every_package_is_installed() -> None:
    """With its rooms: a folder that is not listed is missing from the wheel, and nowhere else."""
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["setuptools"]
    there = {
        ".".join((name, *file.parent.relative_to(ROOT / folder).parts))
        for name, folder in settings["package-dir"].items()
        for file in (ROOT / folder).rglob("__init__.py")
    }
    assert sorted(settings["packages"]) == sorted(there)


def test_the_import_root_links_to_the_packages_beside_it() -> None:
    links = {each.name: each.resolve() for each in (ROOT / "quorumlog").iterdir() if each.is_symlink()}
    assert links == {folder: (ROOT / folder).resolve() for folder in FOLDERS if folder != "quorumlog"}


def test_every_package_is_documented() -> None:
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["setuptools"]
    told = (ROOT / "quorumlog" / "__init__.py").read_text() + (
        ROOT / "docs" / "internals" / "architecture.md"
    ).read_text()
    for name in list(settings["package-dir"])[1:]:
        assert name in told, name


@pytest.mark.slow
def test_the_root_shows_its_names_and_loads_nothing_before_one_is_used() -> None:
    program = """
import sys, quorumlog
assert "quorumlog.client" not in sys.modules
assert {"Client", "AsyncClient", "open", "open_async", "client", "__version__"} <= set(dir(quorumlog))
assert set(quorumlog.client.__all__) < set(dir(quorumlog))
assert quorumlog.__version__.count(".") == 2
assert "grpc" not in sys.modules
assert quorumlog.Client is quorumlog.client.Client
assert all(getattr(quorumlog, name) is not None for name in dir(quorumlog))
builtin = open
from quorumlog import *
assert open is builtin and Client is quorumlog.Client
"""
    subprocess.run([sys.executable, "-c", program], check=True)
