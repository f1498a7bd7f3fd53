"""The times at which an entry of a leader reaches each stage."""

from __future__ import annotations

import pytest

from quorumlog.raft.base.proposal import Committed
from quorumlog.raft.base.stages import EntryTimes, Stage, Stages
from tests.explore.simulation.script import Cluster
from tests.support.raft.leadership import up
from tests.support.raft.membership import settled


class Clock:
    """Each look takes a second."""

    now = 0.0

    def __call__(self) -> float:
        self.now += 1
        return self.now


def seen(times: EntryTimes) -> tuple[float, dict[str, float], float, float]:
    return times.appended_s, times.held_s, times.committed_s, times.applied_s


def test_each_entry_has_its_times() -> None:
    stages = Stages(Clock(), "n1")
    stages.appended(7, 0.1, 0.2)
    stages.appended(8, 0.1, 0.3)
    stages.held("n1", 7, 0.4)
    stages.held("n2", 8, 0.5)
    stages.committed(7)
    assert seen(stages.applied(7)) == (0.2, {"n1": 0.4, "n2": 0.5}, 1, 2)
    stages.held("n1", 8, 2.5)
    stages.held("n2", 8, 2.6)  # again: the first time counts
    stages.committed(8)
    assert seen(stages.applied(8)) == (0.3, {"n2": 0.5, "n1": 2.5}, 3, 4)


def test_entries_without_times_have_none() -> None:
    stages = Stages(Clock(), "n1")
    stages.held("n1", 5, 0.5)  # of an earlier leader
    stages.committed(5)
    assert seen(stages.applied(5)) == (0, {}, 0, 1)


def test_a_new_leadership_starts_over() -> None:
    stages = Stages(Clock(), "n1")
    stages.appended(7, 0.1, 0.2)
    stages.held("n2", 7, 0.3)
    stages.reset()  # the entry was lost, and another one has its place
    stages.appended(7, 0.4, 0.5)
    stages.held("n2", 7, 0.6)
    assert seen(stages.applied(7)) == (0.5, {"n2": 0.6}, 0, 1)


@pytest.mark.parametrize(
    ("held", "sync_s", "replicate_s"),
    [({"n1": 3.0, "n2": 2.5}, 1.0, 1.5), ({"n2": 4.5}, 0.0, 2.5), ({"n1": 9.0}, 2.5, 0.0)],
)
def test_the_stages_add_up_to_the_whole(held: dict[str, float], sync_s: float, replicate_s: float) -> None:
    """A weaker policy may wait for no sync of the leader."""
    stages = Stages(Clock(), "n1")
    stages.count(EntryTimes(2.0, held, 4.5, 5.0, queued_s=1.5), 2.0)
    assert {stage.value: histogram.sum_s for stage, histogram in stages.histograms.items()} == {
        "queue": 0.5,
        "sync": sync_s,
        "replicate": replicate_s,
        "apply": 0.5,
    }


def test_an_entry_without_times_is_not_measured() -> None:
    stages = Stages(Clock(), "n1")
    stages.count(EntryTimes(), 0.0)
    assert not any(sum(histogram.counts) for histogram in stages.histograms.values())


def test_a_slow_disk_of_the_leader_is_seen_in_its_stage_alone() -> None:
    cluster = Cluster(3, seed=1)
    cluster.start()
    leader = settled(cluster)
    cluster.run(1.0)
    stages = up(leader).context.stages
    before = {stage: histogram.sum_s for stage, histogram in stages.histograms.items()}
    leader.disk_delay = (0.2, 0.2)
    outcomes = cluster.propose(leader)
    cluster.run(1.0)
    assert isinstance(outcomes[0], Committed)
    took = {stage: histogram.sum_s - before[stage] for stage, histogram in stages.histograms.items()}
    assert took[Stage.SYNC] >= 0.2
    assert took[Stage.REPLICATE] < 0.1, "the others had written it meanwhile"


def test_an_entry_whose_commit_was_not_seen_is_in_no_stage():
    stages = Stages(Clock(), "n1")
    stages.count(EntryTimes(appended_s=2.0, applied_s=5.0), 2.0)
    assert not any(sum(histogram.counts) for histogram in stages.histograms.values())
