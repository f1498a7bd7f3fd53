"""Deletions: what the cleaner, a trim and a seek ask before they delete or skip records that may be jobs.

A waiting job ends only by something that names it. The state machine spares the jobs that it knows
(node/machine/group/waiting_jobs.py). It does not know a delayed job that has no timer yet, and below feature
level 9 it spares none. A deletion must stop before such a job.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, TypeAlias

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.machine.group import waiting_jobs
from quorumlog.node.machine.group.group import Group
from quorumlog.node.machine.group.offset_set import NO_END
from quorumlog.node.machine.group.ownership import Ownership
from quorumlog.node.machine.topics import Topic
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.selection import TopicPartition
from quorumlog.node.service.group.queue.records import ReadBatch, delays_in, read_batches
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.features import Feature, upgrade_advice
from quorumlog.proto.reason import Reason

_READ_BYTES: Final = 256 * 1024
_READS_MAX: Final = 64  # for one answer; the next one continues the search
_SEARCHES_KEPT: Final = 10_000
_DROP: Final = 'pass waiting_jobs="drop" or --waiting-jobs drop'

# By name. None: the queue does not read the topic, but may have sent delayed jobs to it.
_Queues: TypeAlias = Mapping[str, Ownership | None]


class Deletions:
    """Runs on the leader. Its methods raise the errors of Reader."""

    def __init__(self, raft_group: RaftGroup) -> None:
        self._raft_group = raft_group
        self._machine = raft_group.machine
        # By topic id, partition and the queues' assignments: no job before this offset lacks its timer.
        self._searched: dict[tuple[int, ...], int] = {}

    @property
    def spares(self) -> bool:
        """Whether the state machine spares waiting jobs."""
        return self._machine.has(Feature.WAITING_JOBS)

    async def safe_end(self, place: TopicPartition, end: int, queues: Sequence[Group] | None = None) -> int:
        """Return the highest offset up to `end` before which a deletion or a seek loses no waiting job.

        It considers these queues, or all that have jobs in the topic.
        """
        topic, number = place.topic, place.number
        if number in topic.delayed_ends:
            end = await self._first_without_timer(place, end, self._queues(topic, queues))
        queues = self._machine.groups.queues_of(topic.topic_id) if queues is None else queues
        for ownership in filter(None, (queue.topics.get(topic.topic_id) for queue in queues)):
            first = NO_END if self.spares else waiting_jobs.first_spared(ownership, number)
            rest = ownership.unsearched.get(number)
            end = min(end, first, ownership.waiting(number).lowest_unlisted, rest.first if rest else NO_END)
        return end

    async def confirm(
        self, ends: Iterable[tuple[TopicPartition, int]], choice: int, queue: Group | None = None
    ) -> None:
        """Raise Refusal unless a trim, or a seek of `queue`, to these offsets does what its caller chose.

        `choice` is a service_pb2.WaitingChoice.
        """
        if choice == service_pb2.WAITING_DROP:
            return
        counts = Counter[str]()
        for place, end in ends:
            topic_id, number = place.key
            end = min(end, place.partition.next_offset)
            queues = self._machine.groups.queues_of(topic_id) if queue is None else [queue]
            queues = [each for each in queues if topic_id in each.topics]
            await self._require_timers(place, end, queues, is_trim=queue is None)
            for each in queues if choice != service_pb2.WAITING_KEEP else ():
                ownership = each.topics.get(topic_id)
                if ownership is not None and (choice or end > (ownership.offset(number) or 0)):
                    counts[each.name] += len(waiting_jobs.spared_of(ownership, number, end))
        if count := counts.total():
            jobs, wait = ("1 job", "waits") if count == 1 else (f"{count:,} jobs", "wait")
            problem = f"{jobs} of queue {' and '.join(+counts)} before that position {wait} to run"
            advice = f'to end them, {_DROP}; to let them run, pass "keep" instead'
            raise Refusal(Reason.BAD_REQUEST, f"{problem}: {advice}", waiting_jobs=count)

    async def _require_timers(
        self, place: TopicPartition, end: int, queues: Sequence[Group], *, is_trim: bool
    ) -> None:
        """Raise Refusal if the state machine would not spare a waiting job before `end`."""
        safe_end, where = await self.safe_end(place, end, queues), f"{place.topic.name}/{place.number}"
        if safe_end < end and not self.spares:
            advice = upgrade_advice("keeping them", Feature.WAITING_JOBS.level, self._machine.feature_level)
            problem = (
                f"{where} may have waiting jobs from offset {safe_end} on. To end them, {_DROP}; {advice}"
            )
            raise Refusal(Reason.BAD_REQUEST, problem)
        if safe_end < end and queues:
            problem = f"{where}: the leader is still giving its delayed jobs their timers; retry, or {_DROP}"
            raise Refusal(Reason.BUSY, problem)
        if is_trim and (safe_end := await self.safe_end(place, end)) < end:
            problem = (
                f"{where} may have a delayed job at offset {safe_end}, whose queue has had no worker yet"
            )
            raise Refusal(Reason.BAD_REQUEST, f"{problem}: start a worker first, or {_DROP} to delete it")

    def _queues(self, topic: Topic, chosen: Sequence[Group] | None = None) -> _Queues:
        """Return the queues whose jobs count: the chosen ones, or all that may have jobs in the topic."""
        groups, topic_id, found = self._machine.groups, topic.topic_id, dict[str, Ownership | None]()
        for each in groups.active() if chosen is None else chosen:
            if each.kind == entry_pb2.GROUP_QUEUE and topic_id in each.topics:
                found[each.name] = each.topics[topic_id]
            elif each.kind == entry_pb2.GROUP_QUEUE and (
                not each.has_committed or each.settings.WhichOneof("start")
            ):
                found[each.name] = None  # see DelayService._begin()
        return found

    async def without_timers(self, place: TopicPartition, end: int) -> list[int]:
        """Return the delayed jobs before `end` that are not due and lack a timer, within a limited search."""
        topic, found = place.topic, list[int]()
        queues = self._queues(topic)
        first = await self._first_without_timer(place, end, queues)
        stop = min(end, topic.delayed_ends.get(place.number, 0), place.partition.stable_offset)
        for _ in range(_READS_MAX):
            if first >= stop:
                break
            batches, first = await read_batches(self._raft_group, place, range(first, stop), _READ_BYTES)
            found += self._without_timers_in(place, batches, queues)
        return found

    def _without_timers_in(
        self, place: TopicPartition, batches: Iterable[ReadBatch], queues: _Queues
    ) -> Iterator[int]:
        """Yield the delayed jobs that are not due and lack a timer."""
        number, readers = place.number, {name: each for name, each in queues.items() if each is not None}
        for offset, delay, wait_ms, _ in delays_in(self._raft_group, place.topic, batches):
            own = (each for name, each in readers.items() if delay.queue in ("", name))
            is_unknown = (each.is_open(number, offset) and not each.is_spared(number, offset) for each in own)
            is_unread = not readers or (delay.queue in queues and delay.queue not in readers)
            if wait_ms and (is_unread or any(is_unknown)):
                yield offset

    async def _first_without_timer(self, place: TopicPartition, end: int, queues: _Queues) -> int:
        """Return the first offset of a delayed job that is not due and lacks a timer, or else `end`."""
        topic, number = place.topic, place.number
        readers = [each for each in queues.values() if each is not None]
        has_others = len(readers) < len(queues)
        key = (*place.key, has_others, *(each.granted_at[number] for each in readers))
        passed = 0 if has_others else min((each.offset(number) or 0 for each in readers), default=0)
        first = max(passed, self._searched.pop(key, 0), place.partition.start_offset)
        stop, found = min(end, topic.delayed_ends.get(number, 0)), None
        for _ in range(_READS_MAX):
            if found is not None or first >= min(stop, place.partition.stable_offset):
                break
            batches, first = await read_batches(self._raft_group, place, range(first, stop), _READ_BYTES)
            if (found := next(self._without_timers_in(place, batches, queues), None)) is not None:
                first = found
        if len(self._searched) >= _SEARCHES_KEPT:
            del self._searched[next(iter(self._searched))]
        self._searched[key] = first
        return end if first >= stop else first
