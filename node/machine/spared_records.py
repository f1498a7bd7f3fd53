"""SparedRecords: the records that stay stored for a queue, even before the start of their partition."""

from __future__ import annotations

from collections.abc import Mapping

from quorumlog.node.machine.group import waiting_jobs
from quorumlog.node.machine.group.groups import Groups
from quorumlog.node.machine.group.offset_set import NO_END, OffsetSet
from quorumlog.node.machine.group.ownership import Ownership
from quorumlog.node.machine.topics import Topic
from quorumlog.proto import entry_pb2


class SparedRecords:
    """A view of one topic's spared jobs, over all of its queues. It is valid until the next entry.

    A record before its partition's start never becomes spared, so an earlier answer about those is safe.
    """

    def __init__(self, groups: Groups, topic: Topic) -> None:
        self.queues = groups.queues_of(topic.topic_id)
        self._topic = topic
        self._ownerships = [each.topics[topic.topic_id] for each in self.queues]

    @property
    def may_have_jobs(self) -> bool:
        """Whether the topic has a queue, or delayed jobs for one."""
        return bool(self.queues or self._topic.delayed_ends)

    def firsts(self) -> dict[int, int]:
        """Return the first spared offset of each partition that has one."""
        found: dict[int, int] = {}
        for ownership in self._ownerships:
            for number in waiting_jobs.partitions_with_spared(ownership):
                if (first := waiting_jobs.first_spared(ownership, number)) < found.get(number, NO_END):
                    found[number] = first
        return found

    def stored_start(self, number: int) -> int:
        """Return a partition's first offset that must be stored."""
        return waiting_jobs.stored_start(self.queues, self._topic, number)

    def stored_starts(self) -> list[int]:
        """Return stored_start() of every partition."""
        starts = [each.start_offset for each in self._topic.partitions]
        for number, first in self.firsts().items():
            starts[number] = min(starts[number], first)
        return starts

    def next_stored(self, number: int, offset: int) -> int:
        """Return the first offset from `offset` on that is spared, or not before the partition's start."""
        firsts = [max(offset, self._topic.partitions[number].start_offset)]
        for ownership in self._ownerships:
            firsts.append(ownership.waiting(number).listed.first_from(offset))
            if (settled := ownership.settled.get(number)) is not None:
                firsts += [each for each in (*settled.failed, *settled.reopened) if each >= offset]
        return min(firsts)

    def between(self, number: int, first: int, end: int) -> OffsetSet:
        """Return a partition's spared offsets from `first` to before `end`."""
        found = OffsetSet()
        for ownership in self._ownerships:
            found.update(ownership.waiting(number).listed.between(first, end))
            if (settled := ownership.settled.get(number)) is not None:
                for offset in (*settled.failed, *settled.reopened):
                    if first <= offset < end:
                        found.add(offset)
        return found


def spared_in(state: entry_pb2.StateSnapshot) -> dict[int, dict[int, OffsetSet]]:
    """Return a snapshot's spared jobs before the starts of their partitions, by topic id and partition."""
    partitions = {topic.topic_id: topic.partitions for topic in state.topics}
    found: dict[int, dict[int, OffsetSet]] = {}
    for own in queue_partitions(state):
        ownership = Ownership.of(own)
        for number in waiting_jobs.partitions_with_spared(ownership):
            if jobs := waiting_jobs.spared_of(
                ownership, number, partitions[own.topic_id][number].start_offset
            ):
                found.setdefault(own.topic_id, {}).setdefault(number, OffsetSet()).update(jobs)
    return found


def queue_partitions(state: entry_pb2.StateSnapshot) -> list[entry_pb2.GroupPartitions]:
    """Return the part of a snapshot for each topic of each queue."""
    return [own for group in state.groups if group.kind == entry_pb2.GROUP_QUEUE for own in group.topics]


def stored_starts_of(topic: entry_pb2.TopicState, spared: Mapping[int, OffsetSet]) -> list[int]:
    """Return the first stored offsets of a snapshot's topic, given its part of spared_in()."""
    return [
        spared[number].first_from(0) if number in spared else each.start_offset
        for number, each in enumerate(topic.partitions)
    ]
