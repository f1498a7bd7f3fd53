"""Grouping, bounds and honest outcomes of commands."""

from __future__ import annotations

import pytest

from quorumlog.raft import proposals as module
from quorumlog.raft.base.errors import Busy, Dropped, NotLeader, OutcomeUnknown
from quorumlog.raft.base.proposal import Committed, Proposal
from quorumlog.raft.proposals import Outcome, ProposalSet


class Caller:
    """Collects outcomes."""

    def __init__(self, proposals: ProposalSet) -> None:
        self.proposals = proposals
        self.outcomes: list[Outcome] = []

    def offer(self, size: int = 10, deadline: float = 10.0, solo: bool = False) -> None:
        self.proposals.offer(Proposal(b"", (bytes(size),), solo), deadline, self.outcomes.append)


@pytest.fixture
def proposals() -> ProposalSet:
    return ProposalSet()


@pytest.fixture
def caller(proposals: ProposalSet) -> Caller:
    return Caller(proposals)


def test_what_waits_goes_out_together(proposals: ProposalSet, caller: Caller) -> None:
    for _ in range(5):
        caller.offer()
    group = proposals.next_group()
    assert len(group) == 5
    assert proposals.next_group() == []


def test_small_commands_wait_for_the_round_before_large_ones_do_not(
    proposals: ProposalSet, caller: Caller
) -> None:
    caller.offer()
    proposals.proposed(1, 1, proposals.next_group(), 0)
    caller.offer()
    assert proposals.next_group() == []
    caller.offer(module.PIPELINE_BYTES)
    assert len(proposals.next_group()) == 2


def test_a_solo_command_has_an_entry_of_its_own(proposals: ProposalSet, caller: Caller) -> None:
    caller.offer()
    caller.offer(solo=True)
    caller.offer()
    sizes = []
    for index in (1, 2, 3):
        group = proposals.next_group()
        sizes.append(len(group))
        proposals.proposed(index, 1, group, 0)
        proposals.committed(index, 1, ["ok"] * len(group), 0)
    assert sizes == [1, 1, 1]


def test_each_command_gets_its_own_result(proposals: ProposalSet, caller: Caller) -> None:
    caller.offer()
    caller.offer()
    proposals.proposed(7, 3, proposals.next_group(), 0)
    proposals.committed(7, 3, ["first", "second"], 0)
    assert caller.outcomes == [Committed(7, 3, "first", 0), Committed(7, 3, "second", 0)]
    assert proposals.in_flight_count == 0


def test_an_entry_that_was_replaced_was_surely_not_applied(proposals: ProposalSet, caller: Caller) -> None:
    caller.offer()
    proposals.proposed(7, 1, proposals.next_group(), 0)
    proposals.dropped(7, 1)
    assert [type(outcome) for outcome in caller.outcomes] == [Dropped]


def test_a_command_that_was_never_proposed_times_out_as_not_applied(
    proposals: ProposalSet, caller: Caller
) -> None:
    caller.offer(deadline=1.0)
    proposals.tick(0.9)
    assert caller.outcomes == []
    proposals.tick(1.0)
    assert [type(outcome) for outcome in caller.outcomes] == [Busy]
    assert proposals.next_group() == []


def test_a_command_that_was_proposed_times_out_as_unknown_and_only_once(
    proposals: ProposalSet, caller: Caller
) -> None:
    """Hazard 15: the engine may never call back."""
    caller.offer(deadline=1.0)
    proposals.proposed(1, 1, proposals.next_group(), 0)
    proposals.tick(1.0)
    assert [type(outcome) for outcome in caller.outcomes] == [OutcomeUnknown]
    proposals.committed(1, 1, ["late"], 0)
    assert len(caller.outcomes) == 1


def test_lost_leadership_shortens_the_wait_of_open_proposals(proposals: ProposalSet, caller: Caller) -> None:
    caller.offer(deadline=100.0)
    proposals.proposed(1, 1, proposals.next_group(), 0)
    caller.offer(deadline=100.0)
    proposals.refuse_queued(NotLeader("n2", None, 4))
    proposals.hasten(2.0)
    proposals.tick(2.0)
    assert [type(outcome) for outcome in caller.outcomes] == [NotLeader, OutcomeUnknown]


