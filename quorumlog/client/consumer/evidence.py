"""Detects that the application has left a loop over a batch early.

A record or batch counts as processed only when the application asks for the next one, or commits. How a
consumer is closed proves nothing: a `break` before the work, a caught exception and a finished job all look
the same. Nor does a full pass over a batch, which may only have copied it.

An unfinished pass does prove something: the application has not handled the rest of the batch. So that rest
is redelivered, even if the application asks for the next batch.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import fields
from itertools import chain, compress, repeat
from operator import length_hint
from typing import Any, TypeVar

from quorumlog.client.base.records import Record, RecordBatch

log = logging.getLogger("quorumlog.client")

_Item = TypeVar("_Item")


class Traversal:
    """Tracks the application's latest pass over a batch. A pass begins when it yields its first item."""

    __slots__ = ("_count", "_left")

    def __init__(self) -> None:
        self._left: Iterator[Any] | None = None  # knows how many items are left; None: no pass is unfinished
        self._count = 0  # of the items in that pass; 0 if they are not in the batch's order

    def over(self, items: Iterator[_Item], count: int, left: Iterator[Any] | None = None) -> Iterator[_Item]:
        """Wrap an iterator over a batch, with `count` as above. `left` has its length, if it has none."""
        return chain(self._note(items if left is None else left, count), items, self._note(None, 0))

    def _note(self, left: Iterator[Any] | None, count: int) -> Iterator[Any]:
        self._left, self._count = left, count
        yield from ()

    @property
    def progress(self) -> int | None:
        """A value that changes whenever the application reads more of the batch, for stall detection."""
        return None if (left := self._left) is None else length_hint(left)

    @property
    def left_at(self) -> int | None:
        """The index of the first record that an unfinished pass may not have processed, or None."""
        return None if (left := self.progress) is None else max(0, self._count - left - 1)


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


def warn_of_left_loop(topic: str, partition: int, offset: int) -> None:
    """Warn that a running consumer returns records again, because the loop that had them was left."""
    log.warning(
        (
            "%s/%d is redelivered from offset %d, because a loop was left before its end; if its records "
            "are processed, call commit() before you read on"
        ),
        topic,
        partition,
        offset,
    )
