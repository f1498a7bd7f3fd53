"""BulkIntake: gives lists of values, lists of records and frames to a producer's core."""

from __future__ import annotations

import time
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import accumulate

from quorumlog.client.base import arguments
from quorumlog.client.base.arguments import Timestamp
from quorumlog.client.base.errors import RecordTooLarge
from quorumlog.client.base.off_loop import off_loop
from quorumlog.client.connection.connection import Connection
from quorumlog.client.connection.layout import PartitionCount
from quorumlog.client.producer.batch import RECORD_OVERHEAD_BYTES, Batch, Columns, split_values
from quorumlog.client.producer.buffer_waiters import BufferWaiters
from quorumlog.client.producer.core import ProducerCore
from quorumlog.client.producer.deliveries import BatchDelivery, Delivery
from quorumlog.client.producer.frame.write import FrameWrite
from quorumlog.client.producer.intake import Intake
from quorumlog.client.producer.outgoing import CheckedRecord
from quorumlog.client.producer.partitioner import PartitionChoice
from quorumlog.client.producer.sender import Sender
from quorumlog.proto.partitioning import positive_hashes
from quorumlog.proto.protocol import TRACE_BYTES_MAX


class BulkIntake:
    """Buffers a call's records in order. It waits for buffer space between them, as Intake does."""

    def __init__(
        self,
        connection: Connection,
        core: ProducerCore,
        partitions: PartitionChoice,
        sender: Sender,
        waiters: BufferWaiters,
        intake: Intake,
    ) -> None:
        self._connection = connection
        self._core, self._records, self._options = core, core.records, core.options
        self._partitions = partitions
        self._sender = sender
        self._waiters = waiters
        self._intake = intake

    async def submit_values(
        self,
        topic: str,
        contents: Sequence[bytes],
        partition: int | None,
        timestamp_ms: Timestamp | None,
        accepted: list[BatchDelivery] | None = None,
    ) -> list[BatchDelivery]:
        """Buffer checked values as batches of their own, for submit_many()."""
        deliveries = arguments.list_of("accepted", accepted)
        first = len(deliveries)
        topic = arguments.topic_name(topic)
        partition = None if partition is None else arguments.partition_number(partition)
        stamp = time.time_ns() // 1_000_000 if timestamp_ms is None else arguments.timestamp_ms(timestamp_ms)
        count = None
        if contents:
            count = await self._partitions.count(topic, self._intake.deadline(time.monotonic()))
            self._connection.topics.check_record(topic, max(map(len, contents)))
        for piece, size in split_values(
            contents, self._options.max_batch_size, self._options.max_record_size
        ):
            began_s, chosen = time.monotonic(), partition
            if self._intake.partitions_off_loop and chosen is None:
                chosen = await self._intake.choose_off_loop(topic, None, began_s)
            try:
                count = await self._intake.enter(topic, began_s, count)
                chosen = self._partitions.choose(topic, None, chosen, count)
                batch = self._records.add_values(topic, chosen, piece, size, stamp, began_s)
            finally:
                self._waiters.open()
            self._intake.batch_opened(batch)
            self._sender.wake()
            deliveries.append(BatchDelivery(batch))
        return deliveries[first:]

    async def submit_records(
        self, topic: str, checked: list[CheckedRecord], accepted: list[Delivery] | None = None
    ) -> list[Delivery]:
        """Buffer checked records one by one, after all that could refuse one of them."""
        deliveries = arguments.list_of("accepted", accepted)
        first = len(deliveries)
        topic = arguments.topic_name(topic)
        sizes = [self._options.check_size(value, key, headers) for value, key, headers, _, _ in checked]
        self._intake.check_open()
        if checked:
            deadline = self._connection.deadline(self._options.delivery_timeout_ms)
            count = await self._partitions.count(topic, deadline)
            self._connection.topics.check_record(topic, max(sizes))
            placed = (self._predicted(topic, record, count) for record in checked)
            checked = await off_loop(list, placed) if self._intake.partitions_off_loop else list(placed)
        for record in checked:
            deliveries.append(await self._intake.submit(topic, record, None, count=count))
            self._sender.wake()
        return deliveries[first:]

    def _predicted(self, topic: str, record: CheckedRecord, count: PartitionCount) -> CheckedRecord:
        """Choose a record's partition now if that can fail. Keys are hashed later, in bulk."""
        value, key, headers, partition, timestamp_ms = record
        if partition is None and self._options.partitioner is None:
            return record
        return value, key, headers, self._partitions.predict(topic, key, partition, count), timestamp_ms

    async def submit_columns(
        self,
        topic: str,
        values: Sequence[bytes | None],
        keys: Sequence[bytes | None],
        partition: int | None,
        timestamp_ms: int | None,
    ) -> list[BatchDelivery]:
        """Buffer all records or none, as a frame's chunk is.

        The CLI calls it, so it knows no serializer or custom partitioner. Raises RecordTooLarge.
        """
        sizes = [len(value or b"") + len(key or b"") for value, key in zip(values, keys, strict=True)]
        count = await self._checked_count(topic, max(sizes))
        chosen = self._partitions.choose(topic, None, partition, count)
        by_partition: dict[int, Sequence[int]] = {chosen: range(len(values))}
        if partition is None and count > 1:
            by_partition = _rows_by_partition(keys, count, chosen)
        stamp = time.time_ns() // 1_000_000 if timestamp_ms is None else timestamp_ms
        extra = RECORD_OVERHEAD_BYTES + (0 if self._connection.tracing is None else TRACE_BYTES_MAX)
        pieces = []
        for number, all_rows in by_partition.items():
            for rows, size in _batches(all_rows, sizes, extra, self._records.batch_bytes):
                own_keys = [keys[row] for row in rows]
                columns = Columns([values[row] for row in rows], own_keys, [stamp] * len(rows), size)
                pieces.append((number, columns))
        batches = await self._add_columns(topic, count, pieces, is_pinned=partition is not None)
        return [BatchDelivery(batch) for batch in batches]

    async def submit_batch(self, topic: str, partition: int, columns: Columns, largest: int) -> None:
        """Buffer records as one batch for this partition. `largest` is the size of the largest record."""
        count = await self._checked_count(topic, largest)
        await self._add_columns(topic, count, [(partition, columns)], is_pinned=True)

    async def _checked_count(self, topic: str, largest: int) -> PartitionCount:
        """Return a topic's partition count. Raises RecordTooLarge if it takes no record of that size."""
        count = await self._partitions.count(topic, self._intake.deadline(time.monotonic()))
        if largest > self._options.max_record_size:
            raise RecordTooLarge(f"expected at most {self._options.max_record_size} bytes, got {largest}")
        self._connection.topics.check_record(topic, largest)
        return count

    def frame_write(self, topic: str, accepted: list[Delivery] | None) -> FrameWrite:
        """Begin a call of send_frame()."""
        topic = arguments.topic_name(topic)
        arguments.list_of("accepted", accepted)
        return FrameWrite(topic, accepted, self._connection, self._core, self._partitions, self._add_columns)

    async def _add_columns(
        self, topic: str, count: PartitionCount, pieces: list[tuple[int, Columns]], *, is_pinned: bool = False
    ) -> list[Batch]:
        """Wait for buffer space, then buffer batches together. Their partitions were chosen for `count`."""
        began_s = time.monotonic()
        batches, slots = [], count.pinned if is_pinned else count.chosen
        try:
            await self._intake.enter(topic, began_s, count)
            for partition, columns in pieces:
                batch = self._records.add_columns(topic, slots[partition], columns, began_s)
                self._intake.batch_opened(batch)
                batches.append(batch)
        finally:
            self._waiters.open()
        self._sender.wake()
        return batches


def _rows_by_partition(keys: Sequence[bytes | None], count: int, keyless: int) -> dict[int, Sequence[int]]:
    """Return the positions of each partition's keys, in order."""
    found: defaultdict[int, list[int]] = defaultdict(list)
    count = int(count)
    for row, hashed in enumerate(positive_hashes([key or b"" for key in keys])):
        found[keyless if keys[row] is None else hashed % count].append(row)
    return dict(found)


def _batches(
    rows: Sequence[int], sizes: Sequence[int], extra: int, batch_bytes: int
) -> Iterator[tuple[Sequence[int], int]]:
    """Yield the rows and buffer size of each batch. A record takes `extra` bytes beyond its size."""
    ends = list(accumulate([sizes[row] + extra for row in rows]))
    first = before = 0
    while first < len(rows):
        last = bisect_right(ends, before + batch_bytes, first + 1)
        yield rows[first:last], ends[last - 1] - before
        first, before = last, ends[last - 1]
