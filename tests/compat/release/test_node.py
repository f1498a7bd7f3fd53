"""Every configuration key and HTTP route of the last release still exists. Defaults are unchanged."""

from __future__ import annotations

import json
import re
import tempfile
from collections.abc import Callable
from functools import cache
from pathlib import Path

import pytest

from quorumlog.node.config import settings
from tests.compat.previous.build import CHECKOUT, Build, patched_build, released_build
from tests.compat.release.surfaces import routes
from tests.support.releases import flags

pytestmark = pytest.mark.slow

Extract = Callable[[Build, Path], set[str]]

REPLICATED = """
import quorumlog, sys
with quorumlog.open(sys.argv[1]) as log:
    print(*(each.key for each in getattr(log, "settings", list)() if each.replicated))
"""


def settings_of(build: Build, directory: Path) -> set[str]:
    """Return each key of a node, each key with its default, and the keys of `cluster config set`."""
    shown = build.python("-m", "quorumlog.node", "--print-config", *flags(directory))
    keys = re.findall(r"^(?:# )?([\w.]+) (?:=|is not set)", shown, re.MULTILINE)
    defaults = re.findall(r"^(.*)  # default$", shown, re.MULTILINE)
    replicated = build.python("-c", REPLICATED, str(directory)).split()
    assert {"tls.key", 'cluster = "quorumlog"'} <= {*keys, *defaults}, shown
    return {*keys, *defaults, *(f"{key} is replicated" for key in replicated)}


def routes_of(build: Build, directory: Path) -> set[str]:
    found = set(json.loads(build.python(routes.__file__, *flags(directory))))
    assert "GET /metrics" in found
    return found


@cache
def of_checkout(extract):
    with tempfile.TemporaryDirectory() as directory:
        return extract(CHECKOUT, Path(directory, "new"))


@pytest.mark.parametrize("extract", [settings_of, routes_of])
def test_nothing_of_the_last_release_is_missing(extract: Extract, tmp_path: Path) -> None:
    missing = extract(released_build(), tmp_path / "old") - of_checkout(extract)
    assert missing == set()


@pytest.mark.parametrize(
    ("extract", "patch", "missing"),
    [
        (
            settings_of,
            f"from {settings.__name__} import SETTINGS\n"
            "object.__setattr__(SETTINGS['raft.heartbeat'], 'default', '50ms')",
            {'raft.heartbeat = "100ms"'},
        ),
        (
            routes_of,
            "from starlette.routing import Route\nmake = Route.__init__\n"
            "Route.__init__ = lambda self, path, *a, **k: make(self, path.replace('livez', 'live'), *a, **k)",
            {"GET /livez", "HEAD /livez"},
        ),
    ],
    ids=["default", "route"],
)
def test_a_break_is_found(extract: Extract, patch: str, missing: set[str], tmp_path: Path) -> None:
    broken = patched_build(tmp_path, patch)
    assert of_checkout(extract) - extract(broken, tmp_path / "new") == missing
