"""Reading as a member of a consumer group."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Any

from quorumlog.client.base.records import Record, RecordBatch
from quorumlog.client.base.topic_partition import TopicPartition
from quorumlog.client.consumer.core import ConsumerCore
from quorumlog.client.consumer.cursor import Cursor, OnGap
from quorumlog.client.consumer.group.offset_notes import OffsetNotes
from quorumlog.proto import service_pb2
from quorumlog.proto.stamp import raft_index_of
from quorumlog.proto.token import Token


class GroupReading:
    """Tracks a group consumer's partitions. A record counts as processed once the next one is requested."""

    def __init__(
        self,
        core: ConsumerCore[Any, Any],
        run_effects: Callable[[], None],
        on_gap: OnGap | None,
        *,
        strict: bool,
    ) -> None:
        self._core = core
        self._run_effects = run_effects
        self._on_gap = on_gap
        self._strict = strict
        self._halted: set[TopicPartition] = set()  # by hold(), not by the user
        # The delivery in flight when the position last changed.
        self._before: dict[TopicPartition, object] = {}
        self._confirmed: dict[TopicPartition, int] = {}  # by an explicit commit, which is evidence, too

    @property
    def partitions(self) -> Collection[TopicPartition]:
        """The assigned partitions."""
        return self._core.cursors.keys()

    def add(self, given: Iterable[service_pb2.GroupOffset], token: Token, group_id: int) -> None:
        """Assign partitions at their offsets, but do not fetch them until start()."""
        for each in given:
            cursor = Cursor(each.topic, each.partition, each.offset, on_gap=self._on_gap, strict=self._strict)
            notes = OffsetNotes.parse(each.metadata)
            # A group's id is the stamp of its creation, before which it has read nothing.
            cursor.began = notes.began or raft_index_of(notes.sought_at or group_id)
            cursor.is_new = not notes.began
            cursor.needs_began_until = each.offset + 1 if notes.began or notes.sought_at else 0
            cursor.topic_id, cursor.token, cursor.fence = each.topic_id, token, each.granted_at
            is_paused = (
                cursor.topic_partition in self._core.paused and cursor.topic_partition not in self._halted
            )
            self._halted.discard(cursor.topic_partition)
            self.end([cursor.topic_partition])
            self._core.add(cursor, is_paused=is_paused)
            self.moved(cursor.topic_partition)

    def began(self, partition: TopicPartition, offset: int) -> int:
        """Return the cursor's `began` if whoever resumes at `offset` needs it to check tombstones, or 0."""
        if partition not in self._core.cursors or not (cursor := self._cursor(partition)).strict:
            return 0
        looks_new = offset == cursor.began_at and offset < self.position(partition)  # but has read values
        return cursor.began if looks_new or offset < cursor.needs_began_until else 0

    def removed_before(self, partition: TopicPartition, offset: int) -> range:
        """Return the offsets from the last delivered record to `offset`, if they had removed tombstones."""
        cursor = self._cursor(partition) if partition in self._core.cursors else None
        if cursor is None or cursor.last_delivered is None or offset > self.position(partition):
            return range(0)
        return range(cursor.last_delivered + 1, offset) if cursor.needs_began_until else range(0)

    def start(self, partitions: Iterable[TopicPartition]) -> None:
        """Start fetching these partitions, except those that the user has paused."""
        for partition in partitions:
            self._core.start(partition)
        self._run_effects()

    def hold(self, partitions: Iterable[TopicPartition]) -> None:
        """Stop delivering records of these partitions, but keep their positions."""
        for partition in [each for each in partitions if each in self._core.cursors]:
            if partition not in self._core.paused:
                self._halted.add(partition)
            self._core.pause(partition)
        self._run_effects()

    def end(self, partitions: Iterable[TopicPartition]) -> None:
        """Unassign these partitions."""
        for each in self._core.revoke([each for each in partitions if each in self._core.cursors]):
            self._before.pop(each, None)  # it may hold a whole batch
            self._confirmed.pop(each, None)
        self._run_effects()

    def rewind(self, partition: TopicPartition, offset: int) -> None:
        """Redeliver a partition from `offset`, discarding the records prefetched for it."""
        if partition in self._core.cursors:
            self._core.seek(self._core.cursors[partition].at(offset))
            self._run_effects()

    def uncommitted(self, first: int) -> dict[TopicPartition, int]:
        """Return each partition's first uncommitted offset among the records in flight from index `first`."""
        places = _first_offsets(self._core.handover.given, first)
        partitions = [TopicPartition(*place) for place in places if place in self._core.cursors]
        done = self.done(partitions, first)
        return {each: offset for each, offset in done.items() if offset < self.position(each)}

    def redeliver(self, first: int) -> dict[TopicPartition, int]:
        """Take back the uncommitted records in flight, from index `first` on. Return the new positions."""
        rewound = self.uncommitted(first)
        for partition, offset in rewound.items():
            self.rewind(partition, offset)
        self._core.handover.given = None
        return rewound

    def withdraw(self) -> None:
        """Discard the records queued for the application, so that its next read checks the assignment."""
        self._core.handover.withdraw()

    def moved(self, partition: TopicPartition) -> None:
        """Note a seek, so that records delivered before it do not affect the offset to commit."""
        self._before[partition] = self._core.handover.given
        self._confirmed.pop(partition, None)

    def confirm(self, offsets: Mapping[TopicPartition, int]) -> None:
        """Record an explicit commit: the records before these offsets are processed, even within a batch."""
        self._confirmed.update(offsets)

    def is_in_flight(self, partitions: Iterable[TopicPartition]) -> bool:
        """Return whether the user is processing a record from one of these partitions."""
        return not _first_offsets(self._core.handover.given).keys().isdisjoint(partitions)

    def done(self, partitions: Iterable[TopicPartition], first: int = 0) -> dict[TopicPartition, int]:
        """Return the offset in each partition up to which all records are processed.

        Of a batch in flight, that includes the records before the index `first`.
        The application may be reading in another thread. The result can then be too low, but never too high.
        """
        offsets = self.positions(partitions)
        given = self._core.handover.given
        for place, in_flight in _first_offsets(given, first).items():
            partition = TopicPartition(*place)
            if partition in offsets and given is not self._before[partition]:
                offsets[partition] = min(
                    offsets[partition], max(in_flight, self._confirmed.get(partition, 0))
                )
        return offsets

    def positions(self, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, int]:
        """Return the offset of the next record to deliver for each of these partitions."""
        waiting, taken = _first_offsets(self._core.handover.waiting), self._core.taken
        return {each: waiting[each] if each in waiting else taken(each) for each in partitions}

    def position(self, partition: TopicPartition) -> int:
        """Return the offset after the last delivered record."""
        return self._core.position(partition)

    def fetched(self, partition: TopicPartition) -> int:
        """Return the offset after the last fetched record."""
        return self._cursor(partition).fetched

    def has_undelivered(self, partition: TopicPartition) -> bool:
        """Return whether the application has yet to receive records that were fetched for a partition."""
        return self._core.has_undelivered(self._cursor(partition))

    def taken(self, partition: TopicPartition) -> int:
        """Return the offset after the last record that is delivered or ready for the user's thread."""
        return self._core.taken(partition)

    def watch_gaps(self, offsets: Mapping[TopicPartition, int]) -> None:
        """Note for equivalents() that these offsets are about to be committed."""
        for partition, offset in offsets.items():
            if partition in self._core.cursors:
                self._cursor(partition).watch_gap(offset)

    def equivalents(self, partition: TopicPartition, position: int) -> range:
        """Return the offsets whose commit would mean the same as that of a partition's `position`.

        A position also moves without a delivery, such as past redacted records and transaction markers.
        """
        gap = self._cursor(partition).gap
        return range(gap.start if gap.start <= position <= gap.stop else position, position + 1)

    def _cursor(self, partition: TopicPartition) -> Cursor:
        cursor = self._core.cursors[partition]
        assert isinstance(cursor, Cursor), "a group consumer cannot read in reverse"
        return cursor


def _first_offsets(
    given: Record[Any, Any] | RecordBatch | Sequence[Record[Any, Any]] | None, first: int = 0
) -> dict[tuple[str, int], int]:
    """Return the first offset of each partition in a record, or in a batch from the index `first`."""
    if isinstance(given, RecordBatch):
        return {(given.topic, given.partition): given.offsets[first]}
    records = [given] if isinstance(given, Record) else given or ()
    return {(each.topic, each.partition): each.offset for each in reversed(records[first:])}
