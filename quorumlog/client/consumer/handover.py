"""Handover: the user's next records. A synchronous consumer's user takes them on a thread of their own."""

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
    """Records, or a batch, between the event loop's thread and the user's.

    A signal handler may raise in the user's thread between any call and the next step. So no call removes
    anything, because its result could be lost: one assignment or `del` does, after everything that can fail.

    - `given` is what the user works on: of a consumer group, it is not done yet. A list is never the user's
      own, who may change theirs.
    - The loop's thread puts something here only when nothing is here.
    - Several threads may take. Between looking at the first record and its `del` there is no call, so Python
      does not switch threads there.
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
        self.is_watched = False  # the consumer commits what is processed, so it needs evidence
        self.is_looping = False  # the program has begun a `for` over single records
        self.first: Record[K, V] | RecordBatch | None = None  # that the program was ever to get
        self._traversal: Traversal | None = None  # of the latest batch
        self._is_concluded = False
        self.lacks_progress = False  # the program has stopped normally, and its first delivery does not count
        self.records: deque[Record[K, V]] = deque()
        self.batch: RecordBatch | None = None
        self.given: Record[K, V] | RecordBatch | list[Record[K, V]] | None = None

    def __bool__(self) -> bool:
        return bool(self.records) or self.batch is not None

    def put(self, records: Iterable[Record[K, V]]) -> None:
        """Put records here."""
        assert not self
        self.records = deque(records)

    def at_most(self, count: int, *, for_user: bool = False) -> list[Record[K, V]]:
        """Take the oldest records."""
        while records := self.records:
            try:  # not suppress(): its end is a call
                given, rest = list(islice(records, count)), deque(islice(records, count, None))
                taken = self.copy_of(given) if for_user else given
                if self.records is records and records[0] is given[0]:
                    self.given = given  # before it is missed among the others
                    self.records = rest
                    return taken
            except (IndexError, RuntimeError):  # another thread was faster
                continue
        return []

    def take_batch(self) -> RecordBatch | None:
        """Take the batch for the user; None: it is gone, to another thread or with its partition."""
        if (batch := self.batch) is None:
            return None
        taken = self.view_of(batch)
        if self.batch is not batch:
            return None
        self.given = batch
        self.batch = None
        return taken

    def copy_of(self, records: list[Record[K, V]]) -> list[Record[K, V]]:
        """Return the list that the user gets."""
        if not (self.is_watched and records):
            return records.copy()
        self._traversal = Traversal(len(records))
        return TraversedList(records, self._traversal)

    def view_of(self, batch: RecordBatch) -> RecordBatch:
        """Return the batch that the user gets."""
        if not self.is_watched:
            return batch
        self._traversal = Traversal(len(batch))
        return TraversedBatch.of(batch, self._traversal)

    def watch(self, traversal: Traversal) -> None:
        """Note how the program goes through a batch that is not made here."""
        self._traversal = traversal

    def progress(self) -> object:
        """Return a value that changes as the program takes records from here, or goes through a batch."""
        return len(self.records), None if self._traversal is None else self._traversal.progress

    def conclude(self, ending: Ending) -> None:
        """The program stops: `given` is done if there is evidence for that. Only the first call counts."""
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
        """The partitions that something here is of."""
        found = dict.fromkeys((each.topic, each.partition) for each in self._all())
        return [TopicPartition(*partition) for partition in found]

    def next_offset(self, partition: TopicPartition) -> int | None:
        """Return the offset of the next record of a partition; None: there is none here."""
        for each in self._all():
            if (each.topic, each.partition) == partition:
                return each.offsets[0] if isinstance(each, RecordBatch) else each.offset
        return None

    def counts(self) -> Counter[tuple[str, int]]:
        """Return the number of records here, by partition. Any thread may ask."""
        counts = Counter((each.topic, each.partition) for each in list(self.records))
        if (batch := self.batch) is not None:
            counts[batch.topic, batch.partition] += len(batch)
        return counts

    def drop(self, partition: TopicPartition) -> None:
        """Remove the records of a partition."""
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
        """What is here."""
        return list(self.records) if self.batch is None else self.batch

    def _all(self) -> Iterator[Record[K, V] | RecordBatch]:
        yield from list(self.records)
        if self.batch is not None:
            yield self.batch
