"""The tests of this folder, for longer than in CI."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.explore.promises.rounds import SECONDS_VARIABLE
from tools.ci.seed import VARIABLE

MINUTES = 2


def explore(options):
    variables = {VARIABLE: str(options.seed), SECONDS_VARIABLE: str(options.minutes * 60)}
    command = [sys.executable, "-m", "pytest", "-q", Path(__file__).parent, "-k", " or ".join(options.cases)]
    code = subprocess.run(command, env=os.environ | variables, check=False).returncode
    if code == pytest.ExitCode.NO_TESTS_COLLECTED:
        raise SystemExit(f"no test's name contains {' or '.join(options.cases)}")
    return {"failures": int(code != 0)}
