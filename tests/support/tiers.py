"""The test tiers, as a pytest plugin. Without `--tier`, pytest runs both.

    quick         `make test`: needs only Python, make and git, and takes at most five minutes
    integration   `make test-integration`: the rest of what CI runs

Neither tier has the tests marked `slow`, except for every Nth case of those marked `slow(sample=N)`.
Tests marked `opt_in` have make targets of their own, and are deselected without `--opt-in`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

import pytest

_CLUSTER_FOLDERS = {"abuse", "cluster"}
# The tests in these folders, or with these fixtures, need programs that a contributor may not have.
_INTEGRATION_FOLDERS = {"deploy", "operate"}
_INTEGRATION_FIXTURES = {"browser", "seaweed", "docker_engine", "postgres"}


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--tier", choices=("quick", "integration"), help="run the tests of one tier")
    parser.addoption("--clusters", choices=("only", "none"), help="select by the marker `cluster`, beside -m")
    parser.addoption("--opt-in", action="store_true", help="also run the tests marked `opt_in`")


@pytest.hookimpl(tryfirst=True)  # -m must see the markers, and -k must not shift the samples
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Select the tier, and run units first: a broken unit explains a broken cluster, never the reverse."""
    for item in items:
        if item.path.parent.name in _CLUSTER_FOLDERS:
            item.add_marker(pytest.mark.cluster)
        if _has(item, "cluster"):  # one worker builds the image, or starts a file's shared cluster
            item.add_marker(pytest.mark.xdist_group("docker" if _has(item, "docker") else item.path.stem))
    items.sort(key=lambda item: (_has(item, "cluster"), not _has(item, "docker"), _tier_of(item) != "quick"))
    left_out: set[pytest.Item] = set()
    if not config.getoption("opt_in"):
        left_out.update(item for item in items if _has(item, "opt_in"))
    if tier := config.getoption("tier"):
        left_out.update(_beyond_samples(items))
        left_out.update(item for item in items if _tier_of(item) != tier)
    if clusters := config.getoption("clusters"):
        left_out.update(item for item in items if _has(item, "cluster") != (clusters == "only"))
    config.hook.pytest_deselected(items=list(left_out))
    items[:] = [item for item in items if item not in left_out]


def _tier_of(item: pytest.Item) -> str:
    is_integration = (
        _has(item, "integration")
        or (_has(item, "cluster") and not _has(item, "quick"))
        or item.path.parent.name in _INTEGRATION_FOLDERS
        or not _INTEGRATION_FIXTURES.isdisjoint(getattr(item, "fixturenames", ()))
    )
    return "integration" if is_integration else "quick"


def _beyond_samples(items: list[pytest.Item]) -> Iterator[pytest.Item]:
    cases = Counter[str]()
    for item in items:
        if (slow := item.get_closest_marker("slow")) is not None:
            test, sample = item.nodeid.partition("[")[0], slow.kwargs.get("sample")
            if sample is None or cases[test] % sample:
                yield item
            cases[test] += 1


def _has(item: pytest.Item, marker: str) -> bool:
    return item.get_closest_marker(marker) is not None
