"""The worker programs of consecutive seeds."""

import logging
import tempfile
from pathlib import Path

from tests.explore.workers.program import draw
from tests.explore.workers.run import stage

MINUTES = 10
_BATCH = 50


def explore(options):
    if options.runs != 1:  # handlers fail on purpose, and the client logs it
        logging.disable(logging.ERROR)
    programs = failures = 0
    with tempfile.TemporaryDirectory(prefix="workers-") as directory, stage(Path(directory)) as started:
        for seeds in options.batches(_BATCH):
            programs += len(seeds)
            for failure in started.failures(map(draw, seeds)):
                failures += 1
                print(failure, flush=True)
    return {"programs": programs, "failures": failures}
