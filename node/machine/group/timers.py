"""The replicated state of the timers that a queue has for one topic: their number, but not their content.

proto/delays.py describes timers. The state has a few numbers for each partition, however many jobs wait.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from quorumlog.proto import entry_pb2
from quorumlog.proto.delays import PARTITIONS

_NO_OFFSET: Final = 2**64 - 1


@dataclass(slots=True)
class Waiting:
    """The jobs of one partition that have a timer."""

    count: int = 0  # without the cancelled ones
    due: int = 0  # how many of those are due, and wait only for space among the reopened jobs
    # The lowest offset with a timer before `Timers.marks`, and with one after them.
    older_low: int = _NO_OFFSET
    newer_low: int = _NO_OFFSET
    cancelled: set[int] = field(default_factory=set)  # their timers are dropped when they next move

    @property
    def lowest(self) -> int:
        """No job before this offset has a timer."""
        return min(self.older_low, self.newer_low)


@dataclass(slots=True)
class Timers:
    """How far a queue has read the lanes of a topic's timers, and which jobs wait in them.

    Retention needs the lowest offset that has a timer, but a minimum cannot be updated when an item leaves.
    So it is kept for two generations. Every timer moves within 18 hours, and once all lanes are read past
    `marks`, the older generation is gone.
    """

    heads: list[int] = field(default_factory=lambda: [0] * PARTITIONS)  # by lane: the first unread offset
    marks: list[int] = field(default_factory=lambda: [0] * PARTITIONS)
    waiting: dict[int, Waiting] = field(default_factory=dict)  # by partition

    def end_move(self, ends: Sequence[int]) -> None:
        """Forget what the lanes no longer hold. `ends` are their end offsets."""
        if self.heads == ends:  # this also corrects the counts if a size limit has deleted timers
            self.waiting.clear()
        if all(head >= mark for head, mark in zip(self.heads, self.marks, strict=True)):
            self.marks = list(ends)
            for each in self.waiting.values():
                each.older_low, each.newer_low = each.newer_low, _NO_OFFSET

    def copy(self) -> Timers:
        waiting = {
            number: replace(each, cancelled=set(each.cancelled)) for number, each in self.waiting.items()
        }
        return Timers(self.heads[:], self.marks[:], waiting)

    def to_state(self) -> entry_pb2.QueueTimers:
        waiting = {
            number: entry_pb2.WaitingJobs(
                count=each.count,
                due=each.due,
                older_low=each.older_low,
                newer_low=each.newer_low,
                cancelled=sorted(each.cancelled),
            )
            for number, each in self.waiting.items()
        }
        return entry_pb2.QueueTimers(heads=self.heads, marks=self.marks, waiting=waiting)

    @classmethod
    def of(cls, state: entry_pb2.QueueTimers) -> Timers:
        waiting = {
            number: Waiting(each.count, each.due, each.older_low, each.newer_low, set(each.cancelled))
            for number, each in state.waiting.items()
        }
        return cls(list(state.heads), list(state.marks), waiting)
