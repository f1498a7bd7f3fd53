"""Delayed jobs: the hidden topic in which a queue's jobs wait until they are due.

A queue with delayed jobs owns the topic `_later.<id of its group>`. Partition 0 holds the jobs that are due.
Each partition k >= 1 (a *lane*) is a FIFO queue that holds a job for up to 2^(k-1) seconds. The job then
moves to the lane with the longest wait that fits its remaining delay, until it reaches partition 0.

Each job is stored as its own batch. The batch header encodes the remaining delay as the difference between
its first and last timestamp fields.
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
