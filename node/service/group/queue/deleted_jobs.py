"""DeletedJobs: the jobs that retention or a trim has deleted, until a worker is told of them. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from quorumlog.node.machine.group.group import Group
from quorumlog.node.machine.group.history import Event, events_of, lost_count
from quorumlog.node.machine.group.job_moves import JobChange
from quorumlog.node.machine.group.skipping import QueueSkip
from quorumlog.node.machine.topics import Topics
from quorumlog.node.service.group.assignors import PartitionKey
from quorumlog.proto.stamp import raft_index_of


class DeletedJobs:
    """Collects what the queues have lost, for one leadership.

    The state machine passes each trim to the leader. For later leaders, it remembers where a gap begins.
    Below feature level 9, the queue's events stand in for that. They cover only its last MAX_EVENTS
    partitions, and have a number of jobs instead of a range.
    """

    def __init__(self, applied_index: int) -> None:
        self._began_index = applied_index
        # By group id and topic id. The partitions are examined only when a worker is there to be told.
        self._skips: dict[int, dict[int, QueueSkip]] = {}
        self._earlier: dict[int, dict[int, dict[int, range]]] = {}  # likewise, and by partition

    def add(self, skips: Iterable[QueueSkip]) -> None:
        """Note trims that the state machine has applied."""
        for skip in skips:
            own = self._skips.setdefault(skip.group_id, {})
            if (first := own.get(skip.topic_id)) is not None:  # the topic may have gained partitions since
                skip.offsets[: len(first.offsets)] = first.offsets
            own[skip.topic_id] = skip

    def add_waiting(self, change: JobChange) -> None:
        """Note the deleted jobs that were before the queue's offset, because they had a timer."""
        if change.deleted:
            own = self._earlier.setdefault(change.group_id, {}).setdefault(change.topic_id, {})
            known = own.get(change.partition) or range(0)
            offsets = [*change.deleted, *known[:1], *known[-1:]]
            own[change.partition] = range(min(offsets), max(offsets) + 1)

    def recall(self, group: Group, topics: Topics) -> None:
        """Note a queue's trims from before this leadership, unless it has completed a job since."""
        for event in map(Event._make, events_of(group.history)):
            ownership, number = group.topics.get(event.topic_id), event.partition
            is_later = raft_index_of(event.stamp) > self._began_index
            if is_later or ownership is None or number >= len(ownership):
                continue
            if (count := lost_count(event)) and ownership.commit_ms[number] <= event.time_ms:
                own = self._earlier.setdefault(group.group_id, {}).setdefault(event.topic_id, {})
                after = ownership.offset(number) or 0
                own[number] = range(max(0, after - count - len(own.get(number, ()))), after)
        for topic_id, ownership in group.topics.items():
            if any(ownership.gap_starts) and (topic := topics.with_id(topic_id)) is not None:
                own = self._earlier.setdefault(group.group_id, {}).setdefault(topic_id, {})
                for number, partition in enumerate(topic.partitions):
                    if (first := ownership.gap_start(number)) is not None and first < partition.start_offset:
                        own[number] = range(first, partition.start_offset)

    def topic_ids(self, group_id: int) -> list[int]:
        """Return the topics in which a queue has lost jobs."""
        return list(self._earlier.get(group_id, {}) | self._skips.get(group_id, {}))

    def take(self, group_id: int, topic_id: int) -> Iterator[tuple[PartitionKey, range]]:
        """Remove and yield the deleted offsets in each partition of a topic."""
        ranges = self._earlier.get(group_id, {}).pop(topic_id, {})
        if (skip := self._skips.get(group_id, {}).pop(topic_id, None)) is not None:
            for number, (stored, start) in enumerate(zip(skip.offsets, skip.starts, strict=False)):
                if 0 < stored < start:
                    known = ranges.get(number) or range(stored - 1, start - 1)
                    ranges[number] = range(min(known.start, stored - 1), max(known.stop, start - 1))
        return (((topic_id, number), each) for number, each in ranges.items() if each)

    def forget(self, group_id: int) -> None:
        """Drop everything about a deleted group."""
        self._skips.pop(group_id, None)
        self._earlier.pop(group_id, None)
