"""A slow failover is explained from the logs."""

from __future__ import annotations

from datetime import datetime

from tests.explore.chaos.reasons import Election, elections, explain

KILLED_S = datetime(2026, 1, 31, 12, 0, 0).timestamp()
LOGS = {
    "n1": "2026-01-31 11:59:00,000 INFO n1 quorumlog.raft.replica: became leader in term 4 at index 7\n",
    "n2": "2026-01-31 12:00:01,250 INFO n2 quorumlog.raft.replica: became leader in term 7 at index 90\n"
    "Traceback (most recent call last):\n"
    "2026-01-31 12:00:09,000 INFO n2 quorumlog.raft.replica: stepped down as leader of term 7\n",
}


def test_elections_are_found_in_their_order() -> None:
    assert elections(LOGS) == [Election(KILLED_S - 60, "n1", 4), Election(KILLED_S + 1.25, "n2", 7)]


def test_split_votes_and_the_time_after_the_election_are_told_apart() -> None:
    said = explain(KILLED_S, KILLED_S + 1.75, 4, LOGS)
    assert said == "n2 led term 7 after 2 without a winner at 1250 ms; acknowledged 500 ms later"


def test_it_says_so_if_no_node_was_elected() -> None:
    assert explain(KILLED_S, KILLED_S + 1, 4, LOGS) == "no election was won in that time"
