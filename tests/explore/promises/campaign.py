"""The tests of this folder, for longer than in CI."""

import os
import subprocess
import sys
from pathlib import Path

from tests.explore.promises.rounds import SECONDS_VARIABLE
from tools.ci.seed import VARIABLE

MINUTES = 2


def explore(options):
    variables = {VARIABLE: str(options.seed), SECONDS_VARIABLE: str(options.minutes * 60)}
    command = [sys.executable, "-m", "pytest", "-q", Path(__file__).parent, "-k", " or ".join(options.cases)]
    return {"failures": int(subprocess.run(command, env=os.environ | variables, check=False).returncode != 0)}
