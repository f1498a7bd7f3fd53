"""The one runner of all explorations."""

import json
import subprocess
import sys

import pytest

from tests.explore.__main__ import main
from tests.explore.options import Options
from tools.ci.seed import TOP


def test_batches_end_with_the_runs_or_the_time():
    assert list(Options(10, runs=5).batches(2)) == [range(10, 12), range(12, 14), range(14, 15)]
    assert list(Options(10, minutes=1, began_s=-1e9).batches(2)) == [range(10, 12)]


@pytest.mark.parametrize(
    "line",
    [
        "--only nothing",
        "--minutes 0",
        "--cases wire",
        "--only model --cases wire",
        "--only fuzz --runs 1",
        "--only fuzz --cases nothing",
        "--only simulation --mix nothing",
        "--only mutants --cases nothing",
        "--only sick-nodes --cases nothing",
    ],
)
def test_an_option_that_would_be_ignored_is_refused(line):
    with pytest.raises(SystemExit) as ended:
        main(line.split())
    assert ended.value.code


@pytest.mark.parametrize(
    ("line", "count"),
    [
        ("simulation --runs 1 --seconds 2", "seeds"),
        ("model --runs 2", "passed"),
        ("workers --runs 2", "programs"),
        ("fuzz --minutes 0.01", "executions"),
    ],
)
@pytest.mark.long
def test_a_kind_ends_with_its_summary(line, count):
    command = [sys.executable, "-m", "tests.explore", "--seed=1", "--workers=1", "--only", *line.split()]
    summary = json.loads(subprocess.check_output(command, cwd=TOP).splitlines()[-1])
    assert (summary["kind"], summary["seed"], summary["failures"]) == (line.split()[0], 1, 0)
    assert summary[count]
