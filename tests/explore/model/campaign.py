"""`make model RUNS=2000 [SEED=N]`: random runs of the model. The last line is JSON."""

from __future__ import annotations

import argparse
import json
import logging
import random
import sys
import time
import traceback

from quorumlog.proto.invariants import enforce
from tests.explore.model.runs import Runs


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=2000)
    parser.add_argument("--seed", type=int, default=random.randrange(2**32))
    parser.add_argument("--no-shrink", action="store_true", help="print a failing run as it was found")
    options = parser.parse_args()
    print(f"make model RUNS={options.runs} SEED={options.seed}", flush=True)
    logging.getLogger().addHandler(logging.NullHandler())
    enforce()
    runs = Runs()
    try:
        runs.run(options.runs, options.seed, shrinks=not options.no_shrink)
    except Exception:  # noqa: BLE001 - hypothesis has added the steps to it
        traceback.print_exc(file=sys.stdout)
        has_failed = True
    else:
        has_failed = False
    cpu_s = round(time.process_time())
    counts = {"passed": runs.passed, "uploaded": runs.uploaded}
    print(json.dumps({"seed": options.seed, **counts, "failed": has_failed, "cpu_s": cpu_s}))
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
