"""Handover: passes the next records from the event loop to the user, who may be on another thread."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import filterfalse, islice, repeat
from typing import Any, Generic, TypeAlias, TypeVar

from quorumlog.client.base.records import K, Record, RecordBatch, V
from quorumlog.client.base.topic_partition import TopicPartition
from quorumlog.client.consumer.evidence import Evidence, Traversal, TraversedBatch, TraversedList

_Item = TypeVar("_Item")
_Delivery: TypeAlias = Record[K, V] | RecordBatch | list[Record[K, V]]


def _popping(queue: deque[_Item]) -> Iterator[_Item]:
    """Return an iterator that removes the first item at each step, or raises IndexError if there is none."""
    return map(deque.popleft, repeat(queue))


def _popped(queue: deque[_Item], count: int | None = None) -> list[_Item]:
    """Remove and return the first `count` items, by default all, in one atomic step."""
    items: list[_Item] = []
    with suppress(IndexError):
        items += islice(_popping(queue), count)
    return items


class Handover(Generic[K, V]):
    """A lock-free queue that passes records, or one batch, from the event loop to application threads.

    The event loop adds records only when the queue is empty. `given` keeps the records last returned to the
    application, so that a consumer group does not commit them while they are being processed.

    - A record belongs to whoever pops it. What a thread has only looked at may be gone at its next step.
    - One atomic step pops a record and stores it in `given`, so a commit always finds it in one of the two.
      The step consists of built-in iterators, so no debugger or tracer can run Python code inside it.
    - An application thread takes that step with `for` or `+=`, and then returns without calling anything.
      Python raises KeyboardInterrupt when a call ends, and the record would be lost. That rules out next(),
      popleft(), and the release of a lock.
    - An application that runs on the event loop shares the queue with no other thread. It pops a record and
      appends it to `in_flight` in two plain steps, which is faster.
    """

    __slots__ = ("_batch", "evidence", "first", "in_flight", "is_watched", "records", "unread")

    def __init__(self) -> None:
        self.is_watched = False  # the consumer auto-commits, so it tracks what the user reads
        self.evidence = Evidence()  # of what the application has done with `given`
        self.first: Record[K, V] | RecordBatch | None = None  # the consumer's very first delivery
        self.in_flight: deque[_Delivery[K, V] | None] = deque([None], maxlen=1)  # holds `given`
        self._batch: deque[RecordBatch] = deque()  # a new one for each batch
        self.records: deque[Record[K, V]] = deque()
        # Each step gives the next record to the application, or raises IndexError if none is queued.
        self.unread: Iterator[Record[K, V]] = self._giving(self.records)

    def __bool__(self) -> bool:
        return bool(self.records or self._batch)

    @property
    def given(self) -> _Delivery[K, V] | None:
        """What the application has received last, until it asks for more."""
        return self.in_flight[0]

    @given.setter
    def given(self, delivery: _Delivery[K, V] | None) -> None:
        self.in_flight.append(delivery)

    @property
    def batch(self) -> RecordBatch | None:
        """The batch that is queued for the application, if any."""
        return next(iter(self._batch.copy()), None)

    def _giving(self, queue: deque[Any]) -> Iterator[Any]:
        # append() returns None, so the filter lets every item pass.
        return filterfalse(self.in_flight.append, _popping(queue))

    # In an application thread.

    def give_records(self, count: int) -> list[Record[K, V]]:
        """Remove and return up to `count` of the queued records, in order."""
        given: list[Record[K, V]] = []
        taken = self._tracked(given) if self.is_watched else []
        self.in_flight.append(given)  # first, so that the records are in it as soon as they leave the queue
        try:  # noqa: SIM105 - the exit of suppress() is a call
            given += islice(_popping(self.records), count)
        except IndexError:
            pass
        taken += given
        return taken

    def give_batch(self) -> RecordBatch | None:
        """Remove and return the queued batch, or None if another thread took or discarded it."""
        queue = self._batch
        try:
            taken = self.view_of(queue[0])
            for _ in self._giving(queue):
                return taken
        except IndexError:
            pass
        return None

    def withdraw(self) -> None:
        """Discard the queued records, including those that drop() is about to put back. Thread-safe."""
        records: deque[Record[K, V]] = deque()
        self.unread = self._giving(records)
        self.records = records

    # On the event loop.

    def put(self, records: Sequence[Record[K, V]]) -> None:
        """Queue records for the application's next read."""
        assert not self
        self.records.extend(records)

    def put_batch(self, batch: RecordBatch) -> None:
        """Queue a batch for the application's next read."""
        self._batch = deque([batch])

    def at_most(self, count: int) -> list[Record[K, V]]:
        """Remove and return up to `count` of the queued records, in order."""
        if not self.records:
            return []
        taken = _popped(self.records, count)
        self.given = taken
        return taken

    def take_batch(self) -> RecordBatch | None:
        """Remove and return the queued batch, unless a thread has taken it."""
        taken = _popped(self._batch) if self._batch else None
        return taken[0] if taken else None

    def drop(self, partition: TopicPartition) -> int | None:
        """Discard a partition's queued records. Return the offset of the first, or None if there was none."""
        batch, records = self.batch, self.records
        if batch is not None and (batch.topic, batch.partition) == partition:
            return None if self.take_batch() is None else batch.offsets[0]
        if self.next_offset(partition) is None:
            return None
        # A thread that finds the queue empty meanwhile asks the event loop, and so waits for the rest.
        queued = _popped(records)
        records.extend([each for each in queued if (each.topic, each.partition) != partition])
        return next((each.offset for each in queued if (each.topic, each.partition) == partition), None)

    def copy_of(self, records: list[Record[K, V]]) -> list[Record[K, V]]:
        """Copy a list of records for the application. With auto-commit, the copy tracks what is read."""
        return self._tracked(records) if self.is_watched and records else records.copy()

    def _tracked(self, records: list[Record[K, V]]) -> list[Record[K, V]]:
        return TraversedList(records, self.evidence.begin_batch(Traversal()))

    def view_of(self, batch: RecordBatch) -> RecordBatch:
        """Return a batch for the application. With auto-commit, wrap it to track what is read."""
        if not self.is_watched:
            return batch
        return TraversedBatch.of(batch, self.evidence.begin_batch(Traversal()))

    def progress(self) -> object:
        """Return a value that changes whenever the application reads a record, for stall detection."""
        traversal = self.evidence.traversal
        return len(self.records), None if traversal is None else traversal.progress

    @property
    def holds_first(self) -> bool:
        """Whether the application has not asked for more since its very first delivery."""
        given = self.given
        return bool(given) and (given[0] if isinstance(given, list) else given) is self.first

    @property
    def partitions(self) -> list[TopicPartition]:
        """The partitions that have records queued for the application."""
        found = dict.fromkeys((each.topic, each.partition) for each in self._all())
        return [TopicPartition(*partition) for partition in found]

    def next_offset(self, partition: TopicPartition) -> int | None:
        """Return the offset of a partition's first record queued for the application, or None."""
        for each in self._all():
            if (each.topic, each.partition) == partition:
                return each.offsets[0] if isinstance(each, RecordBatch) else each.offset
        return None

    def counts(self) -> Counter[tuple[str, int]]:
        """Return how many records are ready for the application, by partition. Thread-safe."""
        counts = Counter((each.topic, each.partition) for each in list(self.records))
        if (batch := self.batch) is not None:
            counts[batch.topic, batch.partition] += len(batch)
        return counts

    @property
    def waiting(self) -> Sequence[Record[K, V]] | RecordBatch:
        """The records or batch that are waiting for the user."""
        batch = self.batch
        return list(self.records) if batch is None else batch

    def _all(self) -> Iterator[Record[K, V] | RecordBatch]:
        yield from list(self.records)
        yield from list(self._batch)
