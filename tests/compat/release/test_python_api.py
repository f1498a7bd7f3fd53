"""Every public Python name of the last release still exists, and accepts the same calls."""

from __future__ import annotations

import importlib
import json
import linecache
import sys
from collections.abc import Callable, Iterator
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from tests.compat.previous.build import released_build
from tests.compat.release import accepted
from tests.compat.release.surfaces import python_api

SAMPLE = """
import dataclasses, enum, typing
__all__ = ["Till", "Sold", "Line", "Size", "Order"]
class Sold(ValueError): pass
class Size(enum.Enum):
    SMALL = 1
class Line(typing.NamedTuple):
    item: str
@dataclasses.dataclass
class Order:
    table: int
class Base:
    def __enter__(self): pass
class Till(Base):
    def __init__(self, name): self.name = name
    def pay(self, cents, tip=0, *, card=False, **notes): pass
    @property
    def total(self): pass
"""

BreaksOfEdit = Callable[[str, str], list[str]]


@cache
def api_of() -> dict[str, Any]:
    release = released_build()
    return json.loads(release.python(python_api.__file__, str(release.source)))


@pytest.mark.slow
def test_the_python_api_of_the_last_release_is_intact() -> None:
    names = api_of()["names"]
    assert {"quorumlog.client.Client.producer", "quorumlog.testing.cluster.LocalCluster.kill"} <= set(names)
    accepted.check(python_api.breaks(names), accepted.PYTHON_API)


@pytest.mark.slow
def test_the_pytest_fixtures_of_the_last_release_exist() -> None:
    assert {"quorumlog_cluster"} <= set(api_of()["fixtures"]) <= set(python_api.fixtures())


def test_a_fixture_that_became_a_plain_function_is_missed(monkeypatch: pytest.MonkeyPatch) -> None:
    assert "quorumlog_embedded" in python_api.fixtures()
    monkeypatch.setattr("quorumlog.testing.plugin.quorumlog_embedded", lambda: None)
    assert "quorumlog_embedded" not in python_api.fixtures()


def test_pages_and_examples_make_a_name_public(tmp_path: Path) -> None:
    (tmp_path / "docs").mkdir()
    (tmp_path / "README.md").write_text("from quorumlog.client import (\n    Client,\n)")
    (tmp_path / "docs" / "api.md").write_text(".. automodule:: quorumlog.client.serializers")
    names = python_api.surface(python_api.documented(tmp_path))
    assert {"quorumlog.client.Producer.send", "quorumlog.client.serializers.JsonSerializer"} <= set(names)


@pytest.fixture
def breaks_of_edit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[BreaksOfEdit]:
    def compare(old: str, new: str) -> list[str]:
        assert old in SAMPLE
        (tmp_path / "till.py").write_text(SAMPLE)
        importlib.invalidate_caches()
        released = json.loads(json.dumps(python_api.surface(["till"])))
        del sys.modules["till"]
        (tmp_path / "till.py").write_text(SAMPLE.replace(old, new))
        linecache.clearcache()
        return python_api.breaks(released)

    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    yield compare
    del sys.modules["till"]


@pytest.mark.parametrize(
    ("old", "new", "found"),
    [
        ('"Sold", ', "", "till: __all__ lacks Sold"),
        ("class Order", "class Bill", "till.Order: is gone"),
        ("(ValueError)", "(KeyError)", "till.Sold: is no subclass of builtins.ValueError"),
        ("SMALL = 1", "SMALL = 2", "till.Size.SMALL: value was 1, is 2"),
        ("item: str", "item: str; count: int = 1", "till.Line: tuple field 1 was absent, is count"),
        ("table: int", "seat: int", "till.Order.table: is gone"),
        ("Till(Base)", "Till", "till.Till.__enter__: is gone"),
        ("self.name =", "self._name =", "till.Till.name: is gone"),
        ("@property", "", "till.Till.total: kind was attribute, is function"),
        ("def pay", "async def pay", "till.Till.pay: kind was function, is coroutine"),
        ("self, name", "self, title", "till.Till: parameter name is gone"),
        ("cents, tip=0", "cents, tax=0, tip=0", "till.Till.pay: parameter tip is no longer at position 2"),
        ("tip=0, *", "*, tip=0", "till.Till.pay: parameter tip is no longer at position 2"),
        ("cents,", "cents, /,", "till.Till.pay: parameter cents is no longer a keyword"),
        ("tip=0", "tip=1", "till.Till.pay: the default of tip was 0, is 1"),
        ("card=False", "card", "till.Till.pay: the default of card was False, is gone"),
        ("card=False", "pin, card=False", "till.Till.pay: parameter pin is new and required"),
        (", **notes", "", "till.Till.pay: parameter **notes is gone"),
    ],
)
def test_a_break_is_found(old: str, new: str, found: str, breaks_of_edit: BreaksOfEdit) -> None:
    assert found in breaks_of_edit(old, new)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("tip=0", "tip=0, tax=0"),
        ("*, card", "card"),
        ("cents,", "cents=0,"),
        ("table: int", "table: int; seat: int = 0"),
        ("class Sold(ValueError): pass", "class Gone(ValueError): pass\nSold = Gone"),
    ],
)
def test_an_addition_or_alias_is_no_break(old: str, new: str, breaks_of_edit: BreaksOfEdit) -> None:
    assert breaks_of_edit(old, new) == []
