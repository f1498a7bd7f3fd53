"""Assignors distribute the partitions of topics among the members of a group.

sticky   balances the partitions with the fewest moves
range    assigns the same partition of several topics to one member, for joins by key
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Final, TypeAlias

PartitionKey: TypeAlias = tuple[int, int]  # topic id, partition
Owners: TypeAlias = dict[PartitionKey, int]  # member id
_Topics: TypeAlias = Mapping[int, Collection[int]]  # the partitions of each
_Subscribers: TypeAlias = Mapping[int, Sequence[int]]  # the members that read a topic
Assignor: TypeAlias = Callable[[_Topics, _Subscribers, Mapping[PartitionKey, int]], Owners]


def sticky(topics: _Topics, subscribers: _Subscribers, current: Mapping[PartitionKey, int]) -> Owners:
    """Assign partitions evenly to their subscribers, moving as few as possible from their current owners.

    Among members that subscribe to the same topics, partition counts differ by at most one.
    """
    loads = _Loads(subscribers)
    owners: Owners = {}
    free: list[PartitionKey] = []
    for topic_id, partitions in topics.items():
        for place in ((topic_id, partition) for partition in partitions):
            owner = current.get(place, 0)
            if owner in subscribers[topic_id]:
                owners[place] = owner
                loads.add(owner, 1)
            elif subscribers[topic_id]:
                free.append(place)
    for place in free:
        owners[place] = loads.least(place[0])
        loads.add(owners[place], 1)
    if max(loads.of.values(), default=0) > min(loads.of.values(), default=0) + 1:
        _even_out(owners, loads)
    return owners


def ranges(topics: _Topics, subscribers: _Subscribers, current: Mapping[PartitionKey, int]) -> Owners:
    """Return an owner for each partition, assigning contiguous ranges in member order."""
    owners: Owners = {}
    for topic_id, partitions in topics.items():
        members = subscribers[topic_id]
        if members:
            for number, partition in enumerate(sorted(partitions)):
                owners[topic_id, partition] = members[number * len(members) // len(partitions)]
    return owners


ASSIGNORS: Final[Mapping[str, Assignor]] = {"": sticky, "sticky": sticky, "range": ranges}


class _Loads:
    """Counts each member's partitions, and finds the least loaded reader of a topic."""

    def __init__(self, subscribers: _Subscribers) -> None:
        self._sides = {topic_id: tuple(members) for topic_id, members in subscribers.items()}
        # One heap for all topics with the same readers. Entries with a stale load are skipped.
        sides = dict.fromkeys(self._sides.values())
        self._heaps = {side: [(0, member) for member in side] for side in sides}
        self.of = dict.fromkeys((member for side in sides for member in side), 0)

    def add(self, member: int, count: int) -> None:
        self.of[member] += count
        if count < 0:  # an increased load is corrected lazily
            for side, heap in self._heaps.items():
                if member in side:
                    heapq.heappush(heap, (self.of[member], member))

    def least(self, topic_id: int) -> int:
        """Return the topic's subscriber that has the fewest partitions."""
        heap = self._heaps[self._sides[topic_id]]
        while heap[0][0] != self.of[heap[0][1]]:
            _, member = heapq.heappop(heap)
            heapq.heappush(heap, (self.of[member], member))
        return heap[0][1]


def _even_out(owners: Owners, loads: _Loads) -> None:
    """Move partitions from the most loaded members to the least loaded, while that improves the balance."""
    # As in Kafka, a member gives up its highest partitions.
    by_load = sorted(owners, key=lambda place: (loads.of[owners[place]], place), reverse=True)
    has_moved = True
    while has_moved:
        has_moved = False
        for place in by_load:
            owner, other = owners[place], loads.least(place[0])
            if loads.of[owner] > loads.of[other] + 1:
                owners[place] = other
                loads.add(owner, -1)
                loads.add(other, 1)
                has_moved = True
