"""Computes majorities (Raft §5.2, §5.3), except for RequestVote and check-quorum, which pysyncobj counts."""

from __future__ import annotations

from collections.abc import Collection, Iterable


def majority(voters: Collection[str]) -> int:
    """Return how many voters form a majority."""
    return len(voters) // 2 + 1


def is_majority(nodes: Iterable[str], voters: frozenset[str]) -> bool:
    """Return whether `nodes` include a majority of the voters. Other nodes do not count."""
    return len(voters.intersection(nodes)) >= majority(voters)


def majority_value(values: list[int], voters: Collection[str]) -> int | None:
    """Return the highest value that a majority has reached, given at most one value per voter.

    Returns None if fewer than a majority have a value.
    """
    needed = majority(voters)
    return sorted(values)[-needed] if len(values) >= needed else None
