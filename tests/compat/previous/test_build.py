"""A release is built from its commit, and its processes see nothing of the checkout."""

from __future__ import annotations

import json
import pkgutil
import tomllib
from concurrent.futures import ThreadPoolExecutor
from importlib import import_module
from pathlib import Path

import pytest

from tests.compat.previous import LAST, RELEASES, Release, build
from tests.compat.previous.build import CHECKOUT, released_build

FIND = """
import importlib.util, json, sys
def origin(name):
    try:
        return importlib.util.find_spec(name).origin
    except (AttributeError, ModuleNotFoundError):
        return None
print(json.dumps([file for name in sys.argv[1:] if (file := origin(name))]))
"""


def modules_of_the_checkout() -> list[str]:
    """Return every package that pyproject.toml lists, and the modules in it."""
    packages = tomllib.loads((CHECKOUT.source / "pyproject.toml").read_text())["tool"]["setuptools"][
        "packages"
    ]
    inside = (pkgutil.iter_modules(import_module(name).__path__, f"{name}.") for name in packages)
    return sorted({*packages, *(module.name for modules in inside for module in modules)})


@pytest.mark.long
def test_no_module_of_the_checkout_leaks_into_a_release() -> None:
    release, names = released_build(), modules_of_the_checkout()
    assert len(json.loads(CHECKOUT.python("-c", FIND, *names))) == len(names)
    found = json.loads(release.python("-c", FIND, *names))
    assert found
    assert [file for file in found if not Path(file).is_relative_to(release.path[0])] == []


def test_a_missing_commit_skips_the_test(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(RELEASES, LAST, Release("f" * 40, 1))
    with pytest.raises(pytest.skip.Exception, match="fffffff is not in the git"):
        released_build()


@pytest.mark.slow
def test_concurrent_callers_share_one_build(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(build, "CACHE", tmp_path)
    with ThreadPoolExecutor() as pool:  # a second build would fail to rename its directory
        (release,) = set(pool.map(released_build, [LAST] * 3))
    assert release.python("-c", "import quorumlog; print(quorumlog.__file__)").startswith(str(tmp_path))
