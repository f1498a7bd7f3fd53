"""The read path: from an offset, through the offset index and the segment, to the bytes of a response.

Every batch is checked against its CRC, so a corrupt one is never sent. Adjacent batches are read in one
system call. The response is serialized by hand, because protobuf would copy each batch twice more.

Transaction markers are never returned. Each caller chooses an Isolation for transactional batches.

Many readers may tail the same partition. The response to the first is cached until the next entry is applied,
and the others get the same bytes. Each reader's permissions are checked first.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_left
from collections.abc import Callable, Hashable, Sequence
from concurrent.futures import Executor
from contextlib import suppress
from dataclasses import dataclass, replace
from enum import Enum
from functools import partial
from typing import TypeAlias, TypeVar

from quorumlog.node.base.conversion_budget import ConversionBudget
from quorumlog.node.base.decoding import usual_us
from quorumlog.node.base.encryption import Encryption
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.reserved_topics import allows_merging
from quorumlog.node.base.session_tokens import token_at
from quorumlog.node.machine.machine import LogMachine
from quorumlog.node.machine.topics import Partition, Topic, check_name, unknown_partition
from quorumlog.node.reading.coalescing import read_merged, small_runs
from quorumlog.node.reading.conversion import as_columnar, as_produced, can_run_inline
from quorumlog.node.reading.object_store import ObjectStore
from quorumlog.node.reading.remote_cache import RemoteCache, StillDownloading
from quorumlog.node.reading.traffic import TopicTraffic, Traffic
from quorumlog.proto import service_pb2
from quorumlog.proto.batch import ENCODING_KAFKA, ENCODING_MERGED, BatchError, decode_checked_batch
from quorumlog.proto.encode import varint
from quorumlog.proto.reason import Reason
from quorumlog.proto.token import NO_TOKEN
from quorumlog.storage.archive.filtering import filter_batch, within, without
from quorumlog.storage.archive.merging import MERGED_RECORDS
from quorumlog.storage.catalogue.batch_file import BatchFile, check_body, runs
from quorumlog.storage.catalogue.located import Located, LocatedRows
from quorumlog.storage.disk.loader import CacheMiss
from quorumlog.storage.errors import Corrupt, KeyMissing, ObjectLost, OutOfLog
from quorumlog.storage.format import ROW_ENCRYPTED
from quorumlog.storage.format.aborted import is_skipped
from quorumlog.storage.format.keyring import stored_key_id
from quorumlog.storage.format.offset_index import FEW_ROWS, BatchRow
from quorumlog.storage.log import Log
from quorumlog.storage.segment import file_name

DEFAULT_BYTES = 1024 * 1024  # where gRPC's throughput peaks
MAX_BYTES = 8 * 1024 * 1024  # the size of the largest batch
# 8 us of Python each: a message of tiny batches holds the interpreter for about 4 ms.
MAX_BATCHES = 512
# Reading this much from the page cache is faster than a thread switch.
_INLINE_BYTES = 128 * 1024
_RECENT_BYTES = 64 * 1024  # this much of the active segment is assumed to be cached, without checking
_INLINE_BATCHES = 16
_ANY_BYTES = 1 << 40

_BATCHES_TAG = b"\x0a"  # FetchResponse.batches, length-delimited
_BODY_TAG = b"\x22"  # FetchedBatch.body, length-delimited; its last field

# The approximate overhead of a message, and of each batch in it.
_ROW_BYTES = 128

Batches: TypeAlias = list[tuple[BatchRow, bytes]]  # with their bodies: checked, decrypted and redacted
_Read: TypeAlias = Callable[[int | BatchFile, int, int], bytes]
_ReadBatches: TypeAlias = Callable[[Sequence[Located], Sequence[int], int | None, _Read], Batches]
_T = TypeVar("_T")


class Isolation(Enum):
    """Whether a reader sees the batches of open and aborted Kafka transactions."""

    COMMITTED = "read_committed"  # it stops at the last stable offset, and skips aborted batches
    UNCOMMITTED = "read_uncommitted"

    def end_of(self, partition: Partition) -> int:
        """Return the offset at which such a reader has to wait."""
        return partition.stable_offset if self is Isolation.COMMITTED else partition.next_offset


class _NotCached(Exception):
    """A read would have to wait for the disk."""


@dataclass(slots=True)
class TopicPartition:
    """A partition of an existing topic. Variables of this type are named `place`."""

    topic: Topic
    number: int

    @property
    def partition(self) -> Partition:
        """The partition's current offset range."""
        return self.topic.partitions[self.number]

    @property
    def key(self) -> tuple[int, int]:
        """Topic id and partition."""
        return self.topic.topic_id, self.number

    def describe(self, offsets: range) -> str:
        """Name a range of this partition's offsets in a message."""
        return f"{self.topic.name}/{self.number}: offsets {offsets.start} to {offsets.stop - 1}"


