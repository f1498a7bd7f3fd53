"""The one seed of a test run. As a pytest plugin, it seeds Hypothesis and prints how to repeat each failure.

The seed is fixed, so every commit runs the same cases. A search sets another in QUORUMLOG_TEST_SEED.
"""

import hashlib
import shlex

import pytest
from hypothesis.internal.conjecture import providers

from tools.ci.seed import VARIABLE, current_seed

SEED = current_seed()


def seed_for(name):
    """Return a seed below 2**32 for one purpose, independent of those for other names."""
    return int.from_bytes(hashlib.sha256(f"{SEED} {name}".encode()).digest()[:4])


@pytest.hookimpl(tryfirst=True)  # before Hypothesis reads its option
def pytest_configure(config):
    # Hypothesis also draws the literals of all imported modules, so an edit would change its examples.
    providers._get_local_constants = providers.Constants
    if config.getoption("hypothesis_seed", "") is None:
        config.option.hypothesis_seed = str(SEED)


def pytest_report_header():
    return f"seed: {SEED}"


def pytest_terminal_summary(terminalreporter):
    reports = [*terminalreporter.stats.get("failed", ()), *terminalreporter.stats.get("error", ())]
    if reports:
        terminalreporter.section("to repeat a failure")
    for test in dict.fromkeys(report.nodeid for report in reports):
        terminalreporter.line(f"{VARIABLE}={SEED} .venv/bin/pytest {shlex.quote(test)}")
