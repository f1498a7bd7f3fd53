"""ApplyTimes never answers too early, and its memory is bounded."""

from __future__ import annotations

import random

from quorumlog.node.raft_group.stopwatch import MAX_RUNS, SPREAD_MS, ApplyTimes


def test_one_run_describes_a_log_with_right_clocks() -> None:
    times, draw = ApplyTimes(), random.Random(1)
    for index in range(1, 1_000):
        times.add(index, 5_000_000 + index * 60_000, index * 60_000 + draw.uniform(0, 50))
    assert len(times._runs) == 1
    assert 0 <= times.applied_ms(7, 5_000_000 + 7 * 60_000) - 7 * 60_000 <= SPREAD_MS


def test_while_the_time_stands_still_an_answer_is_late_by_a_hundredth_of_the_age() -> None:
    times, count = ApplyTimes(), 3 * MAX_RUNS
    for index in range(1, count + 1):
        times.add(index, 42, index * 1_000.0)
    assert len(times._runs) <= MAX_RUNS
    for index in range(1, count + 1, 7):
        assert 0 <= times.applied_ms(index, 42) - index * 1_000 <= (count - index) * 10
