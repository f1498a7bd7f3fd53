"""Random runs from seeds, split so that they share the cores."""

from __future__ import annotations

import pytest

from tests.explore.simulation.keys import is_encrypted
from tests.explore.simulation.many import replay_command
from tests.explore.simulation.nemesis import MIXES
from tests.explore.simulation.run import SECONDS, run

CHUNK = 10
# These guard every change; `make simulate` runs the many seeds that a change of the core needs.
THREE_NODES = 50
FIVE_NODES = 10


def check(seed: int, nodes: int, mix: str | None = None) -> int:
    """Run one seed; return how many records were acknowledged."""
    outcome = run(seed, nodes, SECONDS, mix)
    assert outcome.violation is None, f"{outcome.violation}\nreplay: {replay_command(outcome, SECONDS, mix)}"
    return outcome.acknowledged


@pytest.mark.slow
@pytest.mark.parametrize(
    ("nodes", "first"),
    [(3, first) for first in range(0, THREE_NODES, CHUNK)]
    + [(5, first) for first in range(0, FIVE_NODES, CHUNK)],
)
@pytest.mark.sample(6)
def test_whatever_goes_wrong_nothing_that_was_promised_breaks(nodes: int, first: int) -> None:
    acknowledged = sum(check(seed, nodes) for seed in range(first, first + CHUNK))
    assert acknowledged > 0


@pytest.mark.parametrize("mix", sorted(MIXES))
@pytest.mark.sample(5)
def test_every_mix_of_faults(mix: str) -> None:
    """No mix is left out."""
    for seed in (1, 2):
        check(seed, 3, mix)


@pytest.mark.parametrize("mix", ["compact", "power"])
@pytest.mark.sample(2)
def test_keys_change_during_faults(mix: str) -> None:
    for seed in (12_000_000, 12_000_003):
        assert is_encrypted(seed)
        check(seed, 3, mix)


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


@pytest.mark.slow
def test_the_first_command_of_a_mixed_cluster_stops_no_older_node() -> None:
    """In this run a change of the key comes before any entry has decided the log's feature level."""
    check(25_001_127, 3, "compact")
