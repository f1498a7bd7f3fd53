"""Decides which worker gets which jobs of one queue. It does no I/O.

Jobs in flight are tracked only in the leader's memory. After a failover, the new leader dispatches nothing
until all workers have reported the jobs that they hold, or until HELLO_S has passed. So a failover redelivers
a job only if its worker has failed or reconnects too late.

The least loaded worker is served first, and no worker prefetches a job that another one could start at once.

To keep idle partitions free of cost, only *active* ones are examined: those with jobs that are in flight,
delayed or waiting for a retry, and those with an append or acknowledgement since the last dispatch. A
partition has a QueuePartition only while the leader knows more about it than its committed offset. Objects
for all partitions of all queues could take a gigabyte, and each full garbage collection would take seconds.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing
from fnmatch import fnmatchcase
from typing import Final, NamedTuple

from quorumlog.node.machine.group.group import Group
from quorumlog.node.machine.group.job_moves import JobChange
from quorumlog.node.machine.group.ownership import Ownership
from quorumlog.node.machine.group.settled import Run
from quorumlog.node.machine.reserved_topics import hidden_jobs_of, queue_id_of
from quorumlog.node.machine.topics import Topics
from quorumlog.node.service.group.assignors import PartitionKey
from quorumlog.node.service.group.queue.backlog import Backlog
from quorumlog.node.service.group.queue.circuit_breaker import REASON, CircuitBreaker
from quorumlog.node.service.group.queue.queue_partition import InFlight, QueuePartition, Range
from quorumlog.node.service.group.subscribers import Subscribers
from quorumlog.proto import entry_pb2
from quorumlog.proto.protocol import FOR_EVER_MS, HANDLER_TIMEOUT_MS

HELLO_S: Final = 3.0
WANT_MAX: Final = 1_000
_SETTLE_S: Final = 5.0  # the leader retries its own settle if it is not applied by then


class Job(NamedTuple):
    """Consecutive jobs of one partition that are delivered to a worker, or revoked from it."""

    member_id: int
    place: PartitionKey
    granted_at: int
    records: Range


class Dispatcher:
    """Tracks a queue's in-flight jobs and dispatches ready ones. Callers pass the time of a LeaseClock."""

    def __init__(self, group: Group, topics: Topics, subscribers: Subscribers, now_s: float) -> None:
        self.group = group
        self._topics = topics
        self._subscribers = subscribers
        self._partitions: dict[PartitionKey, QueuePartition] = {}
        # The active partitions, as the module docstring defines them.
        self._active: dict[PartitionKey, QueuePartition] = {}
        self._uncounted: dict[PartitionKey, None] = {}  # they become active at the next dispatch
        self._backlog = Backlog()
        # For JobScheduler: the partitions with jobs that may need a timer, and the topics that have timers.
        self.to_schedule: list[PartitionKey] = []
        self.timed_topics: list[int] = []
        self.lists = False  # from feature level 9, any number of scattered jobs can get timers
        self._seen: dict[int, bytes] = {}  # topic id -> its offsets and grants at the last changed()
        self.topic_ids = frozenset[int]()  # the topics for which appended() must be called
        self._loads = Counter[int]()  # records in flight, by member
        self._wants: dict[int, int] = {}  # connected member's id -> its limit of records in flight
        self._concurrency: dict[int, int] = {}  # member id -> the jobs that it runs at a time, if it has said
        self._silent = set(group.members)  # members that have not reported their jobs
        self._begins_s = now_s + HELLO_S
        self._read: dict[int, frozenset[int]] = {}  # member id -> ids of its topics
        self._budget = _Budget(now_s)
        self.breaker = CircuitBreaker()
        self._pause: tuple[int, str, int] = 0, "", 0  # its length, reason and stamp
        self._paused_until_s = 0.0
        self.changed(now_s)

    # Members.

    def want(self, member_id: int, records: int, concurrency: int = 0) -> None:
        """Set how many jobs a worker may have in flight. Those beyond `concurrency` are only prefetched."""
        self._wants[member_id] = min(records, WANT_MAX)
        self._concurrency[member_id] = concurrency or max(1, records)

    def worker_of(self, topic_id: int) -> int | None:
        """Return the id of a connected worker that wants jobs of a topic, if there is one."""
        wanting = (member_id for member_id, wanted in self._wants.items() if wanted)
        return next((member_id for member_id in wanting if topic_id in self._read.get(member_id, ())), None)

    def disconnected(self, member_id: int) -> None:
        """Stop dispatching jobs to a worker until it reconnects and requests jobs again."""
        self._wants.pop(member_id, None)

    def held(self, member_id: int, jobs: Iterable[Job], now_s: float) -> Iterator[Job]:
        """Register the jobs that a reconnected worker still holds. Yield those that it may not keep."""
        self._silent.discard(member_id)
        brought: dict[PartitionKey, set[int]] = {}
        for job in jobs:
            is_read = job.place[0] in self._read.get(member_id, ())
            if self.granted_at(job.place) != job.granted_at or not is_read:
                yield job
                continue
            partition = self._activate(job.place, now_s)
            offsets = range(job.records.first, job.records.first + job.records.count)
            brought.setdefault(job.place, set()).update(offsets)
            until_s = self._until_s(now_s - job.records.timed_s)
            for lost in partition.held(member_id, job.records, self._end(job.place), now_s, until_s):
                yield job._replace(records=lost)
        for place, partition in self._active.items():  # these were in transit when its stream broke
            known = [offset for offset, held in partition.in_flight.items() if held.member_id == member_id]
            partition.give_back(member_id, set(known) - brought.get(place, set()))

    def release(self, member_id: int) -> None:
        """Take back all jobs of a member that leaves gracefully. None of them counts as failed."""
        self._wants.pop(member_id, None)
        for partition in self._active.values():
            held = [offset for offset, each in partition.in_flight.items() if each.member_id == member_id]
            partition.give_back(member_id, held)

    def give_back(self, job: Job) -> None:
        """Requeue jobs that a worker returns unprocessed, without counting a failed attempt."""
        partition = self._partitions.get(job.place)
        if partition is not None and partition.granted_at == job.granted_at:
            partition.give_back(job.member_id, _offsets(job))

    def extend(self, job: Job, now_s: float) -> None:
        """Restart the processing timeout of jobs that a worker holds."""
        partition = self._partitions.get(job.place)
        if partition is not None and partition.granted_at == job.granted_at:
            partition.extend(job.member_id, _offsets(job), self._until_s(now_s))

    def begin(self, job: Job) -> None:
        """Record that a worker has started these jobs, to identify the culprit if the worker crashes."""
        partition = self._partitions.get(job.place)
        if partition is not None and partition.granted_at == job.granted_at:
            partition.begin(job.member_id, _offsets(job))

    # The log.

    def changed(self, now_s: float) -> Iterable[Job]:
        """Adopt the queue's new workers, settings and offsets. Return the jobs that workers have lost."""
        group, lost = self.group, list[Job]()
        self._silent &= group.members.keys()
        self._wants = {member: count for member, count in self._wants.items() if member in group.members}
        self._concurrency = {member: self._concurrency[member] for member in self._wants}
        for topic_id, ownership in group.topics.items():
            state = ownership.offsets.tobytes() + ownership.granted_at.tobytes()
            if self._seen.get(topic_id) != state:
                self._seen[topic_id] = state
                lost += self._follow_topic(topic_id, ownership, now_s)
        if len(self._seen) > len(group.topics):
            for topic_id in self._seen.keys() - group.topics.keys():
                del self._seen[topic_id]
                self._backlog.forget(topic_id)
            for place in [place for place in self._partitions if place[0] not in group.topics]:
                lost += self._close(place)
        self.timed_topics = [topic_id for topic_id, each in group.topics.items() if each.timers is not None]
        lost += self._follow_subscriptions()
        self._follow_pause(now_s)
        return lost

    def appended(self, place: PartitionKey) -> None:
        """Note that a partition may have new records."""
        self._uncounted[place] = None

    def settled(self, settle: entry_pb2.Settle, now_s: float) -> list[Job]:
        """Follow committed acknowledgements and failures. Return the failed jobs that were in flight."""
        place = settle.topic_id, settle.partition
        if self.granted_at(place) != settle.granted_at:
            return []
        partition = self._activate(place, now_s)
        self.breaker.settled(settle, now_s)
        return _jobs(place, partition, partition.settled(settle, now_s))

    def moved(self, change: JobChange, now_s: float) -> list[Job]:
        """Follow jobs that have got timers, or were reopened or cancelled. Return those that workers lose."""
        place = change.topic_id, change.partition
        if self.granted_at(place) is None:
            return []
        if change.topic_id not in self.timed_topics and self.group.topics[change.topic_id].timers is not None:
            self.timed_topics.append(change.topic_id)
        partition = self._activate(place, now_s)
        return _jobs(place, partition, partition.moved([*change.closed, *change.deleted], change.reopened))

    def _follow_topic(self, topic_id: int, ownership: Ownership, now_s: float) -> Iterator[Job]:
        """Sync the queue with a topic's partitions and offsets. Yield the jobs lost to a seek or trim."""
        topic = self._topics.with_id(topic_id)
        for number in range(len(ownership)):
            place, offset = (topic_id, number), ownership.offset(number)
            if (known := self._partitions.get(place)) is not None:
                if known.granted_at == ownership.granted_at[number]:
                    start = 0 if topic is None else topic.partitions[number].start_offset
                    yield from _jobs(place, known, known.drop_deleted(start))
                else:
                    yield from self._close(place)
            if number in ownership.settled or number in ownership.unsearched:
                self._activate(place, now_s)  # the delays of its failed jobs begin now
            elif offset is not None and offset < self._end(place):
                self.appended(place)
            else:
                self._backlog.count(place, 0)

    def _activate(self, place: PartitionKey, now_s: float) -> QueuePartition:
        """Return the state of a partition in which the queue has an offset, and keep it while it matters."""
        partition = self._active[place] = self._partitions[place] = self.partition(place, now_s)
        return partition

    def _close(self, place: PartitionKey) -> list[Job]:
        """Forget a partition, and return its jobs in flight."""
        partition = self._partitions.pop(place)
        lost = _jobs(place, partition, partition.in_flight.items())
        partition.close()
        self._active.pop(place, None)
        return lost

    def _follow_subscriptions(self) -> list[Job]:
        """Activate newly subscribed topics. Revoke and return the jobs of topics that a member has left."""
        subscribers, read = self._subscribers.of(self.group), dict[int, list[int]]()
        for topic_id, members in subscribers.items():
            for member_id in members:
                read.setdefault(member_id, []).append(topic_id)
        # No worker gets a hidden job, but it may finish one that it has from a leader of the last release.
        hidden = [topic.topic_id] if (topic := hidden_jobs_of(self.group, self._topics)) else []
        self._read = {member_id: frozenset(topic_ids + hidden) for member_id, topic_ids in read.items()}
        lost = []
        for place, partition in self._active.items():
            for offset, held in list(partition.in_flight.items()):
                is_read = place[0] in self._read.get(held.member_id, ())
                if held.member_id in self.group.members and not is_read:
                    partition.give_back(held.member_id, [offset])
                    lost += _jobs(place, partition, [(offset, held)])
        read_ahead = [
            each.topic_id
            for each in map(self._topics.with_id, self.group.topics)
            if each and each.delayed_ends
        ]
        before = self.topic_ids
        self.topic_ids = frozenset([*subscribers, *read_ahead, *hidden])
        for topic in filter(None, map(self._topics.with_id, sorted(self.topic_ids - before))):
            offsets = self.group.topics[topic.topic_id].offsets if topic.topic_id in self.group.topics else ()
            for number, (stored, each) in enumerate(zip(offsets, topic.partitions, strict=False)):
                if stored <= each.next_offset:  # the column has the offset plus one
                    self.appended((topic.topic_id, number))
        return lost

    # Dispatching.

    def dispatch(self, now_s: float) -> Iterator[Job]:
        """Yield the jobs to send to members now."""
        self._count_ready(now_s)
        if self.awaits_reports(now_s):  # a job that a worker has must not get a timer
            self.to_schedule = []
            return
        if now_s < self._paused_until_s:
            return
        in_flight = self._loads
        space = sum(max(0, wanted - in_flight[member]) for member, wanted in self._wants.items())
        if not space or not self._backlog.total:
            return
        self._backlog.begin_round()
        total = sum(in_flight.values())
        most = self._budget.most(self.group.settings, total, now_s)
        if self.breaker.is_trying(self.group.settings):
            most = min(most, 1 - total)
        if (
            min(most, self._backlog.total) < space
        ):  # else all get their fill, and one pass makes longer ranges
            running = {
                member: min(wanted, self._concurrency[member]) for member, wanted in self._wants.items()
            }
            for job in self._fill(running, most, now_s):
                most -= job.records.count
                yield job
        yield from self._fill(self._wants, most, now_s)

    def _fill(self, limits: Mapping[int, int], most: int, now_s: float) -> Iterator[Job]:
        """Share up to `most` jobs among the workers, least loaded first, until each has reached its limit."""
        in_flight = self._loads
        hungry = [member for member, limit in limits.items() if limit > in_flight[member]]
        hungry.sort(key=lambda member: in_flight[member] / self._concurrency[member])
        while self._backlog.total and hungry and most > 0:
            share = max(1, self._backlog.total // len(hungry))
            for member_id in list(hungry):
                wanted = min(limits[member_id] - in_flight[member_id], share, most)
                job = self._next(member_id, wanted, now_s) if wanted > 0 else None
                if job is None:
                    hungry.remove(member_id)
                    continue
                most -= job.records.count
                self._budget.spend(job.records.count)
                yield job

    def overdue(self, now_s: float) -> Iterator[Job]:
        """Yield the jobs that timed out or crashed their worker. The caller must record them as failed."""
        for place, partition in self._active.items():
            for offset in partition.overdue(self.group.members.keys(), self._wants.keys(), now_s):
                holder, records = partition.in_flight[offset], Range(offset, 1, partition.attempt(offset))
                yield self.take_over(place, records, now_s)._replace(member_id=holder.member_id)

    def take_over(self, place: PartitionKey, records: Range, now_s: float) -> Job:
        """Withhold jobs from all workers for a limited time, while the leader replicates their outcome."""
        partition = self._activate(place, now_s)
        partition.take(0, records, now_s, now_s + _SETTLE_S)
        return Job(0, place, partition.granted_at, records)

    def withdraw(self, place: PartitionKey, end: int, before_ms: int, now_s: float) -> list[Run]:
        """Stop dispatching a partition's expired jobs before `end`. Return the offset ranges to discard."""
        partition = self._activate(place, now_s)
        return partition.withdraw(min(end, self._checked_end(place, partition)), before_ms)

    def unchecked(self, place: PartitionKey) -> range:
        """Return the offsets of the new jobs that may be delayed, as far as the leader can look at them."""
        topic, partition = self._topics.with_id(place[0]), self._partitions.get(place)
        if topic is None or partition is None or not (end := topic.delayed_ends.get(place[1])):
            return range(0)
        return range(max(partition.checked, partition.first_new), min(end, self._end(place)))

    @property
    def has_unchecked(self) -> bool:
        """Whether some new jobs may be delayed, and have no timers yet."""
        for topic in filter(None, map(self._topics.with_id, self.group.topics)):
            for number, end in topic.delayed_ends.items():
                if (offset := self.group.topics[topic.topic_id].offset(number)) is not None and offset < end:
                    place = topic.topic_id, number
                    if place not in self._partitions or self.unchecked(place):
                        return True
        return False

    def awaits_reports(self, now_s: float) -> bool:
        """Return whether this new leader still waits for workers to report the jobs that they hold."""
        return bool(self._silent) and now_s < self._begins_s

    def next_s(self, now_s: float) -> float:
        """Return when to dispatch next because a pause, rate limit or retry delay ends."""
        begins_s = self._begins_s if self.awaits_reports(now_s) else 0.0
        blocked_s = max(begins_s, self._paused_until_s, self._budget.next_s)
        if blocked_s > now_s:
            return blocked_s
        return min((partition.next_s for partition in self._active.values()), default=float("inf"))

    @property
    def is_idle(self) -> bool:
        """Whether the queue needs no periodic check, because it has no jobs to deliver and no timers."""
        if self._active or self._uncounted or self.timed_topics or (self._wants and self._backlog.total):
            return False
        if any(each.reopened for own in self.group.topics.values() for each in own.settled.values()):
            return False  # retention may have to delete them
        settings = self.group.settings
        return not settings.max_age_ms and settings.paused_for_ms in (0, FOR_EVER_MS)

    def credit_waits(self, since_ms: Callable[[int], int], now_s: float) -> None:
        for partition in self._active.values():
            partition.credit_waits(since_ms, now_s)

    def credit_pause(self, passed_ms: int, now_s: float) -> None:
        """Shorten a timed pause by the time that has passed since it began, perhaps under another leader."""
        left_ms = self.group.settings.paused_for_ms - passed_ms
        self._paused_until_s = min(self._paused_until_s, now_s + left_ms / 1000)

    def stop_reason(self, now_s: float) -> str:
        """Return how the circuit breaker or a partition's limit keeps jobs from workers, or ""."""
        if self.breaker.is_trying(self.group.settings) and now_s < self._paused_until_s:
            return f"the circuit breaker has paused it, because {REASON}"
        for place, partition in self._partitions.items():
            if self.is_source(place) and (limit := partition.limit_reached(self._end(place), now_s)):
                return f"partition {place[1]} of a topic has {limit}"
        return ""

    def withholds_jobs(self, member_id: int, now_s: float) -> bool:
        """After a dispatch, return whether a worker would get more jobs but for a limit or the breaker.

        An operator's pause does not count, nor does `max_in_flight` if only this worker can make space.
        """
        topic_ids, is_trying = (
            self._read.get(member_id, frozenset()),
            self.breaker.is_trying(self.group.settings),
        )
        if now_s < self._paused_until_s and not is_trying:
            return False
        for place, partition in self._partitions.items():
            if place[0] in topic_ids and partition.limit_reached(self._end(place), now_s):
                return True
        most, total = self.group.settings.max_in_flight, sum(self._loads.values())
        is_limited = is_trying or self._budget.next_s > now_s or self._loads[member_id] < most <= total
        return is_limited and self._backlog.has_any(topic_ids)

    def is_pause_over(self, now_s: float) -> bool:
        """Return whether a user paused the queue for a limited time, and that time has now elapsed."""
        settings = self.group.settings
        is_over = settings.paused_for_ms != 0 and self._paused_until_s <= now_s
        return is_over and not self.breaker.is_trying(settings)

    @property
    def partitions(self) -> dict[PartitionKey, QueuePartition]:
        """The delivery state by (topic id, partition). In all other partitions, every open job is new."""
        return self._partitions

    @property
    def uncounted(self) -> int:
        """The number of partitions whose jobs the next dispatch must count, besides the active ones."""
        return len(self._uncounted)

    def places(self) -> list[PartitionKey]:
        """Return all partitions of the queue's topics."""
        topics = self.group.topics
        return [(topic_id, number) for topic_id in topics for number in range(len(topics[topic_id]))]

    def partition(self, place: PartitionKey, now_s: float) -> QueuePartition:
        """Return the state of a partition in which the queue has an offset. Changes to it may not be kept."""
        known = self._partitions.get(place)
        return known or QueuePartition(self.group.topics[place[0]], place[1], self._loads, now_s)

    def granted_at(self, place: PartitionKey) -> int | None:
        """Return when the queue's offset in a partition was last set or reset, or None if it has none."""
        topic_id, number = place
        ownership = self.group.topics.get(topic_id)
        if ownership is None or number >= len(ownership) or ownership.offset(number) is None:
            return None
        return ownership.granted_at[number]

    def is_source(self, place: PartitionKey) -> bool:
        """Return whether workers get jobs from this partition; False if it holds hidden jobs."""
        topic = self._topics.with_id(place[0])
        return topic is not None and queue_id_of(topic) is None

    def has_open_records(self, place: PartitionKey) -> bool:
        """Return whether a partition has jobs that are not completed yet."""
        ownership = self.group.topics[place[0]]
        return (ownership.offset(place[1]) or 0) < self._end(place) or place[1] in ownership.settled

    def _checked_end(self, place: PartitionKey, partition: QueuePartition) -> int:
        """Return the offset up to which new jobs may be dispatched: the first that may be delayed."""
        topic = self._topics.with_id(place[0])
        if topic is None:
            return 0
        end = topic.partitions[place[1]].stable_offset
        if topic.delayed_ends:
            first = max(partition.checked, partition.first_new)
            if first < topic.delayed_ends.get(place[1], 0):
                return min(first, end)
        return end

    def _end(self, place: PartitionKey) -> int:
        topic = self._topics.with_id(place[0])
        return topic.partitions[place[1]].stable_offset if topic is not None else 0

    def _next(self, member_id: int, most: int, now_s: float) -> Job | None:
        """Take up to `most` ready jobs for a worker, choosing the topic by weighted fair scheduling."""
        with closing(self._backlog.in_turn(self._read.get(member_id, frozenset()))) as places:
            for place in places:
                partition = self._activate(place, now_s)
                topic, end = self._topics.with_id(place[0]), self._checked_end(place, partition)
                assert topic is not None, f"queue {self.group.name} must not read deleted topic {place[0]}"
                isolated = partition.has_isolated and not any(
                    member_id in each.isolating for each in self._active.values()
                )
                records = partition.give(member_id, most, end, now_s, self._until_s(now_s), isolated=isolated)
                self._backlog.count(place, partition.ready(end, now_s))
                if records is not None:
                    self._backlog.serve(place, records.count / weight_of(self.group.settings, topic.name))
                    return Job(member_id, place, partition.granted_at, records)
        return None

    def _count_ready(self, now_s: float) -> None:
        """Recount the ready jobs of recently active partitions, and stop scanning those that went idle."""
        for place in self._uncounted:
            if place in self._partitions or self.granted_at(place) is not None:
                self._activate(place, now_s)
        self._uncounted.clear()
        self.to_schedule = []
        for place, partition in list(self._active.items()):
            if self.is_source(place):
                end = self._checked_end(place, partition)
                self._backlog.count(place, partition.ready(end, now_s))
                is_unchecked = end < self._end(place) or place[1] in self.group.topics[place[0]].unsearched
                if partition.is_crowded or (is_unchecked and (self.lists or partition.may_read_ahead(end))):
                    self.to_schedule.append(place)
                is_active = bool(partition.in_flight) or partition.next_s < float("inf") or is_unchecked
            else:
                partition.ready(0, now_s)  # retries become due
                is_active = self.has_open_records(place)
            if not is_active:
                del self._active[place]
                if partition.is_blank:
                    del self._partitions[place]

    def _follow_pause(self, now_s: float) -> None:
        """If the queue's pause setting has changed, compute when the pause ends, counting from now."""
        settings = self.group.settings
        pause = settings.paused_for_ms, settings.pause_reason, self.group.paused_stamp
        if pause != self._pause:
            self._pause = pause
            for_ever = settings.paused_for_ms == FOR_EVER_MS
            self._paused_until_s = float("inf") if for_ever else now_s + settings.paused_for_ms / 1000

    def _until_s(self, now_s: float) -> float:
        return now_s + (self.group.settings.handler_timeout_ms or HANDLER_TIMEOUT_MS) / 1000


class _Budget:
    """Limits dispatching by the number of records in flight, and by a rate."""

    def __init__(self, now_s: float) -> None:
        self.next_s = 0.0  # when dispatching may resume
        self._spent = 0.0  # records dispatched in the current second
        self._at_s = now_s

    def most(self, settings: entry_pb2.GroupSettings, in_flight: int, now_s: float) -> int:
        """Return how many records may be dispatched now."""
        most = settings.max_in_flight - in_flight if settings.max_in_flight else 2**63
        if settings.max_per_second:
            self._spent = max(0.0, self._spent - (now_s - self._at_s) * settings.max_per_second)
            most = min(most, int(settings.max_per_second - self._spent))
            self.next_s = now_s + 1 / settings.max_per_second if most <= 0 else 0.0
        else:
            self._spent = self.next_s = 0.0
        self._at_s = now_s
        return most

    def spend(self, records: int) -> None:
        """Count dispatched jobs against the queue's rate limit."""
        self._spent += records


def weight_of(settings: entry_pb2.GroupSettings, topic: str) -> int:
    """Return a topic's weight: its own, or else that of the longest pattern that matches it."""
    weights = settings.weights
    if not weights:
        return 1
    if topic in weights:
        return max(1, weights[topic])
    matching = (each for each in weights if "*" in each and fnmatchcase(topic, each))
    longest = max(sorted(matching), key=len, default=None)
    return 1 if longest is None else max(1, weights[longest])


def _jobs(place: PartitionKey, partition: QueuePartition, held: Iterable[tuple[int, InFlight]]) -> list[Job]:
    return [
        Job(each.member_id, place, partition.granted_at, Range(offset, 1, each.attempt))
        for offset, each in held
    ]


def _offsets(job: Job) -> range:
    return range(job.records.first, job.records.first + job.records.count)