# Called with the lost offsets that a read skips.
OnLost: TypeAlias = Callable[[TopicPartition, range], None]


def ignore_lost(_place: TopicPartition, _offsets: range) -> None:
    """The `OnLost` of a read that delivers no records to a consumer, or whose result lists the gaps itself."""


@dataclass(slots=True)
class Selection:
    """The stored batches that were chosen to answer a fetch at `offset`. It is falsy if there are none.

    If the records at `offset` were deleted, it starts with a later batch. If it ends with offsets that have
    no visible record, `gap_end` is the offset to continue from. `message` caches the serialized response
    until the next entry is applied.
    """

    place: TopicPartition
    offset: int
    isolation: Isolation
    on_lost: OnLost | None
    located: Sequence[Located]
    applied_index: int  # when they were selected
    body_bytes: int
    records: int
    traffic: TopicTraffic  # the topic's counters
    hidden: Sequence[int] = ()  # offsets of redacted records
    # No record is visible between the batches and here; 0: it ends with a batch, or is empty.
    gap_end: int = 0
    message: bytes | None = None
    last_index: int = 0  # the Raft index of its last batch, even of a skipped one; 0: there is none
    has_kafka_batches: bool = False
    has_merged_batches: bool = False
    cut_at: int = 0  # a translated message ends before this offset; 0: it has all batches

    def __bool__(self) -> bool:
        return bool(self.located or self.gap_end)

    @property
    def size(self) -> int:
        """The approximate size of the fetch response, in bytes."""
        return self.body_bytes + _ROW_BYTES * len(self.located)

    @property
    def next_offset(self) -> int:
        """The offset to continue from."""
        return self.cut_at or self.gap_end or (self.located[-1][1].next_offset if self.located else 0)

    def limit_for_split(self, max_bytes: int) -> None:
        """Limit a fetch's selected batches, and re-estimate their size, for a client of an older format.

        Archiving merges small batches, which must be split again for such a client, into at most MAX_BATCHES.
        """
        if not self.has_merged_batches:
            return
        left, size = MAX_BATCHES, 0
        for number, (_, row) in enumerate(self.located):
            if not left:
                self.located, self.gap_end = self.located[:number], 0
                break
            is_merged = row.encoding == ENCODING_MERGED
            parts = min(row.count, row.next_offset - self.offset, left) if is_merged else 1
            left -= parts
            part_bytes = row.body_size // row.count if is_merged else row.body_size
            size += max(part_bytes, min(part_bytes * parts, max_bytes))
        self.body_bytes = size

    def first_records(self, count: int) -> Selection:
        """Return a selection without the batches that a reader of only `count` records does not need."""
        if self.records <= count:
            return self
        records = body_bytes = 0
        for number, (_, row) in enumerate(self.located):
            if records >= count:
                located = self.located[:number]
                return replace(
                    self, located=located, body_bytes=body_bytes, records=records, gap_end=0, message=None
                )
            records += max(0, row.count - max(0, self.offset - row.base_offset))
            body_bytes += row.body_size
        return self

    def count(self) -> None:
        """Add these batches to the topic's traffic counters."""
        self.traffic.bytes_out += self.body_bytes
        self.traffic.records_out += self.records


