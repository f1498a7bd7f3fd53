"""Delayed jobs: the hidden topic in which a queue's jobs wait until they are due.

A queue with delayed jobs owns the topic `_later.<id of its group>`. Partition 0 holds jobs that are ready,
for this queue only. Partition k >= 1 is a lane: a job waits there for 2^(k-1) seconds, or less if it is due
earlier. So the head of a lane always leaves it first. A job then moves to the longest lane that does not
exceed its remaining delay.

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
    """Return the name of a queue's hidden topic."""
    return f"{PREFIX}{group_id}"


def lane_of(wait_ms: int) -> int:
    """Return the partition (lane) of the hidden topic for a job that is due in `wait_ms`."""
    return READY if wait_ms <= 0 else min(max(wait_ms // 1000, 1).bit_length(), LANES)


def stay_ms(lane: int, wait_ms: int) -> int:
    """Return how long a job waits in one delay partition before it moves on."""
    return min(wait_ms, 1000 << (lane - 1))
