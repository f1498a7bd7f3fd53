"""Random runs of the model."""

import gc
import logging
import traceback

from quorumlog.proto.invariants import enforce
from tests.explore.model.runs import Runs
from tests.support.sync_check import check_syncs

MINUTES = 10
_BATCH = 100  # Hypothesis begins with simple runs, so a batch should not be short


def explore(options):
    logging.disable(logging.CRITICAL)
    enforce()
    check_syncs()
    gc.freeze()  # a run makes many short-lived cycles
    gc.set_threshold(50_000)
    runs, failures = Runs(), 0
    for seeds in options.batches(_BATCH):
        try:
            runs.run(len(seeds), seeds.start)
        except Exception:  # noqa: BLE001 - hypothesis has added the steps to it
            traceback.print_exc()
            print(f"again: make explore ONLY=model SEED={seeds.start} RUNS={len(seeds)}")
            failures = 1
            break
    return {"passed": runs.passed, "uploaded": runs.uploaded, "failures": failures}