class Reader:
    """Serves reads from this node's applied state."""

    def __init__(self, machine: LogMachine, log: Log, executor: Executor, encryption: Encryption) -> None:
        self._encryption = encryption
        self._machine = machine
        self._log = log
        self._executor = executor
        self.conversions = ConversionBudget(executor, lambda: log.last_index + machine.applied_index)
        self.traffic = Traffic(machine.topics)
        # The last read at the end of a partition, if it is small. There is only one, which bounds the memory.
        self._newest: Selection | None = None
        self._loading: dict[Hashable, asyncio.Future[object]] = {}
        self.store = ObjectStore(machine.tiering)
        self.remote = RemoteCache(self.store, log)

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

    def topic(self, name: str) -> Topic:
        """Return the topic. Raises Refusal: BAD_NAME, UNKNOWN_TOPIC."""
        topic = self._machine.topics.named(name)
        if topic is not None:
            return topic
        bad_name = check_name(name)
        if bad_name is not None:
            raise Refusal.of(bad_name)
        raise Refusal(Reason.UNKNOWN_TOPIC, f"topic {name} does not exist", topic=name)

    def place(self, name: str, partition: int, topic_id: int = 0) -> TopicPartition:
        """Return the partition of the topic with this name and id. An id of 0 matches any.

        Raises Refusal: BAD_NAME, UNKNOWN_TOPIC, TOPIC_REPLACED, UNKNOWN_PARTITION.
        """
        topic = self.topic(name)
        if topic_id:
            self.check_layout(topic, topic_id)
        if partition >= len(topic.partitions):
            raise Refusal.of(unknown_partition(topic, partition))
        return TopicPartition(topic, partition)

    def check_offset(self, place: TopicPartition, offset: int) -> None:
        """Raise Refusal if the offset is outside the readable range. The partition's end is valid."""
        self.check_topic(place)
        if not place.partition.start_offset <= offset <= place.partition.next_offset:
            raise self._out_of_range(place, offset)

    def check_topic(self, place: TopicPartition) -> None:
        """Raise Refusal (UNKNOWN_TOPIC, TOPIC_REPLACED) if the topic was deleted."""
        topic = place.topic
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

    def read_batch(self, located: Located) -> tuple[BatchRow, bytes]:
        """Read, check and decrypt one batch, including redacted records. It blocks: call it in a thread."""
        return self._batches([located], (), None, self._read)[0]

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
    ) -> Selection:
        """Return a partition's batches, starting with the one that holds `offset`; none at the end.

        Remote batches are downloaded first, so that no caller holds buffer space while the store is slow.
        Raises Refusal if the offset is out of range, or lost without `on_lost`; Corrupt; StoreUnavailable.
        """
        lookup = partial(
            self._select, place, offset, max_bytes, isolation, min(max_batches, MAX_BATCHES), on_lost
        )
        return await self.look_up(lookup, waits=waits)

    async def select_rows(self, place: TopicPartition, offset: int, isolation: Isolation) -> Selection:
        """Like `select`, for a caller that reads no bodies and must not wait for the object store."""
        lookup = partial(
            self._select, place, offset, _ANY_BYTES, isolation, on_lost=ignore_lost, with_bodies=False
        )
        return await self.look_up(lookup, waits=False)

    def select_now(
        self, place: TopicPartition, offset: int, max_bytes: int, isolation: Isolation
    ) -> Selection | None:
        """Return the batches for a fetch at `offset`, or None if finding them needs a disk read."""
        return self.look_up_now(partial(self._select, place, offset, max_bytes, isolation))

    def _select(
        self,
        place: TopicPartition,
        offset: int,
        max_bytes: int,
        isolation: Isolation,
        max_batches: int = MAX_BATCHES,
        on_lost: OnLost | None = None,
        *,
        with_bodies: bool = True,
    ) -> Selection:
        newest = self._newest
        if (
            newest is not None
            and self._is_same(newest, place, offset, isolation)
            and newest.on_lost is on_lost
            and newest.body_bytes <= max_bytes
        ):
            return newest
        self.check_offset(place, offset)
        partition = place.partition
        end = isolation.end_of(partition)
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
        if offset < end:
            before = end if end < partition.next_offset else None
            try:
                located = self._machine.offset_indexes.rows(
                    *place.key, offset, max_bytes, max_batches, before
                )
                if located and with_bodies and type(located[0][0]) is not int:
                    located = self.remote.with_bodies(place.key, offset, located)
            except ObjectLost as error:
                raise self._with_offsets(error, place, offset) from None
            if not located and not self._machine.offset_indexes.is_archived(*place.key, offset):
                raise _not_here(place, offset)  # this node lacks records after the replicated start
            gap_end, last_index = (0, located[-1][1].raft_index) if located else (end, 0)
            if located and place.topic.has_transactions:
                located, gap_end = self._visible(place, located, isolation)
        selected = self._selection(place, offset, isolation, on_lost, located, gap_end)
        selected.last_index = last_index
        return selected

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
            token=token_at(self._machine, self._machine.applied_index),
        )

    def _visible(
        self, place: TopicPartition, located: Sequence[Located], isolation: Isolation
    ) -> tuple[list[Located], int]:
        """Drop markers and, if required, aborted batches. Also return the end of a resulting gap, or 0."""
        aborted = (
            self._machine.transaction_index.aborted(place.key) if isolation is Isolation.COMMITTED else {}
        )
        visible = [each for each in located if not is_skipped(aborted, each[1])]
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

    def _out_of_range(self, place: TopicPartition, offset: int) -> Refusal:
        earliest, latest = place.partition.start_offset, place.partition.next_offset
        problem = f"{place.topic.name}/{place.number}: offset: expected {earliest} to {latest}, got {offset}"
        token = token_at(self._machine, self._machine.applied_index)
        return Refusal(Reason.OFFSET_OUT_OF_RANGE, problem, earliest=earliest, latest=latest, token=token)

    async def message(
        self,
        selected: Selection,
        *,
        as_stored: bool = False,
        columnar: bool = False,
        split_bytes: int = 0,
        merged_records: int = 0,
    ) -> bytes:
        """Read the selected batches, and return them as a serialized FetchResponse.

        `as_stored` leaves the batches encrypted, for backups. `columnar` converts Kafka batches to the native
        format. A nonzero `split_bytes` splits batches that were merged for storage, and limits the response
        to that size. Converting or splitting may leave out trailing batches that no longer fit. A nonzero
        `merged_records` merges small batches into batches of up to that many records.

        If a segment is deleted during the read, `selected` is updated to the batches that are actually sent.
        Raises Refusal if the records are no longer readable; also Corrupt, KeyMissing, NotAuthentic.
        """
        message = self.message_now(selected, as_stored=as_stored, columnar=columnar)
        if message is not None:
            return message
        translates = columnar and not as_stored and selected.has_kafka_batches
        splits = split_bytes > 0 and selected.has_merged_batches
        return await self._in_thread(
            selected,
            lambda: self._assembly(
                selected,
                as_stored,
                columnar,
                self._read,
                split_bytes=split_bytes,
                merged_records=merged_records,
            ),
            converts=translates or splits,
        )

    def message_now(
        self, selected: Selection, *, as_stored: bool = False, columnar: bool = False
    ) -> bytes | None:
        """Return the serialized FetchResponse, or None unless the batches are small and in the page cache."""
        if selected.message and selected.applied_index == self._machine.applied_index and not as_stored:
            return selected.message
        if (read := self._inline_read(selected)) is None:
            return None
        try:
            message = self._assembly(selected, as_stored, columnar, read, is_inline=True)()
        except _NotCached:
            return None
        if not as_stored:
            self._keep(selected, message)
        return message

    async def batches(self, selected: Selection, *, merges: bool = False) -> Batches:
        """Read and return the selected batches, for a caller that encodes its own response."""
        if (read := self._inline_read(selected)) is not None:
            with suppress(_NotCached):
                return self._batches(selected.located, selected.hidden, None, read)

        def prepare() -> Callable[[], Batches]:
            read_batches = self._batch_reader(selected, MERGED_RECORDS if merges else 0)
            return partial(read_batches, selected.located, selected.hidden, None, self._read)

        return await self._in_thread(selected, prepare)

    def _batch_reader(self, selected: Selection, merged_records: int) -> _ReadBatches:
        is_many = merged_records and len(selected.located) > FEW_ROWS
        if is_many and allows_merging(self._machine, selected.place.topic.name):
            return partial(self._merged, merged_records)
        return self._batches

    def _inline_read(self, selected: Selection) -> _Read | None:
        """Return a function that reads these batches on the event loop, or None if they need a thread."""
        located = selected.located
        if (
            selected.body_bytes > _INLINE_BYTES
            or len(located) > _INLINE_BATCHES
            or selected.has_merged_batches
        ):
            return None
        is_recent = not located or located[0][0] == self._machine.active_base
        return self._read if is_recent and selected.body_bytes <= _RECENT_BYTES else self._read_cached

    async def _in_thread(
        self, selected: Selection, prepare: Callable[[], Callable[[], _T]], *, converts: bool = False
    ) -> _T:
        """Run a read in a thread. `prepare` runs on the event loop, and returns the thread's function."""
        while True:
            try:
                if converts:
                    work_us = usual_us(selected.records, selected.body_bytes)
                    async with self.conversions.reads.permit(work_us) as permit:
                        return await permit.run_in_thread(prepare(), work_us)
                return await asyncio.get_running_loop().run_in_executor(self._executor, prepare())
            except OutOfLog:  # retention deleted them meanwhile, or they moved to the archive
                again = await self.select(
                    selected.place,
                    selected.offset,
                    selected.body_bytes,
                    selected.isolation,
                    on_lost=selected.on_lost,
                )
                selected.located, selected.gap_end = again.located, again.gap_end
                selected.body_bytes, selected.records = again.body_bytes, again.records
                selected.hidden, selected.has_kafka_batches = again.hidden, again.has_kafka_batches
                selected.has_merged_batches, selected.last_index = again.has_merged_batches, again.last_index

    def _assembly(
        self,
        selected: Selection,
        as_stored: bool,
        columnar: bool,
        read: _Read,
        *,
        is_inline: bool = False,
        split_bytes: int = 0,
        merged_records: int = 0,
    ) -> Callable[[], bytes]:
        located, hidden, tail = selected.located, selected.hidden, self._tail(selected, as_stored)
        stored_from = selected.place.partition.start_offset if as_stored else None
        translates = columnar and not as_stored and selected.has_kafka_batches
        read_batches = self._batch_reader(selected, merged_records)

        def assemble() -> bytes:
            batches, cut = read_batches(located, hidden, stored_from, read), b""
            if split_bytes and selected.has_merged_batches:
                keyring = self._encryption.keyring
                batches, cut_at = as_produced(batches, selected.offset, split_bytes, MAX_BATCHES, keyring)
                selected.cut_at = cut_at or located[-1][1].next_offset  # the last parts may be empty
                selected.body_bytes = sum(row.body_size for row, _ in batches)
                selected.records = sum(row.count for row, _ in batches)
            if translates:
                if is_inline and not can_run_inline(batches, self.conversions.reads.allowance):
                    raise _NotCached
                batches, cut_at = as_columnar(batches, selected.offset)
                selected.cut_at = cut_at or selected.cut_at
            if selected.cut_at:
                cut = service_pb2.FetchResponse(next_offset=selected.cut_at).SerializeToString()
            pieces: list[bytes] = []
            for row, body in batches:
                pieces += _fetched(row, body)
            pieces += tail, cut
            return b"".join(pieces)

        return assemble

    def _tail(self, selected: Selection, as_stored: bool) -> bytes:
        """Return the fields of a FetchResponse that follow its batches."""
        partition, applied_index = selected.place.partition, self._machine.applied_index
        return service_pb2.FetchResponse(
            high_watermark=selected.isolation.end_of(partition),
            start_offset=partition.start_offset,
            token=token_at(self._machine, applied_index),
            applied_index=applied_index,
            next_offset=selected.next_offset if selected.hidden or as_stored else selected.gap_end,
            deletes_since=self._deletes_since(selected),
        ).SerializeToString()

    def _deletes_since(self, selected: Selection) -> bytes:
        """Return a session token for a fetch response if the client may have missed a removed tombstone.

        Compaction eventually removes tombstones, so a slow client may still hold a deleted key's value. It
        can then reread the partition with this token. If no tombstone was missed, the token is empty.
        """
        archived = self._machine.archives.topics.get(selected.place.topic.topic_id)
        if archived is None or not archived.is_deletion_gone(selected.place.number, selected.offset):
            return NO_TOKEN
        return token_at(self._machine, archived.deletes_since)

    def _keep(self, selected: Selection, message: bytes) -> None:
        """Cache a response that reaches the partition's end, so that other tailing readers can reuse it."""
        reaches_end = selected and selected.next_offset == selected.place.partition.next_offset
        is_current = selected.applied_index == self._machine.applied_index
        if reaches_end and is_current and not selected.has_kafka_batches:
            selected.message = message
            self._newest = selected

    def _batches(
        self, selected: Sequence[Located], hidden: Sequence[int], stored_from: int | None, read: _Read
    ) -> Batches:
        """Read the selected batches, verify and decrypt them, and drop the redacted offsets in `hidden`.

        Backups pass the offset `stored_from`: the batches then stay encrypted, and start at that offset.
        """
        batches: Batches = []
        for holder, run in runs(selected):
            start = run[0].position
            data = read(holder, start, run[-1].position + run[-1].body_size - start)
            name = file_name(holder, "log") if isinstance(holder, int) else holder.name
            for row in run:
                body = data[row.position - start : row.position - start + row.body_size]
                self._check(name, row, body)
                if row.flags & ROW_ENCRYPTED and stored_from is None:
                    row, body = self._encryption.keyring.decrypt(row, body)
                if hidden and within(row, hidden):
                    row, body = self._redact(row, body, hidden)
                if stored_from and row.count and row.base_offset < stored_from:
                    # Neither an undecodable batch nor the key of a merged one may fail an offline backup.
                    with suppress(BatchError, KeyMissing if row.encoding == ENCODING_MERGED else BatchError):
                        row, body = self._trim(row, body, stored_from)
                if row.count:
                    batches.append((row, body))
        return batches

    def _merged(
        self,
        max_records: int,
        selected: Sequence[Located],
        hidden: Sequence[int],
        stored_from: int | None,
        read: _Read,
    ) -> Batches:
        """Like `_batches`, but merge each run of small batches."""
        keyring = self._encryption.keyring if stored_from is None else None
        batches: Batches = []
        for holder, rows in LocatedRows.of(selected).by_file:
            for run, is_small in small_runs(rows):
                first, end = run[0].base_offset, run[-1].next_offset
                is_trimmed = first < (stored_from or 0)
                is_redacted = bisect_left(hidden, first) < bisect_left(hidden, end)
                merged = []
                if is_small and not (is_trimmed or is_redacted):
                    merged = read_merged(run, partial(read, holder), keyring, max_records)
                batches += merged or self._batches([(holder, row) for row in run], hidden, stored_from, read)
        return batches

    def _redact(self, row: BatchRow, body: bytes, hidden: Sequence[int]) -> tuple[BatchRow, bytes]:
        """Return a batch without its redacted records; an encrypted one stays encrypted."""
        keyring, key_id = self._encryption.keyring, stored_key_id(row, body)
        row, body = keyring.decrypt(row, body)
        row, body = filter_batch(row, body, without(row, body, hidden))
        return keyring.encrypt(key_id, row, body)

    def _trim(self, row: BatchRow, body: bytes, first: int) -> tuple[BatchRow, bytes]:
        """Return a batch without its records before an offset; an encrypted one stays encrypted."""
        keyring, key_id = self._encryption.keyring, stored_key_id(row, body)
        row, body = keyring.decrypt(row, body)
        deltas = decode_checked_batch(row.header(), body).offset_deltas
        kept = [position for position, delta in enumerate(deltas) if row.base_offset + delta >= first]
        return keyring.encrypt(key_id, *filter_batch(row, body, kept))

    def _read(self, place: int | BatchFile, position: int, size: int) -> bytes:
        """Read from a segment or an archive file. Raises Corrupt or OutOfLog."""
        if isinstance(place, int):
            return self._log.read_body(place, position, size)
        return place.read(position, size)

    def _read_cached(self, place: int | BatchFile, position: int, size: int) -> bytes:
        """Read file bytes from the page cache only. Raises _NotCached if they are not there, or Corrupt."""
        data = self._log.read_cached(place, position, size) if isinstance(place, int) else None
        if data is None:
            raise _NotCached
        return data

    def _check(self, name: str, row: BatchRow, body: bytes) -> None:
        try:
            check_body(name, row, body)
        except Corrupt as corruption:
            self._log.report(corruption)
            raise


def _not_here(place: TopicPartition, offset: int) -> Refusal:
    problem = (
        f"{place.topic.name}/{place.number}: this node has not fetched offset {offset} yet; retry "
        "on another node"
    )
    return Refusal(Reason.NOT_CAUGHT_UP, problem)


def bounded_bytes(asked: int) -> int:
    """Return the size limit of a fetch response: the requested one up to the maximum, or else the default."""
    return min(asked, MAX_BYTES) if asked else DEFAULT_BYTES


def _fetched(row: BatchRow, body: bytes) -> tuple[bytes, bytes, bytes, bytes, bytes, bytes]:
    """Encode one batch of a FetchResponse as protobuf, in separate pieces so that its body is not copied."""
    header = row.header()
    if row.flags & ROW_ENCRYPTED:
        header.key_id = stored_key_id(row, body)
    head = service_pb2.FetchedBatch(
        base_offset=row.base_offset, append_time_ms=row.append_time_ms, header=header
    ).SerializeToString()
    body_size = varint(len(body))
    size = len(head) + len(_BODY_TAG) + len(body_size) + len(body)
    return _BATCHES_TAG, varint(size), head, _BODY_TAG, body_size, body
