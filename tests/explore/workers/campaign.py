"""`make workers [PROGRAMS=2000] [FROM=0]`: run the programs of many seeds; the last line is JSON."""

from __future__ import annotations

import argparse
import json
import logging
import sys
import tempfile
import time
from pathlib import Path

from tests.explore.workers.program import draw
from tests.explore.workers.run import stage


def main() -> int:
    """Return the exit code."""
    parser = argparse.ArgumentParser(prog="workers", description=__doc__)
    parser.add_argument("--programs", type=int, default=2_000)
    parser.add_argument("--from", type=int, default=0, dest="first")
    given = parser.parse_args()
    if given.programs > 1:  # handlers fail on purpose, and the client logs it
        logging.disable(logging.ERROR)
    began_s, failures = time.monotonic(), 0
    with tempfile.TemporaryDirectory(prefix="workers-") as directory, stage(Path(directory)) as started:
        for failure in started.failures(map(draw, range(given.first, given.first + given.programs))):
            failures += 1
            print(failure, flush=True)
    seconds = round(time.monotonic() - began_s)
    print(json.dumps({"programs": given.programs, "failures": failures, "seconds": seconds}))
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
