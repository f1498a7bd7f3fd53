"""The option `--tier`, as a pytest plugin. Without it, pytest runs every test that it is pointed at.

quick    `make test`: the tests without a marker of cost; in tests/cluster, only those marked `quick`
slow     what CI adds: all others, but only one case in N of a `sample(N)`, and nothing `long`
rest     what `.ci/run all` adds to both
"""

import gc
from collections import Counter

import pytest
from xdist.scheduler import LoadFileScheduling

from tests.support.seeds import seed_for

TIERS = ("quick", "slow", "rest")


def pytest_addoption(parser):
    parser.addoption("--tier", action="append", choices=TIERS, help="run this tier; may be repeated")


def pytest_ignore_collect(collection_path, config):
    """Importing the files of tests/cluster would take longer than their few quick tests."""
    if config.getoption("tier") != ["quick"] or not collection_path.match("cluster/*/test_*.py"):
        return None
    return "mark.quick" not in collection_path.read_text() or None


@pytest.hookimpl(tryfirst=True)  # -k and --deselect must not shift the samples
def pytest_collection_modifyitems(config, items):
    if wanted := config.getoption("tier"):
        tiers = dict(_tiers_of(items))
        config.hook.pytest_deselected(items=[item for item in items if tiers[item] not in wanted])
        items[:] = [item for item in items if tiers[item] in wanted]


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Importing the tests creates many objects, and hardly any garbage."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.enable()


def pytest_collection_finish():
    """Keep the collected tests out of later garbage collections, which some tests force."""
    gc.collect()
    gc.freeze()


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config, log):
    config.option.loadscopereorder = False  # a folder's shared nodes can then end when a worker leaves it
    return _ByFile(config, log) if config.getoption("dist") == "loadfile" else None


class _ByFile(LoadFileScheduling):
    """One worker runs all tests of compose, so that it builds the image once."""

    def _split_scope(self, nodeid):
        return "compose" if nodeid.startswith("tests/cluster/compose/") else super()._split_scope(nodeid)


def _tiers_of(items):
    cases = Counter()
    for item in items:
        marker = item.get_closest_marker
        if marker("long"):
            yield item, "rest"
        elif sample := marker("sample"):
            test = item.nodeid.partition("[")[0]
            cases[test] += 1
            yield item, "slow" if is_sampled(test, cases[test] - 1, *sample.args) else "rest"
        elif item.nodeid.startswith(("tests/cluster/", "tests/system/")):
            yield item, "quick" if marker("quick") else "slow"
        else:
            yield item, "slow" if marker("slow") else "quick"


def is_sampled(test, case, every):
    """Choose one of each `every` consecutive cases. A fixed stride would keep an inner parameter constant."""
    block, position = divmod(case, every)
    return seed_for(f"{test} {block}") % every == position
