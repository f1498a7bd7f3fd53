"""The cost of a request follows its result, not the cluster's history. Costs are counted, never timed."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.timeout(600)

FEW, MANY = 100, 1_000
# Growth within the slack is noise, and far less than one visit of each additional file.
SLACK = {"opens": 100, "bytes": 500_000, "calls": 2_000}
READ_EVERYTHING = {"RPC SumSegments"}


def measure(directory, files):
    command = [sys.executable, "-m", "tests.system.aged.costs", directory, str(files)]
    return json.loads(subprocess.check_output(command, cwd=Path(__file__).parents[3]))


@pytest.fixture(scope="module")
def costs(tmp_path_factory):
    # Not in parallel: both processes draw from this worker's ports, and could choose the same one.
    return [measure(tmp_path_factory.mktemp("costs"), files) for files in (FEW, MANY)]


@pytest.mark.parametrize("kind", SLACK)
def test_ten_times_the_history_costs_about_the_same(costs, kind):
    few, many = costs
    assert many["RPC SumSegments"]["opens"] >= MANY, "the counters do not see a walk over all segments"
    names = many.keys() - READ_EVERYTHING - {"start"}
    pairs = {name: (few[name][kind], many[name][kind]) for name in names}
    assert not {name: (old, new) for name, (old, new) in pairs.items() if new > 1.5 * old + SLACK[kind]}


def test_the_event_loop_never_reads_a_sealed_file(costs):
    assert not {name: cost["blocking"] for each in costs for name, cost in each.items() if cost["blocking"]}


@pytest.mark.quick
def test_the_event_loop_reads_no_sealed_file_of_a_short_history(tmp_path):
    measured = measure(tmp_path, FEW)
    assert measured["RPC SumSegments"]["opens"] >= FEW
    assert not {name: cost["blocking"] for name, cost in measured.items() if cost["blocking"]}
