"""Majority arithmetic."""

import pytest

from quorumlog.raft import quorum


@pytest.mark.parametrize(("voters", "needed"), [("a", 1), ("ab", 2), ("abc", 2), ("abcd", 3), ("abcde", 3)])
def test_a_majority_is_more_than_half(voters, needed):
    assert quorum.majority(voters) == needed
    assert quorum.is_majority(voters[:needed], frozenset(voters))
    assert not quorum.is_majority(voters[: needed - 1], frozenset(voters))


def test_a_node_counts_once_and_only_if_it_is_a_voter():
    assert not quorum.is_majority(["a", "a", "learner"], frozenset("abc"))


def test_the_value_that_a_majority_has_reached():
    assert quorum.majority_value([9, 1, 5], "abc") == 5
    assert quorum.majority_value([9, 1, 5, 7], "abcd") == 5
    assert quorum.majority_value([9, 1, 5], "abcde") == 1
    assert quorum.majority_value([9, 5], "abcde") is None
