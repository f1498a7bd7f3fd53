"""A type that a public signature of a release takes or returns is still at its released path."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.compat.previous import COMMITS
from tests.compat.previous.build import CHECKOUT, released_build
from tests.compat.release.accepted import REMOVED_TYPES
from tests.compat.release.surfaces import python_api, signature_types
from tests.support.releases import first_and_last

STORAGE = [f"quorumlog.storage.{name.lower()}.{name}" for name in ("Store", "Index", "Segment", "Log")]
# Earlier releases had other names for some of their methods (docs/reference/compatibility.md).
SAME_STORAGE_METHODS = COMMITS[COMMITS.index("9b4750e") :]

SAMPLE = {
    "__init__": "from shop.till import Till",
    "till": """
from __future__ import annotations
from typing import TYPE_CHECKING
from shop import parts
from shop.parts import Base, Drawer, Hidden, Printer, Receipt, Screen
if TYPE_CHECKING:
    from shop.parts import Payment
class Till(Base):
    screen: Screen
    _hidden: Hidden
    def __init__(self, owner: parts.Owner):
        self.drawer = Drawer()
        self.printer: Printer | None = None
        self._other = Hidden()
    def pay(self, *payments: Payment) -> list["Receipt"]: ...
    def _count(self) -> Hidden: ...
""",
    "parts": """
class Card: ...
class Drawer: ...
class Hidden: ...
class Line: ...
class Owner: ...
class Printer: ...
class Screen: ...
class Total: ...
class Base:
    def total(self) -> Total: ...
class Receipt:
    @property
    def lines(self) -> dict["Receipt", Line]: ...
Payment = Card | int
""",
}


@pytest.mark.slow
@pytest.mark.parametrize("commit", first_and_last(COMMITS))
def test_the_types_in_the_signatures_of_a_release_keep_their_paths(commit: str) -> None:
    release = released_build(commit)
    names = json.loads(release.python(python_api.__file__, str(release.source)))["names"]
    types = json.loads(release.python(signature_types.__file__, *STORAGE, *names))
    offered = {name.rpartition(".")[2] for name in names}  # by the manual; test_python_api.py checks those
    found = {path.partition(":")[2] for path in types}
    assert {"Frame", "Connection"} <= found
    assert {"File", "SegmentHeader"} <= found | offered
    gone = signature_types.missing(types)
    assert {path: types[path] for path in gone if path not in REMOVED_TYPES} == {}


def test_every_accepted_type_is_still_missing() -> None:
    assert signature_types.missing(REMOVED_TYPES) == list(REMOVED_TYPES)


@pytest.mark.slow
@pytest.mark.parametrize("commit", SAME_STORAGE_METHODS)
def test_the_storage_classes_of_a_release_accept_the_same_calls(commit: str) -> None:
    surface = f"runpy.run_path({python_api.__file__!r})['surface']({STORAGE})"
    names = json.loads(
        released_build(commit).python("-c", f"import json, runpy; print(json.dumps({surface}))")
    )
    assert "quorumlog.storage.log.Log.append" in names
    assert python_api.breaks(names) == []


@pytest.mark.slow
def test_every_alias_imports_without_a_warning() -> None:
    files = CHECKOUT.source.glob("quorumlog/*/deprecated/[a-z]*.py")
    modules = [f"quorumlog.{file.parent.parent.name}.{file.stem}" for file in files]
    assert {"quorumlog.storage.frame", "quorumlog.client.describe"} <= set(modules)
    CHECKOUT.python("-W", "error", "-c", f"import {', '.join(modules)}")


@pytest.fixture
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    (tmp_path / "shop").mkdir()
    for name, source in SAMPLE.items():
        (tmp_path / "shop" / f"{name}.py").write_text(source)
    monkeypatch.syspath_prepend(tmp_path)
    yield
    for name in ("shop", "shop.till", "shop.parts"):
        del sys.modules[name]


@pytest.mark.usefixtures("shop")
def test_the_walk_finds_the_types_of_public_members_and_misses_a_removed_one() -> None:
    types = signature_types.surface(["shop.Till"])
    public = ("Card", "Drawer", "Line", "Owner", "Payment", "Printer", "Receipt", "Screen", "Total")
    assert sorted(types) == [f"shop.parts:{name}" for name in public]
    assert types["shop.parts:Line"] == "shop.parts:Receipt"
    assert signature_types.missing(types) == []
    delattr(sys.modules["shop.parts"], "Line")
    assert signature_types.missing(types) == ["shop.parts:Line"]
