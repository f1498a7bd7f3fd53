"""Delayed jobs: the hidden topic in which a queue's jobs wait until they are due.

A queue with delayed jobs owns the topic `_later.<id of its group>`. Partition 0 holds the jobs that are due.
Each partition k >= 1 (a *lane*) holds a job for 2^(k-1) seconds, or less if it is due earlier, so jobs leave
a lane in order. A job then moves to the lane with the longest wait that fits its remaining delay.

A batch holds one job. Its last timestamp minus its first timestamp is the remaining delay.
"""

from __future__ import annotations

from typing import Final

LANES: Final = 17
PARTITIONS: Final = LANES + 1
READY: Final = 0
PREFIX: Final = "_later."
TOPIC_HEADER: Final = "quorumlog-topic"  # the topic that the job was sent to
EXPIRES_HEADER: Final = "quorumlog-expires"  # milliseconds since 1970; the job expires at that time


def topic_of(group_id: int) -> str:
    """Return the name of the internal topic that holds a queue's delayed jobs."""
    return f"{PREFIX}{group_id}"


def lane_of(wait_ms: int) -> int:
    """Return the partition of the delayed-jobs topic in which to store a job that is due in `wait_ms`."""
    return READY if wait_ms <= 0 else min(max(wait_ms // 1000, 1).bit_length(), LANES)


def stay_ms(lane: int, wait_ms: int) -> int:
    """Return how long a job that is due in `wait_ms` stays in partition `lane` of the delayed-jobs topic."""
    return min(wait_ms, 1000 << (lane - 1))
