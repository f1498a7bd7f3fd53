"""The replicated state of the timers that a queue has for one topic: whose they are, but not when they end.

proto/delays.py describes timers.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from quorumlog.node.machine.group.offset_set import OffsetSet
from quorumlog.proto import entry_pb2
from quorumlog.proto.delays import PARTITIONS

_NO_OFFSET: Final = 2**64 - 1


@dataclass(slots=True)
class Waiting:
    """The jobs of one partition that have a timer.

    - A job in `listed` or in `ended` has exactly one timer, and is in only one of them.
    - A timer from below feature level 9 is *unlisted*: it is only counted, until the leader next moves it.
    """

    listed: OffsetSet = field(default_factory=OffsetSet)
    listed_due: OffsetSet = field(
        default_factory=OffsetSet
    )  # those that wait only for space among the reopened
    ended: OffsetSet = field(default_factory=OffsetSet)  # their timers are dropped when they next move
    # The unlisted timers.
    count: int = 0  # without the cancelled ones
    due: int = 0
    # The lowest offset with such a timer before `Timers.marks`, and with one after them.
    older_low: int = _NO_OFFSET
    newer_low: int = _NO_OFFSET
    cancelled: set[int] = field(default_factory=set)

    def __bool__(self) -> bool:
        return bool(self.listed or self.ended or self.has_unlisted)

    @property
    def has_unlisted(self) -> bool:
        return bool(self.count or self.cancelled)

    @property
    def lowest_unlisted(self) -> int:
        """No job before this offset has an unlisted timer."""
        return min(self.older_low, self.newer_low) if self.has_unlisted else _NO_OFFSET

    @property
    def ready(self) -> int:
        """The number of jobs that are due."""
        return self.due + len(self.listed_due)

    @property
    def delayed(self) -> int:
        """The number of jobs that are not due."""
        return self.count + len(self.listed) - self.ready

    def end(self, first: int, end: int) -> OffsetSet:
        """End the listed jobs in a range of offsets, and return them."""
        found = self.listed.cut(first, end)
        self.listed_due.cut(first, end)
        if len(found) == 1:
            self.ended.add(found.first_from(first))
        else:
            self.ended.update(found)
        return found

    def forget_unlisted(self) -> None:
        self.count = self.due = 0
        self.older_low = self.newer_low = _NO_OFFSET
        self.cancelled = set()

    def copy(self) -> Waiting:
        sets = {name: getattr(self, name).copy() for name in ("listed", "listed_due", "ended", "cancelled")}
        return replace(self, **sets)

    def to_state(self) -> entry_pb2.WaitingJobs:
        return entry_pb2.WaitingJobs(
            count=self.count,
            due=self.due,
            older_low=self.older_low,
            newer_low=self.newer_low,
            cancelled=sorted(self.cancelled),
            listed=self.listed.to_state(),
            listed_due=self.listed_due.to_state(),
            ended=self.ended.to_state(),
        )

    @classmethod
    def of(cls, state: entry_pb2.WaitingJobs) -> Waiting:
        listed, due, ended = map(OffsetSet.of, (state.listed, state.listed_due, state.ended))
        lows = state.older_low, state.newer_low
        return cls(listed, due, ended, state.count, state.due, *lows, set(state.cancelled))


@dataclass(slots=True)
class Timers:
    """How far a queue has read the lanes of a topic's timers, and which jobs wait in them.

    Retention needs the lowest offset with an unlisted timer, but a minimum cannot be updated when an item
    leaves. So it is kept for two generations. Every timer moves within 18 hours, and once all lanes are read
    past `marks`, the older generation is gone.
    """

    heads: list[int] = field(default_factory=lambda: [0] * PARTITIONS)  # by lane: the first unread offset
    marks: list[int] = field(default_factory=lambda: [0] * PARTITIONS)
    waiting: dict[int, Waiting] = field(default_factory=dict)  # by partition

    def end_move(self, ends: Sequence[int]) -> dict[int, Waiting]:
        """Forget what the lanes no longer hold. `ends` are their end offsets.

        Returns the jobs whose timers are lost, which a size limit could cause below feature level 9.
        """
        lost: dict[int, Waiting] = {}
        if self.heads == ends:
            lost, self.waiting = self.waiting, {}
        if all(head >= mark for head, mark in zip(self.heads, self.marks, strict=True)):
            self.marks = list(ends)
            for each in self.waiting.values():
                each.older_low, each.newer_low = each.newer_low, _NO_OFFSET
        return lost

    def copy(self) -> Timers:
        return Timers(
            self.heads[:], self.marks[:], {number: each.copy() for number, each in self.waiting.items()}
        )

    def to_state(self) -> entry_pb2.QueueTimers:
        waiting = {number: each.to_state() for number, each in self.waiting.items()}
        return entry_pb2.QueueTimers(heads=self.heads, marks=self.marks, waiting=waiting)

    @classmethod
    def of(cls, state: entry_pb2.QueueTimers) -> Timers:
        waiting = {number: Waiting.of(each) for number, each in state.waiting.items()}
        return cls(list(state.heads), list(state.marks), waiting)
