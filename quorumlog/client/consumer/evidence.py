"""Decides whether a closing auto-commit consumer may commit the last record or batch that it returned.

All earlier records count as processed, because the application asked for more. For the last result:

- After an exception, it is never committed, and so is redelivered.
- A batch is committed if it was iterated to its end.
- A single record is committed if the consumer's `with` block ended normally, but not on a plain close().

A program that reads only once per run would then risk never advancing. So after a consumer's only read, it
also commits a record that was read outside a loop, or a batch whose records were all accessed by index.
"""

from __future__ import annotations

import logging
import sys
import threading
from collections.abc import Iterable, Iterator, Sequence, Sized
from dataclasses import fields
from enum import Enum
from itertools import chain
from operator import length_hint
from typing import Any, SupportsIndex, TypeVar

from quorumlog.client.base.records import Record, RecordBatch

log = logging.getLogger("quorumlog.client")

_Item = TypeVar("_Item")


class Ending(Enum):
    """How a consumer was closed: at the normal end of its `with` block, by close(), or by an exception."""

    BLOCK = "the consumer's `with` block ended normally"
    CLOSE = "close() was called"
    FAILURE = "the consumer was closed because of an exception"

    @classmethod
    def of_block(cls, error: BaseException | None) -> Ending:
        return cls.BLOCK if error is None else cls.FAILURE

    @classmethod
    def of_close(cls) -> Ending:
        """Return why a consumer is being closed: FAILURE during or after an exception, otherwise CLOSE."""
        has_crashed = hasattr(sys, "last_value") and not threading.main_thread().is_alive()  # in `atexit`
        return cls.FAILURE if has_crashed or sys.exc_info()[0] is not None else cls.CLOSE


class Traversal:
    """Tracks how much of a batch the application has read. `records` may be filled afterwards."""

    __slots__ = ("_indexed", "_is_finished", "_items", "_records")

    def __init__(self, records: Sized) -> None:
        self._records = records
        self._is_finished: bool | None = None  # of the latest iteration; None: there was none
        self._indexed: set[int] = set()
        self._items: Iterator[Any] = iter(())  # of the latest iteration

    def over(self, items: Iterator[_Item]) -> Iterator[_Item]:
        """Wrap an iterator over the batch's records, to detect whether it is consumed to its end."""
        self._is_finished, self._items = False, items
        return chain(items, self._finish())

    def _finish(self) -> Iterator[Any]:
        self._is_finished = True
        yield from ()

    def index(self, index: SupportsIndex | slice) -> None:
        """Record which items the application has accessed as `batch[index]`."""
        if isinstance(index, slice):
            self._indexed.update(range(len(self._records))[index])
        else:
            self._indexed.add(index.__index__() % len(self._records))

    @property
    def progress(self) -> tuple[int, int]:
        """A value that changes whenever the application reads more of the batch, for stall detection."""
        return length_hint(self._items), len(self._indexed)

    @property
    def is_untouched(self) -> bool:
        return self._is_finished is None and not self._indexed

    def is_complete(self, *, is_first: bool) -> bool:
        """Return whether the application has iterated over the whole batch.

        For a consumer's first batch (`is_first`), accessing every record by index also counts.
        """
        if self._is_finished is None:
            return is_first and len(self._indexed) >= len(self._records)
        return self._is_finished


class TraversedList(list[_Item]):
    """A list of records that tracks whether the application has read them all, for auto-commit."""

    def __init__(self, items: Iterable[_Item], traversal: Traversal) -> None:
        super().__init__(items)
        self._traversal = traversal

    def __iter__(self) -> Iterator[_Item]:
        return self._traversal.over(super().__iter__())

    def __reversed__(self) -> Iterator[_Item]:
        return self._traversal.over(super().__reversed__())

    def __getitem__(self, index: Any) -> Any:
        found = super().__getitem__(index)
        self._traversal.index(index)
        return found

    def pop(self, index: SupportsIndex = -1) -> _Item:
        found = super().pop(index)
        if not self:
            self._traversal.index(slice(None))
        return found

    def __reduce__(self) -> tuple[Any, ...]:
        return list, (list(self),)


class TraversedBatch(RecordBatch):
    """A RecordBatch that tracks whether the application has read all its records, for auto-commit."""

    _traversal: Traversal

    @classmethod
    def of(cls, batch: RecordBatch, traversal: Traversal) -> TraversedBatch:
        made = cls(*(getattr(batch, field.name) for field in fields(RecordBatch)))
        object.__setattr__(made, "_traversal", traversal)
        return made

    def __new__(cls, *arguments: Any, **keywords: Any) -> TraversedBatch:
        made = object.__new__(cls)
        object.__setattr__(made, "_traversal", Traversal(range(sys.maxsize)))  # a copy proves nothing
        return made

    @property
    def values(self) -> Sequence[bytes | None]:
        return TraversedList(super().values, self._traversal)

    @property
    def keys(self) -> Sequence[bytes | None] | None:
        keys = super().keys
        return None if keys is None else TraversedList(keys, self._traversal)

    def records(self) -> Iterator[Record]:
        return self._traversal.over(super().records())


def warn_of_no_progress(count: int) -> None:
    """Warn that the consumer closed without committing its first records, so they will be redelivered."""
    log.warning(
        (
            "%d record(s) will be redelivered, because the consumer closed without knowing whether they "
            "were processed. To have them committed, iterate over each batch to its end, and break out of a "
            "loop over single records only inside a `with` block"
        ),
        count,
    )
