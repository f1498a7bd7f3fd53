"""Looks up the append times and sizes of partitions, and preloads the file summaries that this needs."""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Hashable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from quorumlog.node.base.decoding import usual_us
from quorumlog.node.base.yield_budget import yield_now
from quorumlog.node.machine.machine import LogMachine
from quorumlog.node.reading.conversion import AppendTimes
from quorumlog.node.reading.encoder import Encoder
from quorumlog.node.reading.reader import Reader
from quorumlog.node.reading.remote_cache import RemoteBatchFile
from quorumlog.node.reading.selection import TopicPartition
from quorumlog.proto import service_pb2
from quorumlog.proto.batch import ENCODING_MERGED
from quorumlog.storage.archive.merging import first_append_time_ms
from quorumlog.storage.catalogue.archived_topic import ArchivedTopic
from quorumlog.storage.catalogue.batch_file import BatchFile
from quorumlog.storage.catalogue.located import Located
from quorumlog.storage.errors import StorageError
from quorumlog.storage.format.offset_index import PartitionKey
from quorumlog.storage.offset_index_set import OffsetIndexSet

_APPEND_TIMES_KEPT = 1_024  # at most 8 MiB; queue expiry and group lag ask about the same batches repeatedly

_PAUSE_S: Final = 1.0


