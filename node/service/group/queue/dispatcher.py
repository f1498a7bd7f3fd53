"""Decides which worker gets which jobs of one queue. It does no I/O.

Jobs in flight are tracked only in the leader's memory. After a failover, the new leader dispatches nothing
until all workers have reported the jobs that they hold, or until HELLO_S has passed. So a failover redelivers
a job only if its worker has failed or reconnects too late.

To keep idle partitions free of cost, only *active* ones are examined: those with jobs that are in flight,
delayed or waiting for a retry, and those with an append or acknowledgement since the last dispatch. A
partition has a QueuePartition only while the leader knows more about it than its committed offset. Objects
for all partitions of all queues could take a gigabyte, and each full garbage collection would take seconds.
"""

from __future__ import annotations

import heapq
from collections import Counter, deque
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import closing
from fnmatch import fnmatchcase
from typing import Final, NamedTuple

from quorumlog.node.machine.group.group import Group
from quorumlog.node.machine.group.job_moves import JobChange
from quorumlog.node.machine.group.ownership import Ownership
from quorumlog.node.machine.group.settled import Run
from quorumlog.node.machine.topics import Topics
from quorumlog.node.service.group.assignors import PartitionKey
from quorumlog.node.service.group.queue.queue_partition import QueuePartition, Range
from quorumlog.node.service.group.subscribers import Subscribers
from quorumlog.proto import entry_pb2
from quorumlog.proto.delays import PREFIX, READY, topic_of
from quorumlog.proto.protocol import FOR_EVER_MS, HANDLER_TIMEOUT_MS

HELLO_S: Final = 3.0
WANT_MAX: Final = 1_000
_SETTLE_S: Final = 5.0  # the leader retries its own settle if it is not applied by then
DEAD_MAX: Final = 100  # per WINDOW_S
WINDOW_S: Final = 60.0
PAUSE_MS: Final = 300_000
REASON: Final = f"more than {DEAD_MAX} jobs a minute became dead letters"
_ASK_S: Final = 5.0  # a proposal is repeated if it is not applied by then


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


