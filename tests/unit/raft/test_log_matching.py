"""The consistency check of AppendEntries, and the commit index that a follower adopts."""

from __future__ import annotations

from collections.abc import Sequence

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quorumlog.raft.log import Accepted, RaftLog, Rejected
from quorumlog.storage import format as layout
from quorumlog.storage.format.frame import Frame


class TermsOnly(RaftLog):
    """A log that knows only its terms; `first` is the index of the first kept entry."""

    def __init__(self, terms: Sequence[int], first: int = 1, stub_term: int = 0) -> None:
        self.first = first
        self.stub_term = stub_term
        self.terms = list(terms)
        self.last_index = first + len(terms) - 1
        self.last_term = self.term_at(self.last_index)

    def term_at(self, index: int) -> int | None:
        if index == self.first - 1:
            return self.stub_term
        if self.first <= index <= self.last_index:
            return self.terms[index - self.first]
        return None

    @property
    def first_index(self):
        return self.first


def frames(first: int, *terms: int) -> list[Frame]:
    return [
        Frame.build(first + number, term, layout.KIND_COMMANDS, (b"",), 0, 0)
        for number, term in enumerate(terms)
    ]


def check_append(log, commit_index, previous_index, previous_term, leader_commit, sent):
    """Return the log, after it has taken the message as a follower's does, and the result of the check."""
    log.commit_index = commit_index
    checked = log.check_append(previous_index, previous_term, sent)
    if isinstance(checked, Accepted):
        if checked.frames:
            log.last_index = checked.frames[-1].index
        log.follow_commit(leader_commit, checked.verified_index)
    return log, checked


def shape(result):
    """Return the last entry that was here already, the new ones, the conflict and the commit index."""
    log, checked = result
    if isinstance(checked, Rejected):
        return ("refused", checked.hint)
    new = [frame.index for frame in checked.frames]
    return checked.verified_index - len(new), new, checked.truncate_from, log.commit_index


def test_a_heartbeat_in_the_middle_truncates_nothing() -> None:
    """Hazard 1: as shipped, everything after the previous entry would go, matching or not."""
    assert shape(check_append(TermsOnly([1, 1, 1]), 0, 1, 1, 0, [])) == (1, [], None, 0)


def test_entries_that_are_here_already_are_skipped() -> None:
    assert shape(check_append(TermsOnly([1, 1, 1]), 0, 0, 0, 0, frames(1, 1, 1))) == (2, [], None, 0)
    assert shape(check_append(TermsOnly([1, 1, 1]), 0, 1, 1, 0, frames(2, 1, 1, 2))) == (3, [4], None, 0)


def test_a_real_conflict_is_truncated_from_its_first_entry() -> None:
    assert shape(check_append(TermsOnly([1, 1, 1, 1]), 2, 1, 1, 0, frames(2, 1, 2))) == (2, [3], 3, 2)


def test_a_conflict_with_committed_entries_is_a_bug() -> None:
    with pytest.raises(AssertionError, match="committed"):
        check_append(TermsOnly([1, 1, 1]), 2, 0, 0, 0, frames(1, 1, 2))


def test_commit_is_clamped_to_what_the_message_verified() -> None:
    """Hazard 2: as shipped, to the follower's own last entry."""
    assert shape(check_append(TermsOnly([1, 1, 1, 1]), 0, 1, 1, 4, [])) == (1, [], None, 1)
    assert shape(check_append(TermsOnly([1, 1]), 0, 2, 1, 9, frames(3, 1))) == (2, [3], None, 3)


def test_a_missing_previous_entry_asks_for_what_follows_the_end() -> None:
    assert shape(check_append(TermsOnly([1, 1]), 0, 5, 1, 0, frames(6, 1))) == ("refused", 3)


def test_a_diverged_previous_entry_asks_for_the_first_entry_of_its_term() -> None:
    """Hazard 22: one round trip per term, not per entry."""
    assert shape(check_append(TermsOnly([1, 2, 2, 2]), 0, 4, 3, 0, [])) == ("refused", 2)


def test_a_refusal_never_asks_for_committed_entries() -> None:
    assert shape(check_append(TermsOnly([1, 2, 2, 2]), 3, 4, 3, 0, [])) == ("refused", 4)


def test_what_begins_below_the_commit_index_is_taken_from_there() -> None:
    assert shape(check_append(TermsOnly([1, 1, 1]), 2, 0, 0, 3, frames(1, 1, 1, 1, 1))) == (3, [4], None, 3)
    assert shape(check_append(TermsOnly([1, 1, 1]), 3, 1, 1, 9, [])) == (3, [], None, 3)


def test_what_begins_below_the_start_of_the_log_is_taken_from_the_commit_index() -> None:
    """Hazard 22: such a follower made the leader send None for ever."""
    log = TermsOnly([5, 5], first=100, stub_term=4)
    assert shape(check_append(log, 99, 40, 2, 101, frames(41, 2))) == (99, [], None, 99)
    assert shape(check_append(log, 100, 98, 4, 101, frames(99, 4, 5, 5, 5))) == (101, [102], None, 101)


logs = st.lists(st.integers(0, 2), max_size=8).map(
    lambda steps: [1 + sum(steps[: number + 1]) for number in range(len(steps))]
)


@pytest.mark.slow
@settings(max_examples=300)
@given(logs, logs, st.data())
def test_the_check_follows_the_raft_paper(own: list[int], leaders: list[int], data: st.DataObject) -> None:
    """Against the definition: match the previous entry, delete from the first conflict only, append."""
    common = 0
    while common < min(len(own), len(leaders)) and own[common] == leaders[common]:
        common += 1
    # Raft's log matching: equal (index, term) means equal prefixes. Keep only pairs for which that can hold.
    if any(own[i] == leaders[i] for i in range(common, min(len(own), len(leaders)))):
        return
    commit = data.draw(st.integers(0, common))
    previous = data.draw(st.integers(0, len(leaders)))
    count = data.draw(st.integers(0, len(leaders) - previous))
    log = TermsOnly(own)
    previous_term = leaders[previous - 1] if previous else 0
    sent = frames(previous + 1, *leaders[previous : previous + count])
    _, verdict = check_append(log, commit, previous, previous_term, len(leaders), sent)
    matches = previous <= commit or (
        previous <= len(own) and (previous == 0 or own[previous - 1] == previous_term)
    )
    assert isinstance(verdict, Accepted) == matches
    if isinstance(verdict, Rejected):
        assert commit < verdict.hint <= max(len(own), commit) + 1
        return
    after = own[: verdict.truncate_from - 1] if verdict.truncate_from is not None else own
    assert verdict.truncate_from is None or verdict.truncate_from > max(commit, common)
    if verdict.frames:
        assert verdict.frames[0].index == len(after) + 1
    after = after + [frame.term for frame in verdict.frames]
    assert after[: verdict.verified_index] == leaders[: verdict.verified_index]
    assert verdict.verified_index >= previous + count
    assert log.commit_index <= max(verdict.verified_index, commit)
