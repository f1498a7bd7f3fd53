"""Reads and encodes the records of jobs, dead letters and timers on the leader."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Final, NamedTuple

from quorumlog.node.base.decoding import longest_us, parse_batch
from quorumlog.node.machine.topics import Topic
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.selection import Isolation, OnLost, TopicPartition, ignore_lost
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.batch import BatchColumns, BatchError, Record, check_batch, encode_batch
from quorumlog.proto.delays import Delay, attempts_of
from quorumlog.storage.format.offset_index import BatchRow

_UNLIMITED: Final = 1 << 31  # the record was already accepted, so producer limits do not apply


class ReadBatch(NamedTuple):
    """Some records of one batch. Their offset deltas count from `row.base_offset`."""

    row: BatchRow
    columns: BatchColumns

    def offset(self, position: int) -> int:
        return self.row.base_offset + self.columns.offset_deltas[position]


async def read_batches(
    raft_group: RaftGroup,
    place: TopicPartition,
    offsets: range,
    max_bytes: int,
    on_lost: OnLost = ignore_lost,
    on_malformed: Callable[[BatchError], None] = lambda error: None,
    may_match: Callable[[bytes], object] | None = None,
) -> tuple[list[ReadBatch], int]:
    """Return the first records among `offsets`, and the offset at which to continue.

    Batches that are lost or malformed are left out, and so are uncompressed ones whose body `may_match`
    rejects. Raises the errors of Reader.
    """
    reader = raft_group.reader
    selected = await reader.select(place, offsets.start, max_bytes, Isolation.JOBS, on_lost=on_lost)
    response = service_pb2.FetchResponse.FromString(await raft_group.encoder.message(selected))
    rows = {row.base_offset: row for _, row in selected.located}
    found = []
    for fetched in response.batches:
        if (base := fetched.base_offset) >= offsets.stop:
            break
        if may_match and not fetched.header.codec and not may_match(fetched.body):
            continue
        work_us = longest_us(fetched.header, fetched.body)
        try:
            check_batch(fetched.header, fetched.body)
            async with raft_group.conversions.writes.permit(work_us) as permit:
                batch = await parse_batch(fetched.header, fetched.body, permit)
            found.append(ReadBatch(rows[base], batch.between(offsets.start - base, offsets.stop - base)))
        except BatchError as error:
            on_malformed(error)
    return found, min(offsets.stop, selected.next_offset)


class DelayedJob(NamedTuple):
    offset: int
    delay: Delay
    wait_ms: int  # that is left
    attempts: int  # that had failed before it was appended


def delays_in(
    raft_group: RaftGroup, topic: Topic, batches: Iterable[ReadBatch], ago_ms: int = 0
) -> Iterator[DelayedJob]:
    """Yield the delayed jobs among some records of a topic, with the waits that they had `ago_ms` ago."""
    stopwatch = raft_group.stopwatch
    for batch in batches:
        row, parts = batch.row, batch.columns.parts
        waited_ms = stopwatch.since_entry_ms(row.raft_index, row.append_time_ms) if parts is None else 0
        for position, headers in batch.columns.headers.items():
            if delay := Delay.of(headers, topic.name):
                offset = batch.offset(position)
                if parts is not None:
                    (appended_ms,) = parts.times_at([offset - row.base_offset], row.append_time_ms)
                    waited_ms = stopwatch.since_time_ms(appended_ms)
                wait_ms = max(0, delay.delay_ms - waited_ms + ago_ms)
                yield DelayedJob(offset, delay, wait_ms, attempts_of(headers))


def append_of(topic: Topic, near: int, record: Record, contents: int) -> tuple[entry_pb2.Append, bytes]:
    """Build the append of a record to partition `near`, modulo the topic's partition count."""
    header, body = encode_batch([record], max_record_bytes=_UNLIMITED)
    header.contents = contents
    partition = near % len(topic.partitions)
    return entry_pb2.Append(topic_id=topic.topic_id, partition=partition, batch=header), body