class CircuitBreaker:
    """Pauses a queue whose jobs all fail, so that an outage does not drain it into the dead letters.

    After the pause one job is tried. If it fails, the queue pauses again.
    """

    def __init__(self) -> None:
        self._dead: deque[float] = deque()  # the times of recent dead letters
        self._wants: bool | None = None  # whether the queue should be paused
        self._asked_s = float("-inf")

    def is_trying(self, settings: entry_pb2.GroupSettings) -> bool:
        """Return whether the circuit breaker is open or half-open, so at most one trial job may run."""
        return settings.pause_reason == REASON

    def settled(self, settle: entry_pb2.Settle, now_s: float) -> None:
        """Count job successes, failures and dead letters, to decide whether to pause or resume the queue."""
        if settle.given_up == entry_pb2.DEAD:
            self._dead.append(now_s)
            while self._dead[0] < now_s - WINDOW_S:
                self._dead.popleft()
            if len(self._dead) > DEAD_MAX:
                self._wants = True
        elif settle.failed:
            self._wants = True if self._wants is None else self._wants
        elif settle.runs and not settle.given_up:
            self._wants = False

    def desired_settings(
        self, settings: entry_pb2.GroupSettings, now_s: float
    ) -> entry_pb2.GroupSettings | None:
        """Return new queue settings if the circuit breaker wants to pause or resume the queue, or None."""
        wants, self._wants = self._wants, None
        is_paused = self.is_trying(settings)
        should = wants if is_paused else wants and len(self._dead) > DEAD_MAX
        if should is None or (not is_paused and not should) or now_s < self._asked_s + _ASK_S:
            return None
        self._asked_s = now_s
        self._dead.clear()
        changed = entry_pb2.GroupSettings()
        changed.CopyFrom(settings)
        # The number differs from the last one, which identifies a new pause.
        pause_ms = PAUSE_MS + (settings.paused_for_ms == PAUSE_MS)
        changed.paused_for_ms, changed.pause_reason = (pause_ms, REASON) if should else (0, "")
        return changed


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
        self._seen: dict[int, bytes] = {}  # topic id -> its offsets and grants at the last changed()
        self.topic_ids = frozenset[int]()  # the topics for which appended() must be called
        self._loads = Counter[int]()  # records in flight, by member
        self._wants: dict[int, int] = {}  # connected member's id -> its limit of records in flight
        self._silent = set(group.members)  # members that have not reported their jobs
        self._begins_s = now_s + HELLO_S
        self._read: dict[int, frozenset[int]] = {}  # member id -> ids of its topics
        self._budget = _Budget(now_s)
        self.breaker = CircuitBreaker()
        self._pause: tuple[int, str] = 0, ""  # as the settings say
        self._paused_until_s = 0.0
        self.changed(now_s)

    # Members.

    def want(self, member_id: int, records: int) -> None:
        """Set the maximum number of jobs that a worker may have in flight."""
        self._wants[member_id] = min(records, WANT_MAX)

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
            for lost in partition.held(member_id, job.records, self._end(job.place), self._until_s(now_s)):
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
        """Adopt the queue's new workers, settings and offsets. Return the jobs revoked by an offset reset."""
        group, lost = self.group, list[Job]()
        self._silent &= group.members.keys()
        self._wants = {member: count for member, count in self._wants.items() if member in group.members}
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
                self._close(place)
        self.timed_topics = [topic_id for topic_id, each in group.topics.items() if each.timers is not None]
        self._follow_subscriptions()
        self._follow_pause(now_s)
        return lost

    def appended(self, place: PartitionKey) -> None:
        """Note that a partition may have new records."""
        self._uncounted[place] = None

    def settled(self, settle: entry_pb2.Settle, now_s: float) -> None:
        """Update the delivery state after job acknowledgements or failures were committed."""
        place = settle.topic_id, settle.partition
        if self.granted_at(place) == settle.granted_at:
            self._activate(place, now_s).settled(settle, now_s)
            self.breaker.settled(settle, now_s)

    def moved(self, change: JobChange, now_s: float) -> list[Job]:
        """Follow jobs that have got timers, or were reopened or cancelled. Return those that workers lose."""
        place = change.topic_id, change.partition
        if self.granted_at(place) is None:
            return []
        if change.topic_id not in self.timed_topics and self.group.topics[change.topic_id].timers is not None:
            self.timed_topics.append(change.topic_id)
        partition = self._activate(place, now_s)
        closed = partition.moved([*change.closed, *change.deleted], change.reopened)
        return [
            Job(held.member_id, place, partition.granted_at, Range(offset, 1, held.attempt))
            for offset, held in closed
        ]

    def _follow_topic(self, topic_id: int, ownership: Ownership, now_s: float) -> Iterator[Job]:
        """Sync the queue with a topic's partitions and offsets. Yield the jobs revoked by an offset reset."""
        for number in range(len(ownership)):
            place, offset = (topic_id, number), ownership.offset(number)
            if (known := self._partitions.get(place)) is not None:
                if known.granted_at == ownership.granted_at[number]:
                    known.drop_deleted()
                else:
                    for each, held in known.in_flight.items():
                        yield Job(held.member_id, place, known.granted_at, Range(each, 1, held.attempt))
                    self._close(place)
            if number in ownership.settled:  # the delays of its failed jobs begin now
                self._activate(place, now_s)
            elif offset is not None and offset < self._end(place):
                self.appended(place)
            else:
                self._backlog.count(place, 0)

    def _activate(self, place: PartitionKey, now_s: float) -> QueuePartition:
        """Return the state of a partition in which the queue has an offset, and keep it while it matters."""
        partition = self._active[place] = self._partitions[place] = self.partition(place, now_s)
        return partition

    def _close(self, place: PartitionKey) -> None:
        self._partitions.pop(place).close()
        self._active.pop(place, None)

    def _follow_subscriptions(self) -> None:
        """Revoke jobs of topics that a member has unsubscribed from, and activate newly subscribed topics."""
        subscribers, read = self._subscribers.of(self.group), dict[int, list[int]]()
        for topic_id, members in subscribers.items():
            for member_id in members:
                read.setdefault(member_id, []).append(topic_id)
        self._read = {member_id: frozenset(topic_ids) for member_id, topic_ids in read.items()}
        for (topic_id, _), partition in self._active.items():
            for offset, held in list(partition.in_flight.items()):
                if held.member_id in self.group.members and topic_id not in self._read.get(
                    held.member_id, ()
                ):
                    partition.give_back(held.member_id, [offset])
        lanes = self._topics.named(topic_of(self.group.group_id))
        read_ahead = [
            each.topic_id
            for each in map(self._topics.with_id, self.group.topics)
            if each and each.delayed_ends
        ]
        before = self.topic_ids
        self.topic_ids = frozenset([*subscribers, *read_ahead, *([lanes.topic_id] if lanes else [])])
        for topic in filter(None, map(self._topics.with_id, sorted(self.topic_ids - before))):
            offsets = self.group.topics[topic.topic_id].offsets if topic.topic_id in self.group.topics else ()
            for number, (stored, each) in enumerate(zip(offsets, topic.partitions, strict=False)):
                if stored <= each.next_offset:  # the column has the offset plus one
                    self.appended((topic.topic_id, number))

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
        hungry = [member for member, wanted in self._wants.items() if wanted > in_flight[member]]
        if not hungry:
            return
        self._backlog.begin_round()
        total = sum(in_flight.values())
        most = self._budget.most(self.group.settings, total, now_s)
        if self.breaker.is_trying(self.group.settings):
            most = min(most, 1 - total)
        while self._backlog.total and hungry and most > 0:
            share = max(1, self._backlog.total // len(hungry))
            for member_id in list(hungry):
                wanted = min(self._wants[member_id] - in_flight[member_id], share, most)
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
                attempt = partition.attempt(offset)
                yield self.take_over(place, Range(offset, 1, attempt), now_s)

    def take_over(self, place: PartitionKey, records: Range, now_s: float) -> Job:
        """Withhold jobs from all workers for a limited time, while the leader replicates their outcome."""
        partition = self._activate(place, now_s)
        partition.take(0, records, now_s + _SETTLE_S)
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
        settings = self.group.settings
        return not settings.max_age_ms and settings.paused_for_ms in (0, FOR_EVER_MS)

    def credit_waits(self, since_ms: Callable[[int], int], now_s: float) -> None:
        for partition in self._active.values():
            partition.credit_waits(since_ms, now_s)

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
        """Return whether workers get jobs from this partition; False if it holds jobs that are not due."""
        topic = self._topics.with_id(place[0])
        return topic is not None and (place[1] == READY or not topic.name.startswith(PREFIX))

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
                records = partition.give(member_id, most, end, self._until_s(now_s), isolated=isolated)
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
                is_unchecked = end < self._end(place)
                if partition.is_crowded or (is_unchecked and partition.may_read_ahead(end)):
                    self.to_schedule.append(place)
                is_active = bool(partition.in_flight) or partition.next_s < float("inf") or is_unchecked
            else:
                is_active = self.has_open_records(place)
            if not is_active:
                del self._active[place]
                if partition.is_blank:
                    del self._partitions[place]

    def _follow_pause(self, now_s: float) -> None:
        """If the queue's pause setting has changed, compute when the pause ends, counting from now."""
        settings = self.group.settings
        pause = settings.paused_for_ms, settings.pause_reason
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


def _offsets(job: Job) -> range:
    return range(job.records.first, job.records.first + job.records.count)
