"""QueuePartition: what the leader knows of one partition of a queue beside the log."""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from typing import Final, NamedTuple

from quorumlog.machine.group.ownership import Ownership
from quorumlog.machine.group.settled import Run, Settled, runs_of
from quorumlog.proto import entry_pb2

MAX_SETTLED: Final = 4_096  # runs and failed records: half of what the state takes
MAX_IN_HAND: Final = 2_048

_NOTHING: Final = Settled()


@dataclass(frozen=True, slots=True)
class Range:
    """Consecutive records that a member gets."""

    first: int
    count: int
    attempt: int


class InHand(NamedTuple):
    """Who has a record, and until when."""

    member_id: int  # 0: the leader itself, which settles it
    attempt: int
    until_s: float


class QueuePartition:
    """See the module. Times are those of a LeaseClock.

    A record from the queue's offset on is in one of these states:

        done     the log says so
        in hand  of a member
        waiting  it has failed, and its next attempt has a time
        ready    that time has come, or a member has given it back
        new      this leader has not looked at it: from `next_offset` on, but for those `_apart`

    A record that was lost together with its member is given out alone, and one of them to a member at a time:
    so the others that were lost with it do not count as failed again.
    """

    def __init__(self, ownership: Ownership, partition: int, loads: Counter[int], now_s: float) -> None:
        """`loads`: how many records each member has in hand, in all partitions."""
        self.granted_at = ownership.granted_at[partition]
        self.next_offset = ownership.offset(partition) or 0
        self.in_hand: dict[int, InHand] = {}  # changed by _hold() and _let_go() alone
        self._loads = loads
        self._ownership = ownership
        self._partition = partition
        self._ready: list[int] = []
        self._waiting: list[tuple[float, int]] = []  # by time; those count that are in `_due`
        self._due: dict[int, float] = {}
        self._apart: list[int] = []
        self._lost: set[int] = set()  # together with their member
        for offset, failure in self._settled.failed.items():
            self._wait(offset, now_s + failure.delay_ms / 1000)
            heapq.heappush(self._apart, offset)
        self._inherited = list(self._due)  # from an earlier leader: part of their time may have passed

    @property
    def _settled(self) -> Settled:
        return self._ownership.settled.get(self._partition, _NOTHING)

    @property
    def _offset(self) -> int:
        return self._ownership.offset(self._partition) or 0

    @property
    def first_new(self) -> int:
        """The first offset that this leader has not given out."""
        return max(self.next_offset, self._offset)

    @property
    def is_full(self) -> bool:
        """Is there too much that waits for others? Then nothing new is given out, only what was before."""
        return len(self._settled) >= MAX_SETTLED

    @property
    def next_s(self) -> float:
        """When the next attempt at a record may begin."""
        return self._waiting[0][0] if self._waiting else float("inf")

    @property
    def waiting(self) -> dict[int, float]:
        """The records that have failed and wait, and when their time comes."""
        return {offset: at_s for offset, at_s in self._due.items() if self._is_open(offset)}

    def attempt(self, offset: int) -> int:
        """Return the number of the next attempt at a record."""
        failure = self._settled.failed.get(offset)
        return 1 if failure is None else failure.attempts + 1

    def has(self, member_id: int, offset: int) -> bool:
        """Does this member have the record?"""
        held = self.in_hand.get(offset)
        return held is not None and held.member_id == member_id

    def ready(self, end: int, now_s: float) -> int:
        """Return about how many records can be given out; `end`: of the partition."""
        while self._waiting and self._waiting[0][0] <= now_s:
            at_s, offset = heapq.heappop(self._waiting)
            if self._due.get(offset) == at_s:
                del self._due[offset]
                heapq.heappush(self._ready, offset)
        return len(self._ready) + (0 if self.is_full else max(0, end - self.first_new))

    def first_ready(self, end: int, most: int) -> list[int]:
        """Return the first records that can be given out; `end`: of the partition. See ready()."""
        found = {offset for offset in self._ready if self._is_open(offset)}
        offset = self._settled.done_until(self.first_new)
        while offset < end and len(found) < most:
            if offset not in self.in_hand and offset not in self._due:
                found.add(offset)
            offset = self._settled.done_until(offset + 1)
        return sorted(found)[:most]

    # Coming and going.

    def give(self, member_id: int, most: int, end: int, until_s: float) -> Range | None:
        """Give records to a member: at most so many, below `end`; None: there are none for it."""
        most = min(most, MAX_IN_HAND - len(self.in_hand))
        if most <= 0:
            return None
        found = self._take_ready(member_id, most) or self._take_new(most, end)
        if found is not None:
            offsets = range(found.first, found.first + found.count)
            assert self.in_hand.keys().isdisjoint(offsets), f"{found} is given out twice"
            self.take(member_id, found, until_s)
        return found

    def take(self, member_id: int, records: Range, until_s: float) -> None:
        """Note that a member has these records."""
        held = InHand(member_id, records.attempt, until_s)
        for offset in range(records.first, records.first + records.count):
            self._hold(offset, held)

    def held(self, member_id: int, records: Range, end: int, until_s: float) -> Iterator[Range]:
        """Note what a member has brought from its last stream. Yield what is another's, or done, by now.

        `end`: of the partition. A member may claim anything.
        """
        for offset in range(records.first, records.first + records.count):
            known = self.in_hand.get(offset)
            one = Range(offset, 1, records.attempt)
            is_its_own = known is not None and known.member_id == member_id
            is_free = known is None and self.next_offset <= offset < end and self._is_open(offset)
            if is_its_own or (is_free and len(self.in_hand) < MAX_IN_HAND):
                self.take(member_id, one, until_s)
                if offset >= self.next_offset:
                    heapq.heappush(self._apart, offset)
            else:
                yield one

    def give_back(self, member_id: int, offsets: Iterable[int]) -> None:
        """Note that a member has not begun with these records."""
        for offset in offsets:
            held = self.in_hand.get(offset)
            if held is not None and held.member_id == member_id:
                self._let_go(offset)
                heapq.heappush(self._ready, offset)

    def extend(self, member_id: int, offsets: Iterable[int], until_s: float) -> None:
        """Give a member more time for these records."""
        for offset in offsets:
            held = self.in_hand.get(offset)
            if held is not None and held.member_id == member_id:
                self.in_hand[offset] = held._replace(until_s=until_s)

    def overdue(self, members: Collection[int], now_s: float) -> list[int]:
        """Return the records whose member is gone, or has had them for too long."""
        late = []
        for offset, held in list(self.in_hand.items()):
            is_lost = held.member_id != 0 and held.member_id not in members
            if not is_lost and held.until_s > now_s:
                continue
            if self._is_open(offset):
                late.append(offset)
                self._lost.update([offset] * is_lost)
            else:  # retention was faster
                self._let_go(offset)
        return late

    def drop_deleted(self) -> None:
        """Free the members of records that retention or a trim has deleted: they may never settle them."""
        start = self._offset
        for offset in [offset for offset in self.in_hand if offset < start]:
            self._let_go(offset)

    def withdraw(self, end: int) -> list[Run]:
        """Give out nothing below this offset any more. Return the records there that no one has."""
        self.next_offset = max(self.next_offset, end)
        taken = Settled(self._settled.runs)
        for offset in self.in_hand:
            taken.add((offset, offset + 1))
        runs, first = [], taken.done_until(self._offset)
        while first < end:
            behind = min(taken.next_done(first) or end, end)
            runs.append((first, behind))
            first = taken.done_until(behind)
        return runs

    def settled(self, settle: entry_pb2.Settle, now_s: float) -> None:
        """Follow the log."""
        for first, end in runs_of(settle.first, settle.runs):
            for offset in _among(first, end, self.in_hand):
                self._let_go(offset)
            if self._lost:
                self._lost.difference_update(_among(first, end, self._lost))
        for each in settle.failed:
            failure, held = self._settled.failed.get(each.offset), self.in_hand.get(each.offset)
            if failure is None or failure.attempts != each.attempts:
                continue  # it came late
            if held is None or held.attempt <= each.attempts:
                self._let_go(each.offset)
                self._wait(each.offset, now_s + each.delay_ms / 1000)
                if each.offset >= self.next_offset:
                    heapq.heappush(self._apart, each.offset)

    def make_up(self, now_ms: int, now_s: float) -> None:
        """Count the time in which earlier leaders had records wait; `now_ms`: by the retention clock."""
        inherited, self._inherited = self._inherited, []
        for offset in inherited:
            failure = self._settled.failed.get(offset)
            if failure is not None and offset in self._due:
                passed_ms = min(max(0, now_ms - failure.since_ms), failure.delay_ms)
                self._wait(offset, min(self._due[offset], now_s + (failure.delay_ms - passed_ms) / 1000))

    def close(self) -> None:
        """The partition is moved, or gone: no one has anything of it."""
        for offset in list(self.in_hand):
            self._let_go(offset)

    def _hold(self, offset: int, held: InHand) -> None:
        self._let_go(offset)
        self.in_hand[offset] = held
        self._loads[held.member_id] += 1

    def _let_go(self, offset: int) -> None:
        held = self.in_hand.pop(offset, None)
        if held is not None:
            self._loads[held.member_id] -= 1
            if not self._loads[held.member_id]:
                del self._loads[held.member_id]

    # What comes next.

    def _wait(self, offset: int, until_s: float) -> None:
        self._due[offset] = until_s
        heapq.heappush(self._waiting, (until_s, offset))

    def _is_open(self, offset: int) -> bool:
        return offset >= self._offset and not self._settled.is_done(offset)

    def _take_ready(self, member_id: int, most: int) -> Range | None:
        """Take records that were given out before."""
        while self._ready and (self._ready[0] in self.in_hand or not self._is_open(self._ready[0])):
            heapq.heappop(self._ready)
        if not self._ready:
            return None
        first = self._ready[0]
        attempt = self.attempt(first)
        if first in self._lost:
            if any(held.member_id == member_id and each in self._lost for each, held in self.in_hand.items()):
                return None
            most = 1
        end = first
        while self._ready and self._ready[0] == end and end < first + most:
            if end > first and not self._goes_along(end, attempt):
                break
            heapq.heappop(self._ready)
            end += 1
        return Range(first, end - first, attempt)

    def _goes_along(self, offset: int, attempt: int) -> bool:
        """Can a record that is ready be given out together with the one before it?"""
        is_free = offset not in self._lost and offset not in self.in_hand and self._is_open(offset)
        return is_free and self.attempt(offset) == attempt

    def _take_new(self, most: int, end: int) -> Range | None:
        settled = self._settled
        if self.is_full:
            return None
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
    """Return the numbers of a run, or at least those of them that are in `offsets`."""
    if end - first <= len(offsets):
        return range(first, end)
    return [offset for offset in offsets if first <= offset < end]
