"""Detects that the application has left a loop early, so that nobody knows whether its records are processed.

A record or batch counts as processed only when the application asks for the next one, or commits. How a
consumer is closed proves nothing: a `break` before the work, a caught exception and a finished job all look
the same. Nor does a full pass over a batch, which may only have copied it.

A loop that was left is ambiguous too. An exception may have interrupted the work, but `any()`, `islice()` and
`zip()` also leave their loops, with all the work done. Counting those records as processed could lose them,
and redelivering them could repeat them forever. So the next read raises UncommittedRecords, and the
application chooses. If it only reads on, the records are redelivered.
"""

from __future__ import annotations

import logging
import weakref
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import fields
from functools import partial
from itertools import chain, compress, repeat
from operator import length_hint
from typing import Any, Generic, Self, TypeAlias, TypeVar

from quorumlog.client.base.errors import UncommittedRecords
from quorumlog.client.base.records import Record, RecordBatch
from quorumlog.client.base.topic_partition import TopicPartition

log = logging.getLogger("quorumlog.client")

_Item = TypeVar("_Item")
LoopRef: TypeAlias = "weakref.ref[Any]"


class Traversal:
    """Tracks the application's latest pass over a batch. A pass begins when it yields its first item."""

    __slots__ = ("_count", "_left", "has_finished")

    def __init__(self) -> None:
        self._left: Iterator[Any] | None = None  # knows how many items are left; None: no pass is unfinished
        self._count = 0  # of the items in that pass; 0 if they are not in the batch's order
        self.has_finished = False  # any pass

    def over(self, items: Iterator[_Item], count: int, left: Iterator[Any] | None = None) -> Iterator[_Item]:
        """Wrap an iterator over a batch, with `count` as above. `left` has its length, if it has none."""
        return chain(self._note(items if left is None else left, count), items, self._note(None, 0))

    def _note(self, left: Iterator[Any] | None, count: int) -> Iterator[Any]:
        self._left, self._count = left, count
        self.has_finished |= left is None
        yield from ()

    @property
    def progress(self) -> int | None:
        """A value that changes whenever the application reads more of the batch, for stall detection."""
        return None if (left := self._left) is None else length_hint(left)

    @property
    def left_at(self) -> int | None:
        """The index of the first record that an unfinished pass may not have processed, or None."""
        return None if (left := self.progress) is None else max(0, self._count - left - 1)


class Evidence:
    """What the application's loops, over a consumer and over its last batch, say of the records in flight."""

    __slots__ = ("_is_left", "is_told", "loop", "needs_check", "traversal")

    def __init__(self) -> None:
        self.needs_check: object = False  # if false, the next read need not look at anything else here
        self.is_told = False  # a read has raised UncommittedRecords for the records in flight
        self.traversal: Traversal | None = None  # of the batch in flight
        # The loop whose body has the records in flight, even if a call such as getone() has returned them.
        self.loop: LoopRef | None = None
        self._is_left = False

    def watch(self, iterator: object) -> LoopRef:
        """Return the reference that stands for a loop. Python frees its iterator when the loop is left."""
        # The callback is built in: Python would swallow a Ctrl-C that arrived in a function of ours.
        return weakref.ref(iterator, partial(setattr, self, "needs_check"))

    def change_loop(self, loop: LoopRef | None) -> None:
        """Note that another loop, or none, reads from now on, so the one that has the records was left."""
        if self.loop is not None:
            self.needs_check = self._is_left = True
        self.loop = loop

    def begin_batch(self, traversal: Traversal) -> Traversal:
        """Note that the application gets a batch, whose passes `traversal` tracks."""
        self.needs_check, self.traversal = True, traversal
        return traversal

    @property
    def left_at(self) -> int | None:
        """The index of the first record in flight that a left loop may not have processed, or None."""
        if self.traversal is not None and (index := self.traversal.left_at) is not None:
            return index
        return 0 if self._is_left or self._has_loop_ended else None

    @property
    def _has_loop_ended(self) -> bool:
        return self.loop is not None and self.loop() is None

    def has_seen_batch(self, *, is_first: bool) -> bool:
        """Return whether the application has looped over the whole batch in flight.

        `zip(results, batch)` cannot be told from a `break` at the last record, which is an ordinary way to
        stop. So that counts only for the consumer's first batch, which would otherwise be repeated forever.
        """
        traversal = self.traversal
        return traversal is not None and (traversal.has_finished or (is_first and traversal.progress == 0))

    def settle(self) -> None:
        """Forget the records in flight, because they are processed or will be redelivered."""
        self.needs_check = self.is_told = self._is_left = False
        self.traversal = None
        if self._has_loop_ended:
            self.loop = None


