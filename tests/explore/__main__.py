"""Searches for bugs with new seeds: `make explore`, `make simulate` and `make chaos`.

Each kind ends with one line of JSON. After a failure, it prints how to repeat it, and the exit code is 1.
"""

import argparse
import importlib
import json
import logging
import math
import os
import random
import signal
import sys

from tests.explore.options import Options

# Each module has `explore(options)`, which returns a summary with the number of `failures`, and MINUTES: its
# time if it runs alone and neither minutes nor runs are given.
KINDS = {
    "simulation": "tests.explore.simulation.campaign",
    "model": "tests.explore.model.campaign",
    "client": "tests.explore.client.campaign",
    "features": "tests.explore.features.campaign",
    "fuzz": "tests.explore.fuzz.campaign",
    "promises": "tests.explore.promises.campaign",
    "workers": "tests.explore.workers.campaign",
    "chaos": "tests.explore.chaos.campaign",
    "sick-nodes": "tests.system.sick_nodes.campaign",
    "mutants": "tests.explore.mutants.campaign",
}
MINUTES_OF_ALL = 20
_COUNTING_RUNS = {"simulation", "model", "client", "features", "workers"}
_WITHOUT_CASES = {"simulation", "model", "workers"}


def names(text):
    return tuple(filter(None, text.split(",")))


def positive(kind):
    def number(text):
        if not kind(text) > 0:
            raise ValueError
        return kind(text)

    number.__name__ = f"positive {kind.__name__}"
    return number


def parse(arguments):
    parser = argparse.ArgumentParser(prog="python -m tests.explore", description=__doc__)
    add = parser.add_argument
    add("--only", type=names, default=tuple(KINDS), help=f"some of {','.join(KINDS)}")
    add("--seed", type=int, default=random.randrange(2**32), help="of the first run (default: a new one)")
    add("--minutes", type=positive(float), help="shared among the kinds; a run that has begun is finished")
    add("--runs", type=positive(int), help=f"the number of runs, for {', '.join(sorted(_COUNTING_RUNS))}")
    add("--cases", type=names, default=(), help="only these models, decoders, tests, faults or mutants")
    add("--workers", type=positive(int), default=os.cpu_count() or 1, help="processes of simulation, mutants")
    add("--nodes", type=positive(int), default=3, help="simulation: the size of the cluster")
    add("--seconds", type=positive(float), help="simulation: simulated seconds of faults in each run")
    add("--mix", help="simulation: this mix of faults (default: chosen by the seed)")
    add("--trace", action="store_true", help="simulation: run one seed, and print all that happened")
    add("--stop", action="store_true", help="simulation: stop at the first violation")
    add("--on", choices=("compose", "processes"), help="chaos (default: compose, if Docker is running)")
    add("--kills", type=positive(int), default=0, help="chaos: measure failover over this many leader kills")
    add("--partitions", type=positive(int), default=2, help="chaos: of the topic that most records go to")
    add("--by", choices=("tests", "runs"), help="mutants: judge only by tests, or only by simulated runs")
    given = vars(parser.parse_args(arguments))
    kinds = given.pop("only")
    if not kinds or not set(kinds) <= set(KINDS):
        parser.error(f"--only: choose from {', '.join(KINDS)}")
    if given["cases"] and (len(kinds) > 1 or kinds[0] in _WITHOUT_CASES):
        parser.error(f"--cases needs --only with one of {', '.join(sorted(set(KINDS) - _WITHOUT_CASES))}")
    if given["runs"] and not set(kinds) <= _COUNTING_RUNS:
        parser.error(f"--runs needs --only with some of {', '.join(sorted(_COUNTING_RUNS))}")
    return kinds, given


def main(arguments=None):
    kinds, given = parse(arguments)
    minutes = given.pop("minutes") or (math.inf if given["runs"] else None)
    if minutes is None and len(kinds) > 1:
        minutes = MINUTES_OF_ALL
    failures = 0
    for kind in kinds:
        print(f"== {kind}, seed {given['seed']}", file=sys.stderr, flush=True)
        campaign = importlib.import_module(KINDS[kind])
        summary = campaign.explore(
            Options(minutes=minutes / len(kinds) if minutes else campaign.MINUTES, **given)
        )
        logging.disable(logging.NOTSET)
        print(json.dumps({"kind": kind, "seed": given["seed"], **summary}), flush=True)
        failures += summary["failures"]
    return 1 if failures else 0


if __name__ == "__main__":
    # An ended terminal ends the run in order: containers and mounts do not go with the process.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    sys.exit(main())
