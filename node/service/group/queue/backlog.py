"""Backlog: the ready jobs of a queue, and the order in which its topics and partitions are served."""

from __future__ import annotations

import heapq
from collections.abc import Generator

from quorumlog.node.service.group.assignors import PartitionKey


class Backlog:
    """Counts the jobs that are ready in each partition of a queue, and chooses the partition to serve next.

    Topics take turns by weight. The partitions of a topic are served round-robin.
    """

    def __init__(self) -> None:
        self.total = 0  # ready records
        # Ready records by topic id and partition, in serving order. Zeros are omitted.
        self._ready: dict[int, dict[int, int]] = {}
        self._served: dict[int, float] = {}  # topic id -> records dispatched, divided by its weight
        # Heaps by subscription, for the current round.
        self._turns: dict[frozenset[int], list[tuple[float, int]]] = {}

    def count(self, place: PartitionKey, records: int) -> None:
        """Set the number of jobs that are ready for delivery in a partition."""
        topic_id, partition = place
        counts = self._ready.setdefault(topic_id, {})
        self.total += records - counts.get(partition, 0)
        counts[partition] = records
        if not records:
            del counts[partition]
        if not counts:
            del self._ready[topic_id]

    def forget(self, topic_id: int) -> None:
        """Remove the jobs of a deleted topic."""
        self.total -= sum(self._ready.pop(topic_id, {}).values())

    def has_any(self, topic_ids: frozenset[int]) -> bool:
        """Return whether one of these topics has a job that is ready."""
        return not topic_ids.isdisjoint(self._ready)

    def begin_round(self) -> None:
        """Rebase the per-topic delivery counts, so that a topic that was idle cannot starve the others."""
        served = {topic_id: self._served.get(topic_id, 0.0) for topic_id in self._ready}
        least = min(served.values(), default=0.0)
        self._served = {topic_id: records - least for topic_id, records in served.items()}
        self._turns.clear()

    def serve(self, place: PartitionKey, share: float) -> None:
        """Record a delivery for fair scheduling. `share` is the job count divided by the topic's weight."""
        topic_id, partition = place
        counts = self._ready.get(topic_id, {})
        if partition in counts:
            counts[partition] = counts.pop(partition)
        self._served[topic_id] += share

    def in_turn(self, topic_ids: frozenset[int]) -> Generator[PartitionKey, None, None]:
        """Yield the partitions with ready jobs, least served topic first. Close the iterator after use."""
        heap = self._turns.get(topic_ids)
        if heap is None:
            heap = sorted((served, each) for each, served in self._served.items() if each in topic_ids)
            self._turns[topic_ids] = heap
        passed = []
        try:
            while heap:
                served, topic_id = heapq.heappop(heap)
                counts = self._ready.get(topic_id)
                if counts and served != self._served[topic_id]:
                    heapq.heappush(heap, (self._served[topic_id], topic_id))
                elif counts:
                    passed.append((served, topic_id))
                    for partition in list(counts):
                        yield topic_id, partition
        finally:
            for each in passed:
                heapq.heappush(heap, each)
