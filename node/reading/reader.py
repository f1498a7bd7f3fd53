"""The first half of a read: from an offset, through the offset index, to a Selection of stored batches.

Every reader selects here, so these rules for offsets without a record hold for all of them:

- Compacted and redacted records are skipped, and so are transaction markers. Each caller chooses an Isolation
  for the batches of open and aborted transactions, and for private jobs.
- An offset before the partition's start is refused. An Isolation that sees private jobs may begin at the
  first spared job instead. Of the batches before the start, it gets only those with a spared job.
- A selection ends before records that were declared lost. An offset among them is refused, unless the caller
  passes `on_lost`: that is called, and the selection skips to the end of the gap.

A selection shows the state of one moment. A reader that waits before it responds, for example for its quota,
must check `is_outdated` after its last wait, or it could serve records that were deleted meanwhile.

Many readers may tail the same partition. The response to the first is cached until the next entry is applied,
and the others get the same bytes. Each reader's permissions are checked first.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_left
from collections.abc import Callable, Hashable, Sequence
from concurrent.futures import Executor
from functools import partial
from typing import TypeVar

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.session_tokens import token_at
from quorumlog.node.machine.group.offset_set import OffsetSet
from quorumlog.node.machine.machine import LogMachine
from quorumlog.node.machine.spared_records import SparedRecords
from quorumlog.node.machine.topics import Topic, check_name, unknown_partition
from quorumlog.node.reading.object_store import ObjectStore
from quorumlog.node.reading.remote_cache import RemoteCache, StillDownloading
from quorumlog.node.reading.selection import (
    MAX_BATCHES,
    Isolation,
    OnLost,
    Selection,
    TopicPartition,
    Trimmed,
    ignore_lost,
)
from quorumlog.node.reading.traffic import Traffic
from quorumlog.proto.batch import ENCODING_KAFKA, ENCODING_MERGED
from quorumlog.proto.reason import Reason
from quorumlog.storage.catalogue.located import Located, LocatedRows
from quorumlog.storage.disk.loader import CacheMiss
from quorumlog.storage.errors import ObjectLost, StorageError
from quorumlog.storage.format.aborted import is_skipped
from quorumlog.storage.format.offset_index import PackedRows
from quorumlog.storage.log import Log

_ANY_BYTES = 1 << 40

_T = TypeVar("_T")


class Reader:
    """Finds topics, partitions and batches in this node's applied state."""

    def __init__(self, machine: LogMachine, log: Log, executor: Executor) -> None:
        self._machine = machine
        self._log = log
        self._executor = executor
        self.traffic = Traffic(machine.topics)
        # The last read at the end of a partition, if it is small. There is only one, which bounds the memory.
        self._newest: Selection | None = None
        self._loading: dict[Hashable, asyncio.Future[object]] = {}
        self.store = ObjectStore(machine.tiering)
        self.remote = RemoteCache(self.store, log)

    @property
    def applied_index(self) -> int:
        return self._machine.applied_index

    async def look_up(self, lookup: Callable[[], _T], *, waits: bool = True) -> _T:
        """Run an offset index lookup. On each cache miss, load the missing data from disk and try again.

        Data in the object store is loaded too. Without `waits`, that raises StillDownloading instead.
        """
        results: dict[Hashable, object] = {}
        while True:
            try:
                return self._machine.offset_indexes.loader.attempt(lookup, results)
            except CacheMiss as cold:
                key, read = cold.key, self._load(cold)
            except StillDownloading as missed:
                if not waits:
                    raise
                await self.remote.wait(missed)
                continue
            results[key] = await asyncio.shield(read)

    def look_up_now(self, lookup: Callable[[], _T]) -> _T | None:
        """Run an offset index lookup; return None if it needs the disk."""
        try:
            return self._machine.offset_indexes.loader.attempt(lookup, {})
        except (CacheMiss, StillDownloading):
            return None

    def _load(self, cold: CacheMiss) -> asyncio.Future[object]:
        """Start loading index data from disk, or join a load of the same data that is already running."""
        if (key := cold.key) not in self._loading:
            self._loading[key] = asyncio.get_running_loop().run_in_executor(self._executor, cold.run)
            self._loading[key].add_done_callback(lambda _: self._loading.pop(key))
        return self._loading[key]

    def topic(self, name: str, topic_id: int = 0) -> Topic:
        """Return the topic with this name and id. An id of 0 matches any.

        Raises Refusal: BAD_NAME, UNKNOWN_TOPIC, TOPIC_REPLACED.
        """
        topic = self._machine.topics.named(name)
        if topic is not None:
            if topic_id:
                self.check_layout(topic, topic_id)
            return topic
        bad_name = check_name(name)
        if bad_name is not None:
            raise Refusal.of(bad_name)
        raise Refusal(Reason.UNKNOWN_TOPIC, f"topic {name} does not exist", topic=name)

    def place(self, name: str, partition: int, topic_id: int = 0) -> TopicPartition:
        """Return a partition of a topic. Raises Refusal: as `topic` does, or UNKNOWN_PARTITION."""
        topic = self.topic(name, topic_id)
        if partition >= len(topic.partitions):
            raise Refusal.of(unknown_partition(topic, partition))
        return TopicPartition(topic, partition)

    def check_offset(
        self, place: TopicPartition, offset: int, isolation: Isolation = Isolation.COMMITTED
    ) -> None:
        """Raise Refusal if the offset is outside the readable range. The partition's end is valid."""
        self.check_topic(place.topic)
        earliest = place.partition.start_offset
        if offset < earliest and isolation.sees_private_jobs:
            earliest = self.spared(place.topic).stored_start(place.number)
        if not earliest <= offset <= place.partition.next_offset:
            raise self._out_of_range(place, offset, earliest)

    def spared(self, topic: Topic) -> SparedRecords:
        """Return a topic's spared jobs, as of now."""
        return SparedRecords(self._machine.groups, topic)

    def check_not_lost(self, place: TopicPartition, offset: int) -> None:
        """Raise Refusal if the offset is among records that were declared lost."""
        lost_records = self._machine.lost_records
        if lost_records.gaps and (gap := lost_records.next_gap(place.key, offset)) and offset in gap:
            raise self._lost(place, gap)

    def check_topic(self, topic: Topic) -> None:
        """Raise Refusal (UNKNOWN_TOPIC, TOPIC_REPLACED) if the topic was deleted."""
        if self._machine.topics.with_id(topic.topic_id) is None:
            later = self._machine.topics.named(topic.name)
            if later is not None:
                self.check_layout(later, topic.topic_id)
            raise Refusal(Reason.UNKNOWN_TOPIC, f"topic {topic.name} was deleted", topic=topic.name)

    def check_layout(self, topic: Topic, topic_id: int, count: int = 0) -> None:
        """Raise Refusal if the client knows another topic of this name, or too low a partition `count`."""
        has_grown = topic.topic_id == topic_id and 0 < count < len(topic.partitions)
        if has_grown or topic.topic_id > topic_id:
            raise Refusal(
                Reason.TOPIC_REPLACED,
                f"topic {topic.name} {'has gained partitions' if has_grown else 'was deleted and recreated'}",
                topic=topic.name,
                # The id is the raft index of the topic's creation.
                token=token_at(self._machine, self._machine.applied_index if has_grown else topic.topic_id),
                topic_id=topic.topic_id,
                partitions=len(topic.partitions),
            )
        if topic.topic_id < topic_id:  # this node has not applied its creation
            raise Refusal(
                Reason.UNKNOWN_TOPIC,
                f"this node knows no topic {topic.name} with id {topic_id}",
                topic=topic.name,
            )

    async def earliest(self, place: TopicPartition) -> int:
        """Return the first readable offset. Raises Corrupt, or Refusal if this node does not have it yet."""
        return await self.look_up(partial(self.stored_start, place))

    def stored_start(self, place: TopicPartition) -> int:
        """Return a partition's first readable offset. Call it through `look_up`, which loads the indexes."""
        start = place.partition.start_offset
        if self._machine.offset_indexes.earliest_offset(*place.key) > start:
            raise _not_here(place, start)
        return start

    async def select(
        self,
        place: TopicPartition,
        offset: int,
        max_bytes: int,
        isolation: Isolation,
        *,
        waits: bool = True,
        max_batches: int = MAX_BATCHES,
        on_lost: OnLost | None = None,
        end: int | None = None,
    ) -> Selection:
        """Return a partition's batches, starting with the one that holds `offset`; none at the end.

        Batches that begin at or after `end` are left out.
        Remote batches are downloaded first, so that no caller holds buffer space while the store is slow.
        Raises Refusal if the offset is out of range, or lost without `on_lost`; Corrupt; StoreUnavailable.
        """
        max_batches = min(max_batches, MAX_BATCHES if end is None else min(end - offset, MAX_BATCHES))
        lookup = partial(self._select, place, offset, max_bytes, isolation, max_batches, on_lost, end)
        return await self.look_up(lookup, waits=waits)

    async def select_rows(self, place: TopicPartition, offset: int, isolation: Isolation) -> Selection:
        """Like `select`, for a caller that reads no bodies and must not wait for the object store."""
        lookup = partial(
            self._select, place, offset, _ANY_BYTES, isolation, on_lost=ignore_lost, with_bodies=False
        )
        return await self.look_up(lookup, waits=False)

    async def select_window(self, place: TopicPartition, window: range) -> Selection:
        """Like `select_rows` from the window's start, but it waits for the indexes of remote files.

        It includes open and aborted transactions, and may end before or after the window's end.
        """
        limits = _ANY_BYTES, Isolation.UNCOMMITTED, min(len(window), MAX_BATCHES), ignore_lost
        return await self.look_up(partial(self._select, place, window.start, *limits, with_bodies=False))

    def select_now(
        self,
        place: TopicPartition,
        offset: int,
        max_bytes: int,
        isolation: Isolation,
        max_batches: int = MAX_BATCHES,
    ) -> Selection | None:
        """Return the batches for a fetch at `offset`, or None if finding them needs a disk read."""
        lookup = partial(self._select, place, offset, max_bytes, isolation, min(max_batches, MAX_BATCHES))
        return self.look_up_now(lookup)

    def is_plain(self, place: TopicPartition, offset: int) -> bool:
        """Return whether a read at `offset` gets the stored batches as they are, because no rule applies.

        Such a partition may be read with `recent_rows` and `plain_rows`, which cost a fraction of `select`.
        A new rule in `_select` needs a condition here. tests/unit/node/test_fetch_model.py compares the two.
        """
        machine, topic = self._machine, place.topic
        topic_id, number = topic.topic_id, place.number
        if topic.has_transactions or offset < topic.partitions[number].start_offset:
            return False
        if topic_id in machine.redactions.topics and machine.redactions.hidden(topic_id, number):
            return False
        if (archived := machine.archives.topics.get(topic_id)) and archived.is_deletion_gone(number, offset):
            return False
        if machine.lost_records.gaps and machine.lost_records.next_gap(place.key, offset):
            return False
        return machine.topics.with_id(topic_id) is topic

    def recent_rows(self, place: TopicPartition, offset: int, max_rows: int) -> PackedRows | None:
        """Return a plain partition's batches from `offset` on, if the active segment has it. Else None."""
        if not self.is_plain(place, offset):
            return None
        return self._machine.offset_indexes.active.packed_rows(place.key, offset, max_rows)

    async def plain_rows(
        self, place: TopicPartition, offset: int, max_rows: int
    ) -> tuple[int, PackedRows] | None:
        """Return the segment that has a plain partition's `offset`, and its batches from that offset on.

        Returns None if the read needs `select`, which also reports any error.
        """
        if (rows := self.recent_rows(place, offset, max_rows)) is not None:
            return self._machine.active_base, rows
        if not self.is_plain(place, offset):
            return None
        lookup = partial(self._machine.offset_indexes.segment_rows, place.key, offset, max_rows)
        try:
            return await self.look_up(lookup, waits=False)
        except (StorageError, StillDownloading):
            return None

    def selection_of(self, place: TopicPartition, offset: int, base: int, rows: PackedRows) -> Selection:
        """Return the selection that has these plain batches of the segment `base`."""
        selected = self._selection(place, offset, Isolation.COMMITTED, None, LocatedRows([(base, rows)]), 0)
        selected.last_index = rows[-1].raft_index
        return selected

    def is_outdated(self, selected: Selection) -> bool:
        """Return whether records of a selection were deleted after it was made, so it must not be served."""
        if selected.applied_index == self._machine.applied_index:
            return False
        place, first, end = selected.place, selected.offset, selected.next_offset
        if selected.trimmed is not None and selected.trimmed.start == place.partition.start_offset:
            return self._has_erased(place, first, end, selected.applied_index, selected.hidden)
        return self.has_deleted(place, first, end, selected.applied_index, selected.hidden)

    def has_deleted(
        self, place: TopicPartition, first: int, end: int, since_index: int, hidden: Sequence[int] = ()
    ) -> bool:
        """Return whether an entry after `since_index` has trimmed or redacted any of these offsets.

        `hidden` has those that were already redacted. The topic's deletion counts, too. Compaction does not:
        any reader may get a superseded record, and one that waits long could be overtaken again and again.
        """
        return first < place.partition.start_offset or self._has_erased(
            place, first, end, since_index, hidden
        )

    def _has_erased(
        self, place: TopicPartition, first: int, end: int, since_index: int, hidden: Sequence[int]
    ) -> bool:
        machine, topic = self._machine, place.topic
        topic_id, number = topic.topic_id, place.number
        if machine.topics.with_id(topic_id) is not topic:
            return True
        if topic.thinned_at <= since_index:
            return False
        if (archived := machine.archives.topics.get(topic_id)) and archived.redacted_through > since_index:
            return True  # it is already erased, so its offsets may no longer be known
        now_hidden = machine.redactions.hidden(topic_id, number)
        return not set(now_hidden[bisect_left(now_hidden, first) : bisect_left(now_hidden, end)]) <= {*hidden}

    async def select_again(self, selected: Selection) -> None:
        """Update a selection whose file was deleted before it was read. Raises as `select` does."""
        again = await self.select(
            selected.place, selected.offset, selected.body_bytes, selected.isolation, on_lost=selected.on_lost
        )
        selected.become(again)

    def share(self, selected: Selection, message: bytes) -> None:
        """Cache a response that reaches the partition's end, so that other tailing readers can reuse it."""
        reaches_end = selected and selected.next_offset == selected.place.partition.next_offset
        is_current = selected.applied_index == self._machine.applied_index
        if reaches_end and is_current and not selected.has_kafka_batches:
            selected.message = message
            self._newest = selected

    def _select(
        self,
        place: TopicPartition,
        offset: int,
        max_bytes: int,
        isolation: Isolation,
        max_batches: int = MAX_BATCHES,
        on_lost: OnLost | None = None,
        stop: int | None = None,
        *,
        with_bodies: bool = True,
    ) -> Selection:
        newest = self._newest
        if (
            newest is not None
            and stop is None
            and self._is_same(newest, place, offset, isolation)
            and newest.on_lost is on_lost
            and newest.body_bytes <= max_bytes
        ):
            return newest
        self.check_offset(place, offset, isolation)
        partition = place.partition
        end = isolation.end_of(partition) if stop is None else min(stop, isolation.end_of(partition))
        lost_records = self._machine.lost_records
        if lost_records.gaps and (gap := lost_records.next_gap(place.key, offset)):
            if offset in gap:
                if on_lost is None:
                    raise self._lost(place, gap)
                on_lost(place, range(offset, gap.stop))
                return self._selection(place, offset, isolation, on_lost, (), gap.stop)
            end = min(end, gap.start)
        located: Sequence[Located] = ()
        gap_end = last_index = 0
        first, trimmed = offset, None
        if offset < partition.start_offset:
            first = gap_end = min(end, self.spared(place.topic).next_stored(place.number, offset))
            trimmed = Trimmed(partition.start_offset, OffsetSet())
        if first < end:
            before = end if end < partition.next_offset else None
            try:
                located = self._machine.offset_indexes.rows(*place.key, first, max_bytes, max_batches, before)
                if located and with_bodies and type(located[0][0]) is not int:
                    located = self.remote.with_bodies(place.key, first, located)
            except ObjectLost as error:
                raise self._with_offsets(error, place, first) from None
            if not located and not self._machine.offset_indexes.is_archived(*place.key, first):
                raise _not_here(place, first)  # this node lacks records after the replicated start
            gap_end, last_index = (0, located[-1][1].raft_index) if located else (end, 0)
            if located and place.topic.has_transactions:
                located, gap_end = self._visible(place, located, isolation)
            if located and trimmed is not None:
                located, gap_end, trimmed = self._with_spared(place, located, gap_end)
        selected = self._selection(place, offset, isolation, on_lost, located, gap_end)
        selected.last_index, selected.trimmed = last_index, trimmed
        return selected

    def _with_spared(
        self, place: TopicPartition, located: Sequence[Located], gap_end: int
    ) -> tuple[list[Located], int, Trimmed]:
        """Drop the trimmed batches without a spared job. Also return the end of a resulting gap, or 0."""
        start, end = place.partition.start_offset, located[-1][1].next_offset
        spared = self.spared(place.topic).between(place.number, located[0][1].base_offset, min(start, end))
        kept = [
            (holder, row)
            for holder, row in located
            if row.next_offset > start or spared.count(row.base_offset, row.next_offset)
        ]
        return (
            kept,
            gap_end or (0 if kept and kept[-1][1].next_offset == end else end),
            Trimmed(start, spared),
        )

    def _with_offsets(self, error: ObjectLost, place: TopicPartition, offset: int) -> ObjectLost:
        end = self._log.archive.files_of(place.topic.topic_id).summaries[error.stub].ends[place.number]
        lost = f"{place.describe(range(offset, end))} are unreadable"
        return ObjectLost(error.file, error.position, f"{error.reason}; {lost}", error.stub, end)

    def _lost(self, place: TopicPartition, gap: range) -> Refusal:
        return Refusal(
            Reason.OFFSET_OUT_OF_RANGE,
            f"{place.describe(gap)} are lost; continue at offset {gap.stop}",
            earliest=gap.stop,
            latest=place.partition.next_offset,
            partition=place.number,
            lost_from=gap.start,
        )

    def _visible(
        self, place: TopicPartition, located: Sequence[Located], isolation: Isolation
    ) -> tuple[list[Located], int]:
        """Drop markers, and what the isolation hides. Also return the end of a resulting gap, or 0."""
        aborted = self._machine.transaction_index.aborted(place.key) if isolation.is_committed else {}
        visible = [each for each in located if not is_skipped(aborted, each[1])]
        if not isolation.sees_private_jobs:
            visible = [each for each in visible if not each[1].is_private]
        return visible, 0 if visible and visible[-1] == located[-1] else located[-1][1].next_offset

    def _selection(
        self,
        place: TopicPartition,
        offset: int,
        isolation: Isolation,
        on_lost: OnLost | None,
        located: Sequence[Located],
        gap_end: int,
    ) -> Selection:
        body_bytes = records = 0
        encodings: set[int] = set()
        if isinstance(located, LocatedRows):
            for _, rows in located.by_file:
                body_bytes += sum(rows.column("body_size"))
                records += sum(rows.column("count"))
                encodings.update(rows.column("encoding"))
        else:
            for _, row in located:
                body_bytes += row.body_size
                records += row.count
                encodings.add(row.encoding)
        traffic = self.traffic.of(place.topic.topic_id)
        applied_index = self._machine.applied_index
        hidden = self._machine.redactions.hidden(*place.key)
        selected = Selection(
            place,
            offset,
            isolation,
            on_lost,
            located,
            applied_index,
            body_bytes,
            records,
            traffic,
            hidden,
            gap_end,
        )
        selected.has_kafka_batches = ENCODING_KAFKA in encodings
        selected.has_merged_batches = ENCODING_MERGED in encodings
        return selected

    def _is_same(self, newest: Selection, place: TopicPartition, offset: int, isolation: Isolation) -> bool:
        """Return whether the batches cached from the last fetch (`newest`) can also answer this fetch."""
        return (
            newest.applied_index == self._machine.applied_index
            and newest.offset == offset
            and newest.isolation is isolation
            and newest.place.number == place.number
            and newest.place.topic is place.topic
        )

    def _out_of_range(self, place: TopicPartition, offset: int, earliest: int) -> Refusal:
        latest = place.partition.next_offset
        problem = f"{place.topic.name}/{place.number}: offset: expected {earliest} to {latest}, got {offset}"
        return Refusal(
            Reason.OFFSET_OUT_OF_RANGE,
            problem,
            earliest=earliest,
            latest=latest,
            partition=place.number,
        )


def _not_here(place: TopicPartition, offset: int) -> Refusal:
    problem = (
        f"{place.topic.name}/{place.number}: this node has not fetched offset {offset} yet; retry "
        "on another node"
    )
    return Refusal(Reason.NOT_CAUGHT_UP, problem)
