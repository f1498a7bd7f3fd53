"""A sample of the generated worker programs; `make explore ONLY=workers` runs more."""

from __future__ import annotations

import itertools

import pytest

from tests.explore.workers.program import draw
from tests.explore.workers.run import stage
from tests.support.seeds import seed_for

FIRST = seed_for("workers")
SEEDS = range(FIRST, FIRST + 16)
# Shapes that have lost or repeated records, and are too rare for so few seeds; and how many of each.
SHAPES = [
    (1, lambda p: p.kind == "processor" and (p.stop, p.closing, p.size) == ("return", "with", 50)),
    (
        1,
        lambda p: (
            p.kind == "processor" and (p.stop, p.closing, p.size) == ("Ctrl-C", "except inside with", 50)
        ),
    ),
    (1, lambda p: commits_itself(p) and (p.stop, p.closing) == ("exception", "except, then close()")),
    (
        1,
        lambda p: (
            commits_itself(p) and (p.reading, p.closing, p.size) == ("getmany", "except inside with", 50)
        ),
    ),
    (4, lambda p: commits_itself(p) and p.is_async and not p.is_batched and blocks_through_a_rebalance(p)),
]


def commits_itself(p):
    return (p.kind, p.commit) == ("consumer", "after")


def blocks_through_a_rebalance(p):
    return (
        (p.handler, p.rebalance) == ("blocking", "joins")
        and p.partitions > 1
        and p.stop_at > p.rebalance_at + 10
    )


def rare_programs():
    for count, has_shape in SHAPES:
        yield from itertools.islice(filter(has_shape, map(draw, itertools.count())), count)


@pytest.mark.slow
def test_generated_workers_never_lose_repeat_or_stall(tmp_path):
    programs = dict.fromkeys([*rare_programs(), *map(draw, SEEDS)])
    with stage(tmp_path) as started:
        failures = list(started.failures(programs))
    assert not failures, "\n".join(failures)
