"""JobGuard: what the cleaner asks of the queues before it deletes records that may be jobs."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from quorumlog.node.machine.topics import Topic
from quorumlog.node.reading.selection import TopicPartition


class JobGuard(Protocol):
    """Knows the waiting jobs that the state machine does not spare."""

    async def safe_end(self, place: TopicPartition, end: int) -> int:
        """Return the highest offset up to `end` before which a deletion loses no waiting job.

        Raises the errors of Reader.
        """

    async def without_timers(self, place: TopicPartition, end: int) -> list[int]:
        """Return the first delayed jobs before `end` that are not due and lack a timer. Raises likewise."""


async def safe_ends(guard: JobGuard, topic: Topic, ends: Sequence[int]) -> list[int]:
    """Lower each partition's end of a deletion to what is safe. Raises the errors of Reader."""
    return [
        await guard.safe_end(TopicPartition(topic, number), end)
        if end > topic.partitions[number].start_offset
        else end
        for number, end in enumerate(ends)
    ]
