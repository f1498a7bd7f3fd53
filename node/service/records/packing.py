"""Partitions the records of requests, and packs those of each partition into one batch."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Final

from quorumlog.node.base.conversion_budget import Permit
from quorumlog.node.base.decoding import COPIED_BYTES_PER_US, HEADER_US, RECORD_US
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.config.node_config import Limits
from quorumlog.node.machine.topics import Topic
from quorumlog.node.service.appending.append_request import BATCH_US, AppendRequest
from quorumlog.node.service.batch_contents import BatchContents
from quorumlog.node.service.records.conditional import records_of
from quorumlog.proto import batch_pb2
from quorumlog.proto.batch import BatchTooLarge, columns_body, last_timestamp, seal
from quorumlog.proto.partitioning import partition_of_key
from quorumlog.proto.reason import Reason
from quorumlog.proto.records_pb2 import ProduceRecordsRequest, Record
from quorumlog.storage.archive.merging import TIMESTAMP_MS_MAX

_STEP_RECORDS: Final = 16  # are counted together, because counting costs as much as a record
_HASHED_BYTES_PER_US: Final = 10


class _Columns:
    """The records of one batch."""

    def __init__(self, topic: Topic) -> None:
        self.topic = topic
        self.values: list[bytes | None] = []
        self.keys: list[bytes | None] = []
        self.timestamps_ms: list[int] = []
        self.headers = batch_pb2.BatchBody()  # has only that column


class Packer:
    """Converts the records of requests to batches, in slices."""

    def __init__(self, limits: Limits, permit: Permit) -> None:
        self._limits = limits
        self._permit = permit
        self._batches: dict[tuple[int, int], _Columns] = {}  # by topic id and partition

    async def partitions(self, request: ProduceRecordsRequest, count: int, default_key: bytes) -> list[int]:
        """Return each record's partition, out of `count`. Records without a key follow `default_key`."""
        records = records_of(request)
        if count == 1 or request.HasField("partition"):
            return [request.partition] * len(records)
        default = partition_of_key(default_key, count)
        partitions: list[int] = []
        for record in records:
            if record.partition:
                problem = "a record's `partition` is set only by reads; clear it, or set that of the request"
                raise Refusal(Reason.BAD_REQUEST, f"records[{len(partitions)}]: {problem}")
            key = record.key
            work_us = RECORD_US + len(key) // _HASHED_BYTES_PER_US
            if record.HasField("key"):
                partitions.append(await self._permit.run(partial(partition_of_key, key, count), work_us))
            else:
                partitions.append(default)
                await self._permit.spend(work_us)
        return partitions

    async def add(
        self, topic: Topic, records: Sequence[Record], partitions: Sequence[int], now_ms: int
    ) -> None:
        """Add a request's records to the batches of their partitions."""
        batches, topic_id = self._batches, topic.topic_id
        for number, partition in enumerate(partitions, 1):
            record = records[number - 1]  # iterating over protobuf's container ends with a slow exception
            if (columns := batches.get((topic_id, partition))) is None:
                columns = batches[topic_id, partition] = _Columns(topic)
            if record.headers:
                await self._add_headers(columns, record)
            columns.values.append(record.value if record.HasField("value") else None)
            columns.keys.append(record.key if record.HasField("key") else None)
            columns.timestamps_ms.append(record.timestamp_ms if record.HasField("timestamp_ms") else now_ms)
            if not number % _STEP_RECORDS:
                await self._permit.spend(_STEP_RECORDS * RECORD_US)

    async def batches(self) -> list[AppendRequest]:
        """Return one batch for each partition that has records. Raises Refusal, BatchTooLarge."""
        appends = []
        for (_, partition), columns in self._batches.items():
            try:
                appends.append(await self._seal(columns.topic, partition, columns))
            except BatchTooLarge as error:
                raise BatchTooLarge(f"the records for partition {partition}: {error}") from error
        return appends

    async def _add_headers(self, columns: _Columns, record: Record) -> None:
        headers = columns.headers.headers.add(position=len(columns.values))
        for header in record.headers:
            headers.names.append(header.name)
            headers.values.append(header.value)
            await self._permit.spend(HEADER_US)

    async def _seal(self, topic: Topic, partition: int, columns: _Columns) -> AppendRequest:
        limits = self._limits
        times_ms = columns.timestamps_ms
        _check_timestamp(min(times_ms))
        _check_timestamp(max(times_ms))
        whole = columns_body(columns.values, columns.keys, times_ms, {})
        columns.values.clear()  # a large request would be held once more
        whole.MergeFrom(columns.headers)
        last_ms = last_timestamp(times_ms)
        header, body = seal(
            whole, len(times_ms), times_ms[0], last_ms, batch_pb2.CODEC_NONE, limits.batch_bytes
        )
        del whole
        await self._permit.spend(BATCH_US + len(body) // COPIED_BYTES_PER_US)
        append = AppendRequest.checked(topic, partition, header, body, limits, is_compressed=False)
        if len(body) > limits.record_bytes:
            contents = await BatchContents.of(header, body, self._permit)
            await contents.check_record_sizes(limits.record_bytes)
        return append


def _check_timestamp(timestamp_ms: int) -> None:
    if not -TIMESTAMP_MS_MAX <= timestamp_ms < TIMESTAMP_MS_MAX:
        expected = f"{-TIMESTAMP_MS_MAX} to {TIMESTAMP_MS_MAX - 1}"
        raise Refusal(Reason.BAD_REQUEST, f"timestamp_ms: expected {expected}, got {timestamp_ms}")
