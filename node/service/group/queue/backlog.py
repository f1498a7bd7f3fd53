"""Backlog: tracks which partitions of a queue have ready records, and which is served next."""

from __future__ import annotations

import heapq
from collections.abc import Generator

from quorumlog.node.service.group.assignors import PartitionKey


class Backlog:
    """Tracks which partitions of a queue have ready records, and which is served next.

    Topics take turns by weight. The partitions of a topic are served round-robin.
    """

    def __init__(self) -> None:
        self.total = 0  # ready records
        self._ready: dict[
            int, dict[int, int]
        ] = {}  # topic id -> partition, in turn -> ready records, above 0
        self._served: dict[int, float] = {}  # topic id -> records dispatched, divided by its weight
        self._turns: dict[
            frozenset[int], list[tuple[float, int]]
        ] = {}  # of this round: heaps by subscription

    def count(self, place: PartitionKey, records: int) -> None:
        """Set how many records of a partition are ready."""
        topic_id, partition = place
        counts = self._ready.setdefault(topic_id, {})
        self.total += records - counts.get(partition, 0)
        counts[partition] = records
        if not records:
            del counts[partition]
        if not counts:
            del self._ready[topic_id]

    def begin_round(self) -> None:
        """Prepare for in_turn(). A topic that was idle gets no extra share to catch up."""
        served = {topic_id: self._served.get(topic_id, 0.0) for topic_id in self._ready}
        least = min(served.values(), default=0.0)
        self._served = {topic_id: records - least for topic_id, records in served.items()}
        self._turns.clear()

    def serve(self, place: PartitionKey, share: float) -> None:
        """Record a partition's turn. `share` is the number of records divided by the topic's weight."""
        topic_id, partition = place
        counts = self._ready.get(topic_id, {})
        if partition in counts:
            counts[partition] = counts.pop(partition)
        self._served[topic_id] += share

    def in_turn(self, topic_ids: frozenset[int]) -> Generator[PartitionKey, None, None]:
        """Yield the partitions of these topics that have ready records, in order.

        The caller must close the iterator.
        """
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
