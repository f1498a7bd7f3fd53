"""Deletions: what the cleaner, a trim and a seek ask before they delete or skip records that may be jobs.

A waiting job ends only by something that names it. The state machine spares the jobs that it knows
(node/machine/group/waiting_jobs.py). It does not know a delayed job that has no timer yet, and below feature
level 9 it spares none. A deletion must stop before such a job.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.machine.group import waiting_jobs
from quorumlog.node.machine.group.group import Group
from quorumlog.node.machine.group.offset_set import NO_END
from quorumlog.node.machine.group.ownership import Ownership
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.selection import TopicPartition
from quorumlog.node.service.group.queue.records import ReadBatch, delays_in, read_batches
from quorumlog.proto import service_pb2
from quorumlog.proto.features import Feature, upgrade_advice
from quorumlog.proto.reason import Reason

_READ_BYTES: Final = 256 * 1024
_READS_MAX: Final = 64  # for one answer; the next one continues the search
_SEARCHES_KEPT: Final = 10_000
_DROP: Final = 'pass waiting_jobs="drop" or --waiting-jobs drop'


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

        It considers these queues, or all of the topic.
        """
        topic, number = place.topic, place.number
        queues = self._machine.groups.queues_of(topic.topic_id) if queues is None else queues
        if number in topic.delayed_ends:
            end = await self._first_without_timer(place, end, queues)
        for ownership in filter(None, (queue.topics.get(topic.topic_id) for queue in queues)):
            first = NO_END if self.spares else waiting_jobs.first_spared(ownership, number)
            end = min(end, first, ownership.waiting(number).lowest_unlisted)
        return end

    async def confirm(self, place: TopicPartition, end: int, choice: int, queue: Group | None = None) -> None:
        """Raise Refusal unless a trim, or a seek of `queue`, to `end` does what its caller has chosen.

        `choice` is a service_pb2.WaitingChoice.
        """
        topic, number = place.topic, place.number
        if choice == service_pb2.WAITING_DROP:
            return
        queues = self._machine.groups.queues_of(topic.topic_id) if queue is None else [queue]
        queues = [each for each in queues if topic.topic_id in each.topics]
        safe_end, where = await self.safe_end(place, end, queues), f"{topic.name}/{number}"
        if safe_end < end and not self.spares:
            advice = upgrade_advice("keeping them", Feature.WAITING_JOBS.level, self._machine.feature_level)
            problem = (
                f"{where} may have waiting jobs from offset {safe_end} on. To end them, {_DROP}; {advice}"
            )
            raise Refusal(Reason.BAD_REQUEST, problem)
        if safe_end < end and queues:
            problem = f"{where}: the leader is still giving its delayed jobs their timers; retry, or {_DROP}"
            raise Refusal(Reason.BUSY, problem)
        if safe_end < end and queue is None:
            problem = f"{where} has a delayed job at offset {safe_end}, and no queue reads the topic yet"
            raise Refusal(Reason.BAD_REQUEST, f"{problem}: start a worker first, or {_DROP} to delete it")
        for each in queues if choice != service_pb2.WAITING_KEEP else ():
            ownership = each.topics.get(topic.topic_id)
            if ownership is None or not (choice or end > (ownership.offset(number) or 0)):
                continue
            if count := len(waiting_jobs.spared_of(ownership, number, end)):
                jobs, wait = ("1 job", "waits") if count == 1 else (f"{count:,} jobs", "wait")
                problem = f"{jobs} of queue {each.name} before offset {end} of {where} {wait} to run"
                advice = f'to end them, {_DROP}; to let them run, pass "keep" instead'
                raise Refusal(Reason.BAD_REQUEST, f"{problem}: {advice}", waiting_jobs=count)

    async def without_timers(self, place: TopicPartition, end: int) -> list[int]:
        """Return the delayed jobs before `end` that are not due and lack a timer, within a limited search."""
        topic, found = place.topic, list[int]()
        queues = self._machine.groups.queues_of(topic.topic_id)
        readers = {each.name: each.topics[topic.topic_id] for each in queues}
        first = await self._first_without_timer(place, end, queues)
        stop = min(end, topic.delayed_ends.get(place.number, 0), place.partition.stable_offset)
        for _ in range(_READS_MAX):
            if first >= stop:
                break
            batches, first = await read_batches(self._raft_group, place, range(first, stop), _READ_BYTES)
            found += self._without_timers_in(place, batches, readers)
        return found

    def _without_timers_in(
        self, place: TopicPartition, batches: Iterable[ReadBatch], readers: Mapping[str, Ownership]
    ) -> Iterator[int]:
        """Yield the delayed jobs that are not due and lack a timer. `readers` are the queues, by name."""
        number = place.number
        for offset, delay, wait_ms, _ in delays_in(self._raft_group, place.topic, batches):
            own = (each for name, each in readers.items() if delay.queue in ("", name))
            is_unknown = (each.is_open(number, offset) and not each.is_spared(number, offset) for each in own)
            if wait_ms and (not readers or any(is_unknown)):
                yield offset

    async def _first_without_timer(self, place: TopicPartition, end: int, queues: Sequence[Group]) -> int:
        """Return the first offset of a delayed job that is not due and lacks a timer, or else `end`."""
        topic, number = place.topic, place.number
        readers = {each.name: each.topics[topic.topic_id] for each in queues if topic.topic_id in each.topics}
        key = (*place.key, *(each.granted_at[number] for each in readers.values()))
        passed = min((each.offset(number) or 0 for each in readers.values()), default=0)
        first = max(passed, self._searched.pop(key, 0), place.partition.start_offset)
        stop, found = min(end, topic.delayed_ends.get(number, 0)), None
        for _ in range(_READS_MAX):
            if found is not None or first >= min(stop, place.partition.stable_offset):
                break
            batches, first = await read_batches(self._raft_group, place, range(first, stop), _READ_BYTES)
            if (found := next(self._without_timers_in(place, batches, readers), None)) is not None:
                first = found
        if len(self._searched) >= _SEARCHES_KEPT:
            del self._searched[next(iter(self._searched))]
        self._searched[key] = first
        return end if first >= stop else first