class _Loop(Generic[_Item]):
    """The iterator of a loop over a consumer or a processor."""

    __slots__ = ("__weakref__", "_evidence", "_is_resumable", "_ref", "_step")

    def __init__(self, evidence: Evidence, step: Callable[[], _Item], *, is_resumable: bool = False) -> None:
        """`is_resumable`: a further loop over this iterator continues it, as with a generator."""
        self._evidence = evidence
        self._step = step
        self._is_resumable = is_resumable
        self._ref = evidence.watch(self)

    def _begin(self) -> Self:
        if not self._is_resumable:
            self._leave()
        return self

    def _leave(self) -> None:
        if self._evidence.loop is self._ref:
            self._evidence.change_loop(None)


class Loop(_Loop[_Item]):
    """The iterator of a `for`."""

    __slots__ = ()

    def __iter__(self) -> Self:
        return self._begin()

    def __next__(self) -> _Item:
        if self._evidence.loop is not self._ref:
            self._evidence.change_loop(self._ref)
        return self._step()

    def close(self) -> None:
        """Leave the loop."""
        self._leave()


class AsyncLoop(_Loop[Awaitable[_Item]]):
    """The iterator of an `async for`."""

    __slots__ = ()

    def __aiter__(self) -> Self:
        return self._begin()

    def __anext__(self) -> Awaitable[_Item]:
        if self._evidence.loop is not self._ref:
            self._evidence.change_loop(self._ref)
        return self._step()

    async def aclose(self) -> None:
        """Leave the loop."""
        self._leave()


class TraversedList(list[_Item]):
    """A batch's records, or one of its columns, as a list that tracks the passes over it."""

    def __init__(self, items: Sequence[_Item], traversal: Traversal) -> None:
        super().__init__(items)
        self._original = items
        self._traversal = traversal

    def __iter__(self) -> Iterator[_Item]:
        is_in_order = not isinstance(self._original, list) or self == self._original  # it may be sorted
        return self._traversal.over(super().__iter__(), len(self) if is_in_order else 0)

    def __reversed__(self) -> Iterator[_Item]:
        return self._traversal.over(super().__reversed__(), 0)

    def __reduce__(self) -> tuple[Any, ...]:
        return list, (self.copy(),)


class TraversedBatch(RecordBatch):
    """A RecordBatch that tracks the passes over its records and columns.

    zip() exhausts only its first argument, so every column is tracked: any of them may end a pass.
    """

    _traversal: Traversal

    @classmethod
    def of(cls, batch: RecordBatch, traversal: Traversal) -> TraversedBatch:
        made = cls(*_fields_of(batch))
        object.__setattr__(made, "_traversal", traversal)
        return made

    def __new__(cls, *arguments: Any, **keywords: Any) -> TraversedBatch:
        made = object.__new__(cls)
        object.__setattr__(made, "_traversal", Traversal())  # nobody looks at the passes over a copy
        return made

    @property
    def values(self) -> Sequence[bytes | None]:
        return TraversedList(super().values, self._traversal)

    @property
    def keys(self) -> Sequence[bytes | None] | None:
        keys = super().keys
        return None if keys is None else TraversedList(keys, self._traversal)

    @property
    def offsets(self) -> Sequence[int]:
        return TraversedList(super().offsets, self._traversal)

    @property
    def timestamps_ms(self) -> Sequence[int]:
        return TraversedList(super().timestamps_ms, self._traversal)

    @property
    def append_times_ms(self) -> Sequence[int]:
        return TraversedList(super().append_times_ms, self._traversal)

    def records(self) -> Iterator[Record]:
        left = repeat(True, len(self))
        records = compress(RecordBatch(*_fields_of(self)).records(), left)
        return self._traversal.over(records, len(self), left)


def _fields_of(batch: RecordBatch) -> Iterable[Any]:
    return (getattr(batch, field.name) for field in fields(RecordBatch))


def warn_of_no_progress(count: int) -> None:
    """Warn that the consumer closed without committing its first records, so they will be redelivered."""
    log.warning(
        (
            "%d record(s) will be redelivered, because the consumer closed without knowing whether they "
            "were processed; call commit() when they are"
        ),
        count,
    )


def left_loop(offsets: Mapping[TopicPartition, int], redeliver: str) -> UncommittedRecords:
    """Return the error of the read after a left loop. `redeliver` is the call that repeats the records."""
    return UncommittedRecords(
        f"a loop was left before its end, so it is unknown whether {_named(offsets)} are processed; after "
        f"such a loop, call commit() if they are, or {redeliver}() to receive them again",
        hint="break, exceptions, any(), islice() and zip() all leave a loop; commit() covers the whole "
        "batch, also the records that the loop has not reached",
    )


def uncommitted_batch(offsets: Mapping[TopicPartition, int], redeliver: str) -> UncommittedRecords:
    """Return the error for a last batch that the application has looped over, but has not committed."""
    return UncommittedRecords(
        f"the last batch was not committed, so {_named(offsets)} will be redelivered; before you close, call "
        f"commit() if they are processed, or {redeliver}() if they are not"
    )


def _named(offsets: Mapping[TopicPartition, int]) -> str:
    (topic, partition), offset = next(iter(offsets.items()))
    others = f", and those of {len(offsets) - 1} more partition(s)," if len(offsets) > 1 else ""
    return f"the records of {topic}/{partition} from offset {offset}{others}"