def test_the_queue_is_bounded_in_bytes_and_count(
    proposals: ProposalSet, caller: Caller, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(proposals, "_queue_bytes_max", 25)
    monkeypatch.setattr(module, "QUEUE_COUNT_MAX", 3)
    caller.offer(20)
    with pytest.raises(Busy):
        caller.offer(6)
    caller.offer(0)
    caller.offer(0)
    with pytest.raises(Busy):
        caller.offer(0)


def test_what_is_in_flight_is_bounded(
    proposals: ProposalSet, caller: Caller, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(proposals, "_in_flight_bytes_max", 100)
    caller.offer(100)
    proposals.proposed(1, 1, proposals.next_group(), 0)
    caller.offer(module.GROUP_BYTES_MAX)
    assert proposals.next_group() == []
    proposals.committed(1, 1, ["ok"], 0)
    assert len(proposals.next_group()) == 1


def test_an_entry_is_bounded_in_commands(
    proposals: ProposalSet, caller: Caller, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "GROUP_COUNT_MAX", 2)
    for _ in range(3):
        caller.offer()
    assert len(proposals.next_group()) == 2


def test_an_entry_is_bounded_in_operations(proposals: ProposalSet) -> None:
    for _ in range(3):
        proposals.offer(Proposal(b"x", operation_count=module.GROUP_COUNT_MAX // 2), 1.0, lambda _: None)
    assert len(proposals.next_group()) == 2


def test_an_index_that_comes_again_in_another_term_is_another_entry(
    proposals: ProposalSet, caller: Caller
) -> None:
    caller.offer()
    proposals.proposed(7, 1, proposals.next_group(), 0)
    caller.offer(module.PIPELINE_BYTES)
    proposals.proposed(7, 2, proposals.next_group(), 0)
    proposals.dropped(7, 1)
    proposals.committed(7, 2, ["ok"], 0)
    assert [type(outcome) for outcome in caller.outcomes] == [Dropped, Committed]


def test_what_a_new_leadership_finds_gone_from_its_log_is_unknown(
    proposals: ProposalSet, caller: Caller
) -> None:
    for index in (5, 6, 7):
        caller.offer(module.PIPELINE_BYTES)
        proposals.proposed(index, 1, proposals.next_group(), 0)
    proposals.forget_beyond(5)
    assert [type(outcome) for outcome in caller.outcomes] == [OutcomeUnknown, OutcomeUnknown]
    assert proposals.in_flight_count == 1


def test_a_resolved_command_holds_no_bytes_until_its_deadline(proposals: ProposalSet, caller: Caller) -> None:
    pending = proposals.offer(Proposal(b"", (bytes(1000),)), 60.0, caller.outcomes.append)
    proposals.proposed(1, 1, proposals.next_group(), 0)
    proposals.committed(1, 1, ["ok"], 0)
    assert pending.proposal.size == 0


def test_an_ack_names_the_weaker_policy_of_its_way(proposals: ProposalSet, caller: Caller) -> None:
    for index, (before, after) in enumerate([(0, 2), (2, 0), (0, 0)]):
        caller.offer()
        proposals.proposed(index, 1, proposals.next_group(), before)
        proposals.committed(index, 1, ["ok"], after)
    assert [getattr(outcome, "sync_policy", None) for outcome in caller.outcomes] == [2, 2, 0]


def test_the_commands_of_one_proposal_share_an_entry_and_count_towards_its_limit(proposals, caller):
    for deadline in 1.0, *[10.0] * 4:
        proposals.offer(Proposal(b"", command_count=1000), deadline, caller.outcomes.append)
    proposals.proposed(1, 1, proposals.next_group(), 0)
    proposals.tick(2.0)
    proposals.committed(1, 1, range(4000), 0)
    assert [each.result for each in caller.outcomes[1:]] == [1000, 2000, 3000]
    assert len(proposals.next_group()) == 1


def test_a_proposal_can_ask_for_the_result_of_each_of_its_commands(proposals, caller):
    for count, reports_each in (2, False), (3, True), (1, True), (1, False):
        proposals.offer(
            Proposal(b"", command_count=count, reports_each=reports_each), 1.0, caller.outcomes.append
        )
    proposals.proposed(1, 1, proposals.next_group(), 0)
    proposals.committed(1, 1, list(range(7)), 0)
    assert [each.result for each in caller.outcomes] == [0, [2, 3, 4], [5], 6]
