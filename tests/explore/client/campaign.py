"""Runs the client's models on consecutive seeds. They take turns, and each gets the same time."""

import logging
import time
import traceback
from collections import Counter
from importlib import import_module

from quorumlog.proto.invariants import enforce

MINUTES = 10
# The modules of this package that have a MODEL.
NAMES = (
    "producer",
    "producer_core",
    "blocking_producer",
    "consumer",
    "blocking_consumer",
    "group",
    "processor",
    "keys",
    "table",
    "blocking_table",
)


def explore(options):
    return explore_models(__package__, NAMES, options)


def explore_models(package, names, options):
    models = [import_module(f"{package}.{name}").MODEL for name in options.chosen(names)]
    if options.runs != 1:  # the models cause errors, and the client logs them
        logging.disable(logging.ERROR)
    enforce()
    runs, spent_s, failures = Counter(), Counter(), 0
    reached = {model.name: Counter() for model in models}
    while due := [each for each in models if _is_due(runs[each.name], options)]:
        model, began_s = min(due, key=lambda each: spent_s[each.name]), time.monotonic()
        try:
            model.run(options.seed + runs[model.name], reached[model.name])
        except Exception:  # noqa: BLE001 - the search continues with the next seed
            failures += 1
            traceback.print_exc()
        runs[model.name] += 1
        spent_s[model.name] += time.monotonic() - began_s
    paths = {model.name: {name: reached[model.name][name] for name in model.paths} for model in models}
    return {"runs": dict(runs), "paths": paths, "failures": failures}


def _is_due(runs, options):
    return runs != options.runs and (not runs or not options.is_time_up)
