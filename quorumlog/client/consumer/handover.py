"""Handover: passes the next records from the event loop to the user, who may be on another thread."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Generic

from quorumlog.client.base.records import K, Record, RecordBatch, V
from quorumlog.client.base.topic_partition import TopicPartition
from quorumlog.client.consumer.evidence import (
    Ending,
    Traversal,
    TraversedBatch,
    TraversedList,
)


class Handover(Generic[K, V]):
    """A lock-free queue that passes records, or one batch, from the event loop to application threads.

    The event loop adds records only when the queue is empty. `given` keeps the records last returned to the
    application, so that a consumer group does not commit them while they are being processed.

    Records are removed by one assignment or `del`, never by a function call such as pop(). Python can raise
    KeyboardInterrupt or switch threads at any call, which could lose a record or deliver it twice.
    """

    __slots__ = (
        "_is_concluded",
        "_traversal",
        "batch",
        "first",
        "given",
        "is_looping",
        "is_watched",
        "lacks_progress",
        "records",
    )

    def __init__(self) -> None:
        self.is_watched = False  # the consumer auto-commits, so it tracks what the user reads
        self.is_looping = False  # the program has begun a `for` over single records
        self.first: Record[K, V] | RecordBatch | None = None  # the consumer's very first delivery
        self._traversal: Traversal | None = None  # of the latest batch
        self._is_concluded = False
        self.lacks_progress = False  # the application exited normally without processing its first delivery
        self.records: deque[Record[K, V]] = deque()
        self.batch: RecordBatch | None = None
        self.given: Record[K, V] | RecordBatch | list[Record[K, V]] | None = None

    def __bool__(self) -> bool:
        return bool(self.records) or self.batch is not None

    def put(self, records: Iterable[Record[K, V]]) -> None:
        """Queue records for the application's next read."""
        assert not self
        self.records = deque(records)

    def at_most(self, count: int, *, for_user: bool = False) -> list[Record[K, V]]:
        """Remove and return up to `count` of the records that are ready for the application, in order."""
        while records := self.records:
            try:  # not suppress(), whose exit is a call
                given, rest = list(islice(records, count)), deque(islice(records, count, None))
                taken = self.copy_of(given) if for_user else given
                if self.records is records and records[0] is given[0]:
                    self.given = given  # first, so that it is never in neither place
                    self.records = rest
                    return taken
            except (IndexError, RuntimeError):  # another thread was faster
                continue
        return []

    def take_batch(self) -> RecordBatch | None:
        """Remove and return the queued batch, or None if another thread took or discarded it."""
        if (batch := self.batch) is None:
            return None
        taken = self.view_of(batch)
        if self.batch is not batch:
            return None
        self.given = batch
        self.batch = None
        return taken

    def copy_of(self, records: list[Record[K, V]]) -> list[Record[K, V]]:
        """Copy a list of records for the application. With auto-commit, the copy tracks what is read."""
        if not (self.is_watched and records):
            return records.copy()
        self._traversal = Traversal(len(records))
        return TraversedList(records, self._traversal)

    def view_of(self, batch: RecordBatch) -> RecordBatch:
        """Return a batch for the application. With auto-commit, wrap it to track what is read."""
        if not self.is_watched:
            return batch
        self._traversal = Traversal(len(batch))
        return TraversedBatch.of(batch, self._traversal)

    def watch(self, traversal: Traversal) -> None:
        """Use `traversal` to track how much of the current batch the application has read."""
        self._traversal = traversal

    def progress(self) -> object:
        """Return a value that changes whenever the application reads a record, for stall detection."""
        return len(self.records), None if self._traversal is None else self._traversal.progress

    def conclude(self, ending: Ending) -> None:
        """On close, decide whether the last returned record or batch counts as processed, for auto-commit."""
        given, is_concluded, self._is_concluded = self.given, self._is_concluded, True
        if is_concluded or given is None or ending is Ending.FAILURE or not self.is_watched:
            return
        is_first = (given[0] if isinstance(given, list) else given) is self.first
        if isinstance(given, Record):
            is_processed = ending is Ending.BLOCK or (is_first and not self.is_looping)
        else:
            is_processed = self._traversal is not None and self._traversal.is_complete(is_first=is_first)
        if is_processed:
            self.given = None
        elif is_first:
            self.lacks_progress = True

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

    def drop(self, partition: TopicPartition) -> None:
        """Discard a partition's records that are waiting for the application to read them."""
        if self.batch is not None and (self.batch.topic, self.batch.partition) == partition:
            self.batch = None
        while records := self.records:
            try:
                seen = list(records)
                rest = deque(each for each in seen if (each.topic, each.partition) != partition)
                if self.records is records and records[0] is seen[0]:  # no thread has taken one meanwhile
                    self.records = rest
                    return
            except IndexError:
                continue

    @property
    def waiting(self) -> Sequence[Record[K, V]] | RecordBatch:
        """The records or batch that are waiting for the user."""
        return list(self.records) if self.batch is None else self.batch

    def _all(self) -> Iterator[Record[K, V] | RecordBatch]:
        yield from list(self.records)
        if self.batch is not None:
            yield self.batch
