"""Restores a single topic into a running cluster.

Records keep their partition, order, key, value, headers and timestamp; their offsets begin at 0. Each
partition is written in order, so its end offset tells where to resume an interrupted restore.
The backup is read one file at a time, into memory. Malformed batches are skipped and reported. Batches of
Kafka transactions that were open or aborted at the time of the backup are skipped silently, as are the
records of pending redactions.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from dataclasses import replace
from functools import partial
from typing import Any, Final

from quorumlog.backup.checker import check_topics
from quorumlog.backup.index import Backup, BackupError, BackupTopic
from quorumlog.backup.record_files import open_records, read_checked, rows_of
from quorumlog.backup.restorer import abort_open_transactions
from quorumlog.backup.target import Target
from quorumlog.client.aio import AsyncClient
from quorumlog.client.base.errors import TopicExists
from quorumlog.client.base.records import RecordBatch
from quorumlog.client.producer.batch import Columns, buffered_size
from quorumlog.client.producer.producer import AsyncProducer
from quorumlog.copying.columns import SourceColumns, TargetColumns
from quorumlog.node.machine.bucket import BUCKET
from quorumlog.node.machine.feature_level import NEWEST_LEVEL
from quorumlog.node.machine.group.offset_set import OffsetSet
from quorumlog.node.machine.spared_records import spared_in, stored_starts_of
from quorumlog.node.machine.transaction_index import PartitionTransactions
from quorumlog.proto import entry_pb2
from quorumlog.proto.batch import BadBatch, decode_batch
from quorumlog.proto.delays import Headers
from quorumlog.proto.kafka.stored_configs import has_endless_retention
from quorumlog.proto.protocol import BATCH_BYTES_MAX
from quorumlog.storage.format.aborted import AbortedRanges, is_aborted
from quorumlog.storage.format.keyring import NO_KEYS, Keyring
from quorumlog.storage.format.offset_index import BatchRow

_SIZE_LIMITS: Final = "retention_bytes", "retention_records"  # ages count from the restore
_OVERHEAD_BYTES: Final = 8  # of a record or a header in an uncompressed batch, for tags, sizes and the time


class TopicRestorer:
    """Produces the records of one topic of a backup to a new topic."""

    def __init__(
        self,
        client: AsyncClient,
        report: Callable[[int, str], None],
        keyring: Keyring = NO_KEYS,
        warn: Callable[[str], None] = lambda problem: None,
    ) -> None:
        """Prepare to restore through `client`. `report` receives the bytes restored so far and the topic."""
        self.skipped_records = 0  # in malformed batches, each of which is reported to `warn`
        self._warn = warn
        self._warned_before = Counter[int]()  # an offset by partition: a resumed restore reads twice
        self._client = client
        self._report = report
        self._keyring = keyring
        self._done = 0
        self._aborted: dict[int, AbortedRanges] = {}  # by partition
        self._redacted: dict[int, set[int]] = {}  # offsets, by partition
        self._spared: dict[int, OffsetSet] = {}  # likewise

    async def restore(
        self,
        backup: Backup,
        target: Target,
        name: str,
        new_name: str,
        *,
        resumes: bool,
        keeps_all: bool = False,
        allows_expiry: bool = False,
    ) -> int:
        """Write the topic `name` to `new_name`; return the new topic's record count.

        `resumes` continues an interrupted restore into an existing topic. If the records exceed the
        topic's size limits, `keeps_all` omits those limits, `allows_expiry` sets them, and otherwise nothing
        is restored. Raises BackupError, QuorumlogError, StorageError, OSError.
        """
        wanted = [topic for topic in backup.topics if topic.name == name]
        if not wanted:
            names = ", ".join([topic.name for topic in backup.topics if not topic.is_hidden][:10])
            raise BackupError(f"backup {backup.id} has no topic {name!r}; it has {names or 'none'}")
        state = entry_pb2.StateSnapshot.FromString(read_checked(target, backup.state))
        check_topics(backup, state)
        if state.feature_level > NEWEST_LEVEL:
            raise BackupError("this backup was created by a cluster with a newer version of quorumlog")
        (topic,) = (each for each in state.topics if each.name == name)
        abort_open_transactions(state)
        self._aborted = {
            each.partition: PartitionTransactions.of(each).aborted
            for each in state.partition_transactions
            if each.topic_id == topic.topic_id
        }
        self._redacted = {
            part.partition: set(part.offsets)
            for each in state.redactions
            if each.topic_id == topic.topic_id
            for part in each.partitions
        }
        self._spared = spared_in(state).get(topic.topic_id, {})
        # If a file is corrupt or a key is missing, fail before the topic is created.
        for file in wanted[0].files:
            batch_file = await asyncio.to_thread(open_records, target, file)
            for _, row in rows_of(batch_file, topic, stored_starts_of(topic, self._spared)):
                self._keyring.decrypt(row, batch_file.read(row.position, row.body_size))
        if keeps_all:
            for limit_name in _SIZE_LIMITS:
                topic.settings.ClearField(limit_name)
        elif not allows_expiry:
            await self._refuse_expiry(self._batches(target, wanted[0], topic), topic)
        await self._create(topic, new_name, resumes=resumes)
        there = await self._client.end_offsets(new_name)
        if len(there) != len(topic.partitions):
            raise BackupError(
                f"{new_name} has {len(there)} partitions, but the backup has {len(topic.partitions)}"
            )
        if any(there.values()):
            await self._check_begun(self._batches(target, wanted[0], topic), new_name, there)
        count = await self._write(self._batches(target, wanted[0], topic), new_name, there)
        if limit := _config_of(topic).get("max_record_bytes"):
            await self._client.alter_topic(new_name, max_record_bytes=limit)
        return count

    async def _refuse_expiry(self, batches: AsyncIterator[RecordBatch], topic: entry_pb2.TopicState) -> None:
        """Raise BackupError if the records exceed a size limit, as they can without their compression."""
        bytes_max, count_max = topic.settings.retention_bytes, topic.settings.retention_records
        if not (bytes_max or count_max):
            return
        sizes, counts = Counter[int](), Counter[int]()
        async for batch in batches:
            number = batch.partition
            sizes[number] += SourceColumns(batch, topic.name, _stored_overhead_bytes).bounds[-1]
            counts[number] += len(batch)
            if 0 < bytes_max < sizes[number] or 0 < count_max < counts[number]:
                limit_name = "retention_bytes" if 0 < bytes_max < sizes[number] else "retention_records"
                raise BackupError(
                    f"the restored records of {topic.name} would exceed its {limit_name}, so the oldest "
                    "would be deleted at once. Pass --keep-all to restore it without its size limits, or "
                    "--allow-expiry to keep the limits"
                )
        self._done = 0

    async def _create(self, topic: entry_pb2.TopicState, new_name: str, *, resumes: bool) -> None:
        config = _config_of(topic)
        config.pop("max_record_bytes", None)  # set last: older records may exceed it
        if topic.settings.local_retention_ms or topic.settings.local_retention_bytes:
            settings = {each.key: each.value for each in await self._client.settings()}
            if settings.get(BUCKET, "none") == "none":  # then all records are local
                config = {name: value for name, value in config.items() if not name.startswith("local_")}
        try:
            await self._client.create_topic(new_name, len(topic.partitions), config=config)
        except TopicExists:
            if not resumes:
                advice = "choose another name with --as, or continue an interrupted restore with --resume"
                raise BackupError(f"topic {new_name} already exists: {advice}") from None

    async def _write(
        self, batches: AsyncIterator[RecordBatch], new_name: str, there: Mapping[int, int]
    ) -> int:
        """Produce a backup's records, skipping the first `there[partition]`; return the topic's total."""
        counts = dict.fromkeys(there, 0)
        async with self._client.producer(max_record_size=BATCH_BYTES_MAX) as producer:
            writer = _Writer(producer, new_name)
            async for batch in batches:
                skipped = max(0, there[batch.partition] - counts[batch.partition])
                counts[batch.partition] += len(batch)
                if skipped < len(batch):
                    await writer.add(batch, skipped)
            await writer.submit()
        if await self._client.end_offsets(new_name) != counts:
            raise BackupError(
                f"another client wrote to {new_name} during the restore, so it does not match the backup"
            )
        return sum(counts.values())

    async def _check_begun(
        self, batches: AsyncIterator[RecordBatch], new_name: str, there: Mapping[int, int]
    ) -> None:
        """Raise BackupError unless the last restored record of each partition matches the backup."""
        unconfirmed = {number for number, count in there.items() if count}
        seen = Counter[int]()
        async for batch in batches:
            number = batch.partition
            position = there[number] - 1 - seen[number]
            seen[number] += len(batch)
            if 0 <= position < len(batch):
                async with self._client.consumer(
                    new_name, partitions=[number], start=there[number] - 1, end="latest"
                ) as consumer:
                    last, record = await consumer.getone(), batch.columns.record(batch.first + position)
                if (record.value, record.key, record.timestamp_ms) == (
                    last.value,
                    last.key,
                    last.timestamp_ms,
                ):
                    unconfirmed.remove(number)
        if unconfirmed:
            raise BackupError(f"{new_name}/{min(unconfirmed)} has records that do not match the backup")

    async def _batches(
        self, target: Target, backed: BackupTopic, topic: entry_pb2.TopicState
    ) -> AsyncIterator[RecordBatch]:
        """Yield the records batch by batch, those of each partition in order."""
        for file in backed.files:
            batch_file = await asyncio.to_thread(open_records, target, file)
            for number, stored in rows_of(batch_file, topic, stored_starts_of(topic, self._spared)):
                if stored.is_private or is_aborted(self._aborted.get(number, {}), stored):
                    continue
                row, body = self._keyring.decrypt(stored, batch_file.read(stored.position, stored.body_size))
                self._done += len(body)
                self._report(self._done, topic.name)
                try:
                    columns = decode_batch(row.header(), body)
                except BadBatch as error:
                    self._skip(topic, number, row, error)
                    continue
                # Some records may be deleted.
                start, deleted = topic.partitions[number].start_offset, self._redacted.get(number, set())
                if trimmed := range(row.base_offset, min(row.next_offset, start)):
                    spared = self._spared.get(number, ())
                    deleted = deleted | {each for each in trimmed if each not in spared}
                batch = RecordBatch(
                    topic.name, number, row.base_offset, row.append_time_ms, columns, 0, len(columns)
                )
                for part in _without(batch, deleted):
                    yield part

    def _skip(self, topic: entry_pb2.TopicState, number: int, row: BatchRow, error: BadBatch) -> None:
        first = max(row.base_offset, topic.partitions[number].start_offset)
        if self._warned_before[number] <= first < row.next_offset:
            self._warned_before[number] = row.next_offset
            self.skipped_records += min(row.count, row.next_offset - first)
            offsets = f"offsets {first} to {row.next_offset - 1}"
            self._warn(f"{topic.name}/{number}: skipped the malformed batch at {offsets}: {error}")


class _Writer:
    """Passes records to a producer in full batches, whatever the size of the batches in the backup."""

    def __init__(self, producer: AsyncProducer[Any, Any], topic: str) -> None:
        self._intake = producer._bulk_intake
        self._batch_bytes = producer._core.records.batch_bytes
        self._topic = topic
        self._partition = 0
        self._records = TargetColumns()

    async def add(self, batch: RecordBatch, first: int) -> None:
        """Add a batch's records from position `first` on."""
        if batch.partition != self._partition:
            await self.submit()
            self._partition = batch.partition
        source = SourceColumns(batch, self._topic, partial(buffered_size, 0))
        while first < len(batch):
            end = source.end_within(
                first, self._batch_bytes - self._records.size, is_alone=not self._records.size
            )
            self._records.extend(source, first, end)
            if (first := end) < len(batch):
                await self.submit()

    async def submit(self) -> None:
        """Submit the collected records, if there are any."""
        records, self._records = self._records, TargetColumns()
        if records.size:
            headers = records.headers if any(records.headers) else ()
            delay_ms = 1 if records.has_delays else 0  # any delay marks the batch
            columns = Columns(
                records.values, records.keys, records.timestamps_ms, records.size, headers, delay_ms
            )
            await self._intake.submit_batch(self._topic, self._partition, columns, records.largest)


def _without(batch: RecordBatch, offsets: set[int]) -> Iterator[RecordBatch]:
    """Yield the parts of a batch that remain without the records at these offsets."""
    first = batch.first
    for at, offset in enumerate(batch.offsets if offsets else (), batch.first):
        if offset in offsets:
            if first < at:
                yield replace(batch, first=first, last=at)
            first = at + 1
    if first < batch.last:
        yield batch if first == batch.first else replace(batch, first=first)


def _stored_overhead_bytes(headers: Headers) -> int:
    return _OVERHEAD_BYTES * (1 + len(headers))


def _config_of(topic: entry_pb2.TopicState) -> dict[str, Any]:
    """Return a topic's settings as the client's `config`."""
    given = topic.settings.ListFields()
    config = {field.name: value for field, value in given if not field.name.startswith(("cleanup", "kafka_"))}
    if topic.settings.cleanup == entry_pb2.CLEANUP_COMPACT:
        config["cleanup"] = "compact"
    elif not topic.settings.retention_ms and has_endless_retention(topic.settings.kafka_configs):
        config.pop("retention_ms", None)
        config["retention.ms"] = -1  # unlike no limit at all, this overrides log.retention_age
    return config
