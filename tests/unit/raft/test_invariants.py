"""Each class that lists its invariants notices a planted bug that breaks one, in the call that does it."""

from __future__ import annotations

import pytest

from quorumlog.raft.base.proposal import Proposal
from quorumlog.raft.leader import Leader
from quorumlog.raft.progress import Progress
from quorumlog.raft.proposals import ProposalSet
from tests.explore.simulation.history import Violation
from tests.explore.simulation.script import Cluster


def test_progress_that_forgets_messages_in_flight(monkeypatch: pytest.MonkeyPatch) -> None:
    def become_probe(self: Progress, next_index: int) -> None:
        self.next = next_index

    progress = Progress(last_index=0)
    progress.matched(0)
    progress.sent(5, 100)
    monkeypatch.setattr(Progress, "_become_probe", become_probe)
    with pytest.raises(AssertionError, match="entry 5 must be below nextIndex 1"):
        progress.reset(1, last_index=5)


def test_proposals_whose_bytes_are_never_given_back(monkeypatch: pytest.MonkeyPatch) -> None:
    proposals = ProposalSet()
    proposals.offer(Proposal(b"x"), 1.0, lambda outcome: None)
    group = proposals.next_group()
    proposals.proposed(1, 1, group, 0)
    monkeypatch.setattr(ProposalSet, "_take_in_flight", lambda self, *key: (self._in_flight.pop(key)[0], 0))
    with pytest.raises(AssertionError, match="in-flight byte count must match"):
        proposals.dropped(1, 1)


def test_a_leader_that_counts_entries_that_no_node_has(monkeypatch: pytest.MonkeyPatch) -> None:
    def count(self: Leader, progress: Progress) -> None:
        progress.counted = self._raft_log.last_index + 1

    cluster = Cluster(3)
    cluster.start()
    cluster.await_leader()
    monkeypatch.setattr(Leader, "_count", count)
    with pytest.raises(Violation, match="must not exceed the leader's last index"):
        cluster.run(1.0)
