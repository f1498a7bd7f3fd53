"""QueuePartition: the leader's unreplicated state for one partition of a queue."""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import dataclass
from typing import Final, NamedTuple

from quorumlog.node.machine.group.ownership import Ownership
from quorumlog.node.machine.group.settled import Run, Settled, runs_of
from quorumlog.proto import entry_pb2

MAX_SETTLED: Final = 4_096  # runs and failed records: half of the state's limit
MAX_IN_HAND: Final = 2_048
CROWDED: Final = MAX_SETTLED // 2  # from here on, the jobs that wait for a retry get timers
READ_AHEAD: Final = MAX_SETTLED // 4  # from here on, the leader looks for delayed jobs only if it must

_NOTHING: Final = Settled()


@dataclass(frozen=True, slots=True)
class Range:
    """Jobs at consecutive offsets, with the same attempt number, that are delivered together."""

    first: int
    count: int
    attempt: int
    is_suspect: bool = False  # see QueuePartition
    # As a worker reports them when it reconnects:
    held_s: float = 0.0  # since it got the jobs
    timed_s: float = 0.0  # since their handler timeout last started


class InFlight(NamedTuple):
    """The worker that holds a delivered job, the attempt number, and when it got and must finish it."""

    member_id: int  # 0: the leader itself, which settles it
    attempt: int
    since_s: float  # negative if an earlier leader delivered it
    until_s: float
    is_begun: bool = False  # tracked only for suspects


