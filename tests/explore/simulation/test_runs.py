"""Random runs, with seeds that follow from the test run's. ../kept_seeds.txt has those that found a bug."""

from __future__ import annotations

import itertools

import pytest

from tests.explore.simulation.keys import is_encrypted
from tests.explore.simulation.many import replay_command
from tests.explore.simulation.nemesis import MIXES
from tests.explore.simulation.run import SECONDS, run
from tests.support.seeds import seed_for

# The range of a seed decides whether its run has encryption, bit rot or Kafka clients. All occur below this.
SEEDS = 50_000_000


def check(seed: int, nodes: int, mix: str | None = None) -> None:
    outcome = run(seed, nodes, SECONDS, mix)
    assert outcome.violation is None, f"{outcome.violation}\nreplay: {replay_command(outcome, SECONDS, mix)}"
    assert outcome.faults or outcome.acknowledged


@pytest.mark.parametrize("mix", sorted(MIXES))
@pytest.mark.sample(8, reason="its cases are more seeds of one search")
def test_three_nodes_under_each_mix_of_faults(mix: str) -> None:
    check(seed_for(f"three nodes {mix}") % SEEDS, 3, mix)


@pytest.mark.parametrize("mix", sorted(MIXES))
@pytest.mark.sample(31, reason="its cases are more seeds of one search")
def test_five_nodes_under_each_mix_of_faults(mix: str) -> None:
    check(seed_for(f"five nodes {mix}") % SEEDS, 5, mix)


@pytest.mark.parametrize("number", range(20))
@pytest.mark.sample(20, reason="its cases are more seeds of one search")
def test_the_mix_that_the_seed_chooses(number: int) -> None:
    check(seed_for(f"any mix {number}") % SEEDS, 3)


@pytest.mark.parametrize("mix", ["compact", "power"])
@pytest.mark.slow
def test_keys_change_during_faults(mix: str) -> None:
    check(next(filter(is_encrypted, itertools.count(seed_for(f"keys {mix}")))), 3, mix)


@pytest.mark.slow
def test_bits_flip_in_archive_files_during_faults() -> None:
    """In these runs a bit flips in a file that the leader has mapped, and decides by."""
    outcomes = [run(seed, 3, SECONDS, "compact") for seed in (30_002_315, 30_002_650)]
    assert [each.violation for each in outcomes] == [None, None]
    assert any(each.faults["bit-rot"] for each in outcomes)


@pytest.mark.slow
def test_bits_flip_in_indexes_and_segments_during_faults() -> None:
    outcomes = [run(seed, 3, SECONDS, "corruption") for seed in (3, 4, 5)]
    assert [each.violation for each in outcomes] == [None] * 3
    assert all(each.faults["bit-rot"] for each in outcomes)