class Lookups:
    """Finds offsets by time, append times and partition sizes, from indexes and in-memory file summaries.

    It reads records only to find a time inside a batch that was merged from several for storage.
    """

    def __init__(self, reader: Reader, encoder: Encoder, machine: LogMachine) -> None:
        self._reader = reader
        self._encoder = encoder
        self._offset_indexes = machine.offset_indexes
        self._lost_records = machine.lost_records
        self._append_times: OrderedDict[Hashable, AppendTimes] = OrderedDict()  # least recently used first

    async def position_at_time(
        self, place: TopicPartition, time_ms: int, *, or_earlier: bool = False
    ) -> tuple[int, int]:
        """Like `offset_at_time`, for a reader. The times of lost records are unknown, so it must meet them.

        If the time may fall into a declared gap, the offset is the last one of that gap.
        """
        offset, found_ms = await self.offset_at_time(place, time_ms, or_earlier=or_earlier)
        if any(self._lost_records.between(place.key, offset - 1, offset)):
            offset = max(offset - 1, place.partition.start_offset)
        return offset, found_ms

    async def offset_at_time(
        self, place: TopicPartition, time_ms: int, *, or_earlier: bool = False, waits: bool = True
    ) -> tuple[int, int]:
        """Return the first retained offset appended at or after `time_ms`, and its append time.

        If there is none, return the end offset and 0. If the batch that holds the answer cannot be read,
        `or_earlier` returns that batch's first offset instead of failing. It also never reads the object
        store: see `is_local` in OffsetIndexSet.offset_at_time. For `waits`, see Reader.look_up.

        Raises StorageError, Refusal.
        """
        offset_indexes = self._offset_indexes

        def lookup(offset: int) -> tuple[int, int, Sequence[Located]]:
            self._reader.check_topic(place.topic)
            start = max(offset, self._reader.stored_start(place))
            if not (found := offset_indexes.offset_at_time(*place.key, time_ms, start, is_local=or_earlier)):
                return place.partition.next_offset, 0, ()
            offset = max(start, found[0])
            if or_earlier and offset_indexes.remote_at(*place.key, offset):
                return offset, found[1], ()
            located = offset_indexes.rows(*place.key, offset, 0, 1)
            if located and located[0][1].encoding == ENCODING_MERGED:
                return offset, found[1], self._reader.remote.with_bodies(place.key, offset, located)
            return offset, found[1], located

        offset = 0
        while True:
            offset, found_ms, located = await self._reader.look_up(partial(lookup, offset), waits=waits)
            if not located or (row := located[0][1]).encoding != ENCODING_MERGED:
                return offset, found_ms
            first_ms = first_append_time_ms(row)
            if offset == row.base_offset and row.count == row.span and first_ms >= time_ms:
                return offset, first_ms
            try:
                part = (await self._times_of(located[0])).first_at(offset, time_ms)
            except StorageError:
                if not or_earlier:
                    raise
                return offset, first_ms
            if part is not None:
                return max(offset, part[0]), part[1]
            offset = row.next_offset  # its later parts have lost their records

    async def time_at(self, key: PartitionKey, offset: int, *, backwards: bool = False) -> int:
        """Return the append time at `offset`, or 0 if there is no record. Raises StorageError.

        To need no object store, it returns the first or last time of the file if the record is remote.
        """

        def lookup() -> Located | int:
            if remote := self._offset_indexes.remote_at(*key, offset):
                return remote.last_append_time_ms if backwards else remote.first_append_time_ms
            return next(iter(self._offset_indexes.rows(*key, offset, 0, 1)), 0)

        if isinstance(located := await self._reader.look_up(lookup), int):
            return located
        if isinstance(located[0], RemoteBatchFile):  # the offset is in a gap before it
            return first_append_time_ms(located[1])
        return await self.append_time_ms(located, offset, backwards=backwards)

    async def append_time_ms(self, located: Located, offset: int, *, backwards: bool = False) -> int:
        """Return the append time of the record at `offset`, or an estimate if its batch is unreadable."""
        row = located[1]
        is_at_edge = offset >= row.next_offset - 1 if backwards else offset <= row.base_offset
        if row.encoding == ENCODING_MERGED and not (is_at_edge and row.count == row.span):
            with suppress(StorageError):
                return (await self._times_of(located)).near(offset, backwards=backwards)
        return row.append_time_ms if backwards else first_append_time_ms(row)

    async def _times_of(self, located: Located) -> AppendTimes:
        def load() -> AppendTimes:
            return AppendTimes(*self._encoder.loader.read_batch(located))

        holder, row = located
        assert isinstance(holder, BatchFile), (
            "only archive files may hold batches merged from several appends"
        )
        key, kept = (holder.name, row), self._append_times
        times = kept.pop(key, None)
        if times is None:
            work_us = usual_us(row.count, row.body_size)
            async with self._encoder.conversions.reads.permit(work_us) as permit:
                times = await permit.run_in_thread(load, work_us)
        kept[key] = times
        if len(kept) > _APPEND_TIMES_KEPT:
            kept.popitem(last=False)
        return times

    async def measure(self, place: TopicPartition) -> service_pb2.PartitionMeasure:
        """Return a partition's size on this node, and its first and last append time.

        Raises Corrupt, NotReplicated, Refusal.
        """
        await yield_now()  # callers measure many partitions in a row
        measure = await self._reader.look_up(partial(self._measure, place))
        start, end = place.partition.start_offset, place.partition.next_offset
        if start < end and (first_ms := await self.time_at(place.key, start)):
            last_ms = await self.time_at(place.key, end - 1, backwards=True)
            measure.first_append_time_ms, measure.last_append_time_ms = first_ms, last_ms or first_ms
        return measure

    async def size(self, place: TopicPartition) -> int:
        """Return a partition's retained bytes on this node, without I/O. Raises Corrupt, NotReplicated."""
        await yield_now()
        offset_indexes = self._offset_indexes
        return await self._reader.look_up(
            lambda: offset_indexes.sizes(*place.key, place.partition.start_offset)[0]
        )

    def _measure(self, place: TopicPartition) -> service_pb2.PartitionMeasure:
        self._reader.check_topic(place.topic)
        retained, dead = self._offset_indexes.sizes(*place.key, self._reader.stored_start(place))
        return service_pb2.PartitionMeasure(partition=place.number, bytes=retained, dead_bytes=dead)


async def keep_catalogue_loaded(reader: Reader, offset_indexes: OffsetIndexSet) -> None:
    """Preload the metadata of new segments and archive files until cancelled, so that no request waits."""
    archive, loaded = offset_indexes.archive, dict[int, ArchivedTopic]()

    def load_topic(topic_id: int) -> None:
        if topic_id in archive.topics:
            archive.files_of(topic_id)

    while True:
        await asyncio.sleep(_PAUSE_S)
        with suppress(StorageError):  # for example no free descriptor: the next round continues
            await reader.look_up(offset_indexes.load_catalogue)
            if loaded != archive.topics:
                topics = dict(archive.topics)
                for topic_id in [each for each in topics if topics[each] is not loaded.get(each)]:
                    await reader.look_up(partial(load_topic, topic_id))
                    await yield_now()
                loaded = topics