class QueuePartition:
    """Tracks the delivery state of each job in one partition of a queue, in the leader's memory.

    Each job from the queue's committed offset on is in one of these states:

        done       its acknowledgement is committed
        in flight  a worker holds it
        waiting    it has failed, and a retry is scheduled
        ready      its retry is due, or a worker has returned it
        new        this leader has not seen it yet (from `next_offset` on, except those in `_apart`)

    A job with a timer counts as done. When its timer ends, it is *reopened*, and has these states again.

    When a worker dies, one of its jobs may have crashed it, but most were only prefetched. So a crash counts
    as a failed attempt only after it has been narrowed down to one job:

    1. The dead worker's jobs become *suspects*. Workers must announce when they start a suspect.
    2. If a worker dies after starting a suspect, that job is *isolated*: no worker holds two such jobs.
    3. If a worker dies after starting an isolated job, the attempt counts as failed.
    """

    def __init__(self, ownership: Ownership, partition: int, loads: Counter[int], now_s: float) -> None:
        """Load a partition's job state. `loads` counts each worker's in-flight jobs in the whole queue."""
        self.granted_at = ownership.granted_at[partition]
        self.next_offset = ownership.offset(partition) or 0
        self.checked = 0  # no new job before this offset has to wait: see JobScheduler
        self.in_flight: dict[int, InFlight] = {}  # changed by _hold() and _release() alone
        self._loads = loads
        self._ownership = ownership
        self._partition = partition
        self._ready: list[int] = []
        self._waiting: list[tuple[float, int]] = []  # by time; only those in `_due` are valid
        self._due: dict[int, float] = {}
        self._apart: list[int] = []
        self._lead = 0  # of reopened jobs over new ones, in deliveries; they take turns
        self._suspects: set[int] = set()
        self._isolated: set[int] = set()  # the suspects that are isolated
        for offset, failure in self._settled.failed.items():
            self._wait(offset, now_s + failure.delay_ms / 1000)
            heapq.heappush(self._apart, offset)
        self._ready = sorted(self._settled.reopened.keys() - self._due.keys())
        self._inherited = list(self._due)  # from an earlier leader: part of their time may have passed

    @property
    def _settled(self) -> Settled:
        return self._ownership.settled.get(self._partition, _NOTHING)

    @property
    def _offset(self) -> int:
        return self._ownership.offset(self._partition) or 0

    @property
    def first_new(self) -> int:
        """The first offset that this leader has not dispatched."""
        return max(self.next_offset, self._offset)

    @property
    def reopened(self) -> Collection[int]:
        """The offsets of the jobs that are open again."""
        return self._settled.reopened.keys()

    @property
    def is_blank(self) -> bool:
        """Whether every open job is new, so that a new QueuePartition could replace this one."""
        if self.in_flight or self._ready or self._waiting or self._suspects or self._settled:
            return False
        return max(self.next_offset, self.checked) <= self._offset

    @property
    def is_full(self) -> bool:
        """Whether the list of failed and out-of-order acknowledged jobs is full, so new jobs must wait."""
        return len(self._settled) >= MAX_SETTLED

    @property
    def is_crowded(self) -> bool:
        """Whether jobs that wait for a retry take so much space that they may soon hold up others."""
        if not self._due or self._inherited:
            return False
        settled = self._settled
        return len(settled) >= CROWDED or any(offset in self._due for offset in settled.reopened)

    def limit_reached(self, end: int, now_s: float) -> str:
        """Return the limit that keeps some jobs before `end` from being delivered, or ""."""
        if self.is_full and max(self.first_new, self._settled.last_end) < end:
            return f"reached the limit of {MAX_SETTLED} failed jobs and out-of-order acknowledgements"
        if len(self.in_flight) >= MAX_IN_HAND and self.count_ready(end, now_s):
            return f"reached the limit of {MAX_IN_HAND} jobs in flight"
        return ""

    def may_read_ahead(self, end: int) -> bool:
        """Return whether there is space to pass the delayed jobs from `end` on, or no other job to give."""
        size = len(self._settled)
        return size < READ_AHEAD or (size < MAX_SETTLED and self._settled.done_until(self.first_new) >= end)

    def is_untouched(self, offset: int) -> bool:
        """Return whether a job is open, and no worker has had it."""
        settled = self._settled
        is_known = offset in self.in_flight or offset in settled.failed or offset in settled.reopened
        return self._is_open(offset) and not is_known

    @property
    def next_s(self) -> float:
        """The time at which the next retry is due."""
        return self._waiting[0][0] if self._waiting else float("inf")

    @property
    def waiting(self) -> dict[int, float]:
        """The failed records that wait for a retry, and when each is due."""
        return {offset: at_s for offset, at_s in self._due.items() if self._is_open(offset)}

    def attempt(self, offset: int) -> int:
        """Return the number of the next attempt at a record."""
        failure = self._settled.failed.get(offset)
        return 1 if failure is None else failure.attempts + 1

    def has(self, member_id: int, offset: int) -> bool:
        """Return whether this member holds the record."""
        held = self.in_flight.get(offset)
        return held is not None and held.member_id == member_id

    @property
    def isolating(self) -> set[int]:
        """The ids of the workers that hold a job suspected of having crashed another worker."""
        return {self.in_flight[offset].member_id for offset in self._isolated if offset in self.in_flight}

    @property
    def has_isolated(self) -> bool:
        """Whether any job is suspected of crashing workers, because it was running when its worker died."""
        return bool(self._isolated)

    def ready(self, end: int, now_s: float) -> int:
        """Estimate how many records can be dispatched. `end` is the partition's end."""
        while self._waiting and self._waiting[0][0] <= now_s:
            at_s, offset = heapq.heappop(self._waiting)
            if self._due.get(offset) == at_s:
                del self._due[offset]
                heapq.heappush(self._ready, offset)
        return len(self._ready) + max(0, self._new_until(end) - self.first_new)

    def count_ready(self, end: int, now_s: float) -> int:
        """Count the jobs that wait only for a worker. Unlike ready(), it is exact, and takes longer."""
        self.ready(end, now_s)
        busy = sum(map(self._is_open, self.in_flight.keys() | self._due.keys()))
        return max(0, end - self._offset - self._settled.done_count - busy)

    def first_ready(self, end: int, most: int) -> list[int]:
        """Return the first `most` offsets before `end` whose jobs are ready for delivery."""
        found = {offset for offset in self._ready if self.is_free(offset)}
        offset = self._settled.done_until(self.first_new)
        while offset < end and len(found) < most:
            if offset not in self.in_flight and offset not in self._due:
                found.add(offset)
            offset = self._settled.done_until(offset + 1)
        return sorted(found)[:most]

    # Dispatching and returning.

    def give(
        self, member_id: int, most: int, end: int, now_s: float, until_s: float, *, isolated: bool
    ) -> Range | None:
        """Assign up to `most` consecutive jobs before offset `end` to a worker. Return them, or None.

        A job that is suspected of crashing workers is assigned only if `isolated` is true.
        """
        most = min(most, MAX_IN_HAND - len(self.in_flight))
        if most <= 0:
            return None
        is_reopened = bool(self._ready) and self._ready[0] in self._settled.reopened
        found = self._take_new(most, end) if is_reopened and self._lead > 0 else None
        found = found or self._take_ready(most, isolated=isolated) or self._take_new(most, end)
        if found is not None:
            if is_reopened:
                self._lead = (
                    min(self._lead, 0) + found.count
                    if found.first in self._settled.reopened
                    else self._lead - found.count
                )
            offsets = range(found.first, found.first + found.count)
            assert self.in_flight.keys().isdisjoint(offsets), (
                f"jobs in flight must not be dispatched: {found}"
            )
            self.take(member_id, found, now_s, until_s)
        return found

    def take(self, member_id: int, records: Range, now_s: float, until_s: float) -> None:
        """Mark these jobs as held by a worker, with the processing deadline `until_s`."""
        held = InFlight(member_id, records.attempt, now_s, until_s)
        for offset in range(records.first, records.first + records.count):
            self._hold(offset, held)

    def held(self, member_id: int, records: Range, end: int, now_s: float, until_s: float) -> Iterator[Range]:
        """Register the jobs that a reconnected worker claims to hold, and yield those that it may not keep.

        A claim fails if the job was reassigned, is completed or has failed since, or is not before `end`.
        """
        for offset in range(records.first, records.first + records.count):
            known = self.in_flight.get(offset)
            one = Range(offset, 1, records.attempt)
            is_its_own = known is not None and (known.member_id, known.attempt) == (member_id, one.attempt)
            is_unknown = self.next_offset <= offset < end or offset in self._settled.reopened
            is_free = known is None and is_unknown and self._is_open(offset)
            is_free = is_free and records.attempt >= self.attempt(offset)
            if is_its_own or (is_free and len(self.in_flight) < MAX_IN_HAND):
                held = known or InFlight(member_id, one.attempt, now_s - records.held_s, until_s)
                self._hold(offset, held._replace(until_s=until_s))
                self._due.pop(offset, None)  # an earlier leader saw that delay end
                if offset >= self.next_offset:
                    heapq.heappush(self._apart, offset)
            else:
                self.give_back(member_id, [offset])  # if a later attempt was in transit to it
                yield one

    def give_back(self, member_id: int, offsets: Iterable[int]) -> None:
        """Requeue jobs that a worker returns unprocessed, without counting a failed attempt."""
        for offset in offsets:
            held = self.in_flight.get(offset)
            if held is not None and held.member_id == member_id:
                self._release(offset)
                heapq.heappush(self._ready, offset)

    def extend(self, member_id: int, offsets: Iterable[int], until_s: float) -> None:
        """Move the processing deadline of a worker's jobs to `until_s`."""
        for offset in offsets:
            held = self.in_flight.get(offset)
            if held is not None and held.member_id == member_id:
                self.in_flight[offset] = held._replace(until_s=until_s)

    def begin(self, member_id: int, offsets: Iterable[int]) -> None:
        """Record that a worker has started these jobs, to identify the culprit if the worker crashes."""
        for offset in offsets:
            if self.has(member_id, offset):
                self.in_flight[offset] = self.in_flight[offset]._replace(is_begun=True)

    def overdue(self, members: Collection[int], connected: Collection[int], now_s: float) -> list[int]:
        """Return the jobs that timed out or crashed their worker. Requeue the other jobs of dead workers."""
        late = []
        for offset, held in list(self.in_flight.items()):
            if held.until_s > now_s and (held.member_id == 0 or held.member_id in members):
                continue
            is_lost = held.member_id != 0 and held.member_id not in connected
            if not self._is_open(offset):  # retention has deleted it
                self._release(offset)
            elif is_lost and not (held.is_begun and offset in self._isolated):
                self._suspects.add(offset)
                self._isolated.update([offset] * held.is_begun)
                self.give_back(held.member_id, [offset])
            else:
                late.append(offset)
        return late

    def drop_deleted(self, start: int) -> list[tuple[int, InFlight]]:
        """Forget the jobs before the committed offset. Return those in flight that are before `start`."""
        if not self.in_flight and not self._suspects:
            return []
        committed, reopened, deleted = self._offset, self._settled.reopened, []
        for offset in sorted(each for each in {*self.in_flight, *self._suspects} if each < committed):
            if offset not in reopened:
                if offset < start and offset in self.in_flight:
                    deleted.append((offset, self.in_flight[offset]))
                self._release(offset)
                self._clear(offset, offset + 1)
        return deleted

    def hold_back_retries(self, now_s: float, for_s: float, most: int) -> list[tuple[int, int, int, float]]:
        """If crowded, choose the latest retries to get timers, and keep them waiting for at least `for_s`.

        Returns the offset of each, its failed attempts, the time from which its age counts, and its wait.
        """
        if not self.is_crowded:
            return []
        settled, found = self._settled, []
        self._due = {offset: at_s for offset, at_s in self._due.items() if self._is_open(offset)}
        offsets = self._due.keys() if len(settled) >= CROWDED else self._due.keys() & settled.reopened.keys()
        for offset in heapq.nlargest(most, offsets - self.in_flight.keys(), key=self._due.__getitem__):
            at_s = self._due[offset]
            found.append(
                (offset, self.attempt(offset) - 1, settled.reopened.get(offset, 0), max(0.0, at_s - now_s))
            )
            self._wait(offset, max(at_s, now_s + for_s))
        return found

    def moved(self, closed: Iterable[int], reopened: Iterable[int]) -> Iterator[tuple[int, InFlight]]:
        """Forget the jobs that were closed, and queue the reopened ones. Yield the closed ones in flight."""
        for offset in closed:
            if (held := self.in_flight.get(offset)) is not None:
                self._release(offset)
                yield offset, held
            self._due.pop(offset, None)
            self._clear(offset, offset + 1)
        for offset in reopened:
            self._due.pop(offset, None)
            heapq.heappush(self._ready, offset)

    def withdraw(self, end: int, before_ms: int) -> list[Run]:
        """Stop dispatching new jobs before `end`, which have expired. Return the offset ranges to discard.

        Jobs that are already done or in flight are left out of the result. A reopened job with an age of its
        own is in it if that counts from `before_ms` or earlier.
        """
        taken = Settled(self._settled.runs)
        taken.passed = self._settled.passed.between(0, end)
        for offset in self.in_flight:
            taken.add((offset, offset + 1))
        runs, first = list[Run](), taken.done_until(self._offset)
        while first < end and len(runs) < READ_AHEAD:
            behind = min(taken.next_done(first) or end, end)
            runs.append((first, behind))
            first = taken.done_until(behind)
        self.next_offset = max(self.next_offset, end := min(first, end))
        expired = Settled(runs)
        for offset, since_ms in self._settled.reopened.items():
            if offset not in self.in_flight and (since_ms <= before_ms if since_ms else offset < end):
                expired.add((offset, offset + 1))
        return list(expired.runs)

    def settled(self, settle: entry_pb2.Settle, now_s: float) -> list[tuple[int, InFlight]]:
        """Forget acknowledged jobs, and schedule retries. Return the failed jobs that were in flight."""
        ended = []
        for first, end in runs_of(settle.first, settle.runs):
            for offset in _among(first, end, self.in_flight):
                self._release(offset)
            self._clear(first, end)
        for each in settle.failed:
            failure, held = self._settled.failed.get(each.offset), self.in_flight.get(each.offset)
            if failure is None or failure.attempts != each.attempts:
                continue  # it came late
            if held is None or held.attempt <= each.attempts:
                ended += [] if held is None else [(each.offset, held)]
                self._release(each.offset)
                self._wait(each.offset, now_s + failure.delay_ms / 1000)  # of two reports, the first counts
                if each.offset >= self.next_offset:
                    heapq.heappush(self._apart, each.offset)
        return ended

    def credit_waits(self, since_ms: Callable[[int], int], now_s: float) -> None:
        """After a failover, shorten each failed job's retry delay by the time that it has already waited.

        `since_ms` returns the milliseconds that have elapsed since a given timestamp.
        """
        inherited, self._inherited = self._inherited, []
        for offset in inherited:
            failure = self._settled.failed.get(offset)
            if failure is not None and offset in self._due:
                passed_ms = min(since_ms(failure.since_ms), failure.delay_ms)
                self._wait(offset, min(self._due[offset], now_s + (failure.delay_ms - passed_ms) / 1000))

    def close(self) -> None:
        """Forget all jobs in flight, because the queue's offset was reset or the topic was deleted."""
        for offset in list(self.in_flight):
            self._release(offset)

    def _clear(self, first: int, end: int) -> None:
        """Stop suspecting these jobs of crashing their worker."""
        if self._suspects:
            self._suspects.difference_update(_among(first, end, self._suspects))
            self._isolated.difference_update(_among(first, end, self._isolated))

    def _hold(self, offset: int, held: InFlight) -> None:
        self._release(offset)
        self.in_flight[offset] = held
        self._loads[held.member_id] += 1

    def _release(self, offset: int) -> None:
        held = self.in_flight.pop(offset, None)
        if held is not None:
            self._loads[held.member_id] -= 1
            if not self._loads[held.member_id]:
                del self._loads[held.member_id]

    # Choosing the next records.

    def _wait(self, offset: int, until_s: float) -> None:
        self._due[offset] = until_s
        heapq.heappush(self._waiting, (until_s, offset))

    def _is_open(self, offset: int) -> bool:
        return self._settled.is_open(offset, self._offset)

    def is_free(self, offset: int) -> bool:
        """Return whether a job is open, and neither in flight nor waiting for its retry."""
        return offset not in self.in_flight and offset not in self._due and self._is_open(offset)

    def _new_until(self, end: int) -> int:
        """Return how far new jobs may be given. If full, only those whose completion joins two runs."""
        return min(end, self._settled.last_end) if self.is_full else end

    def _take_ready(self, most: int, *, isolated: bool) -> Range | None:
        """Remove and return up to `most` consecutive jobs that await redelivery, or None if there are none.

        Jobs that may have crashed a worker must run alone, and are returned only if `isolated` is true.
        """
        found, passed = None, []
        while self._ready and found is None:
            first = heapq.heappop(self._ready)
            if not self.is_free(first):
                continue
            if first in self._isolated and not isolated:
                passed.append(first)
                continue
            end = first + 1
            while self._ready and self._ready[0] == end < first + most and self._extends_range(end, first):
                heapq.heappop(self._ready)
                end += 1
            found = Range(first, end - first, self.attempt(first), first in self._suspects)
        for offset in passed:
            heapq.heappush(self._ready, offset)
        return found

    def _extends_range(self, offset: int, first: int) -> bool:
        """Return whether the job at `offset` can be redelivered in one batch with the job at `first`."""
        is_free = self.is_free(offset)
        is_alike = (offset in self._suspects) == (first in self._suspects)
        is_shared = self._isolated.isdisjoint((first, offset))
        return is_free and is_alike and is_shared and self.attempt(offset) == self.attempt(first)

    def _take_new(self, most: int, end: int) -> Range | None:
        settled, end = self._settled, self._new_until(end)
        first = settled.done_until(self.first_new)
        while self._apart and self._apart[0] <= first:
            if heapq.heappop(self._apart) == first:
                first = settled.done_until(first + 1)
        self.next_offset = first
        bounds = [first + most, end, settled.next_done(first) or end, *self._apart[:1]]
        behind = min(bounds)
        if behind <= first:
            return None
        self.next_offset = behind
        return Range(first, behind - first, 1)


def _among(first: int, end: int, offsets: Collection[int]) -> Iterable[int]:
    """Return the members of `offsets` in [first, end), or that whole range if it is quicker to iterate."""
    if end - first <= len(offsets):
        return range(first, end)
    return [offset for offset in offsets if first <= offset < end]
