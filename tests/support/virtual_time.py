"""Runs an async test, with its embedded logs, on a virtual clock."""

from contextlib import closing
from functools import wraps

from tests.explore.model.world import World


def in_virtual_time(test, **options):
    """Decorate a test. `options` are those of World."""

    @wraps(test)
    def run(**arguments):
        with closing(World(**options)) as world:
            world.run(test(**arguments))

    return run
