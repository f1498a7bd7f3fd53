"""Consecutive seeds on all cores, or one seed with its trace."""

import logging

from tests.explore.simulation.many import Tally, simulate
from tests.explore.simulation.nemesis import MIXES
from tests.explore.simulation.run import SECONDS, run

MINUTES = 10
_RUNS_MAX = 1_000_000  # the time ends it long before


def explore(options):
    if options.mix not in (None, *MIXES):
        raise SystemExit(f"unknown mix {options.mix}; choose from {', '.join(sorted(MIXES))}")
    world = options.nodes, options.seconds or SECONDS, options.mix
    if options.trace:
        outcome = run(options.seed, *world, traced=True)
        print(*outcome.lines, sep="\n")
        print(f"seed {options.seed}, mix {outcome.mix}: {outcome.violation or 'nothing is wrong'}")
        tally = Tally()
        tally.add(outcome)
    else:
        logging.disable(logging.CRITICAL)
        seeds = range(options.seed, options.seed + (options.runs or _RUNS_MAX))
        tally = simulate(
            seeds,
            *world,
            options.workers,
            lambda so_far: options.is_time_up or (options.stop and so_far.violations),
        )
    return {**tally.summary(), "failures": tally.violations}
