"""Detects externally stored offsets that became invalid because the log was rolled back or restored.

Such a log keeps its topic ids, but can hold different records at the same offsets. So each offset is stored
with the append time of the preceding record, and that time is compared with the log before resuming.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any, NamedTuple

from quorumlog.client.base import errors
from quorumlog.client.base.records import Record
from quorumlog.client.base.topic_partition import TopicPartition
from quorumlog.client.connection.connection import Connection
from quorumlog.proto import service_pb2 as pb
from quorumlog.proto.batch import decode_batch


class Mark(NamedTuple):
    """A stored offset, with the previous record's append time (0 if unknown) to detect a log rollback."""

    offset: int
    append_time_ms: int
    timestamp_ms: int | None = None  # the producer's: it identifies a record after `cluster rewind-time`

    @classmethod
    def after(cls, record: Record[Any, Any]) -> Mark:
        return cls(record.offset + 1, record.append_time_ms, record.timestamp_ms)


def marks_of(records: Iterable[Record[Any, Any]]) -> dict[int, Mark]:
    """Return, per partition, the offset after the last of `records` and that record's append time."""
    last = {record.partition: record for record in records}
    return {partition: Mark.after(each) for partition, each in last.items()}


async def check_claim(connection: Connection, group: str, marks: Mapping[TopicPartition, Mark]) -> None:
    """Raise WrongCluster if an offset store's offsets refer to records lost in a rollback or restore."""
    for topic in dict.fromkeys(each.topic for each in marks):
        of_topic = {each.partition: mark for each, mark in marks.items() if each.topic == topic}
        with suppress(errors.UnknownTopic, errors.PermissionDenied):  # its readers report that
            if partitions := await diverged(connection, topic, of_topic):
                raise _other_history(group, f"the stored offset of {topic}/{partitions[0]}")


async def check_refusal(connection: Connection, group: str, fences: Mapping[TopicPartition, int]) -> None:
    """Check for a log rollback after an external offset store rejected `fences` as outdated.

    Normally the cause is a rebalance, which gave another consumer newer fences. But if `fences` are still the
    cluster's newest, the store has seen assignments that the log has lost, and this raises WrongCluster.
    """
    topics = {each.topic for each in fences}
    request = pb.DescribeGroupRequest(group=group, topics=topics, consistency=pb.CONSISTENCY_LINEARIZABLE)
    newest = {
        (each.topic, each.partition): each.granted_at for each in (await connection.call(request)).partitions
    }
    if all(newest.get(partition) == fence for partition, fence in fences.items()):
        raise _other_history(group, "a fencing token in the offset store")


def _other_history(group: str, what: str) -> errors.WrongCluster:
    return errors.WrongCluster(
        (
            f"group {group}: {what} belongs to a different history of the log, which was rolled back or "
            "restored from a backup"
        ),
        hint="in your offsets table, set `next_offset` to the first offset the log lost (after a restore, "
        "the end of the backup) and `fence` to 0; "
        'or delete the group\'s rows, and pass if_missing="adopt", which can redeliver records',
    )


async def diverged(connection: Connection, topic: str, marks: Mapping[int, Mark]) -> list[int]:
    """Return the partitions in which records that a consumer has read were lost in a rollback or restore.

    `marks` has the consumer's saved offset in each partition, and the append time of the last record read. A
    loss goes undetected if retention has deleted all records before that offset. Raises QuorumlogError.
    """
    known = {partition: mark for partition, mark in marks.items() if mark.append_time_ms}
    if not known:
        return []
    queries = [
        pb.OffsetQuery(partition=partition, append_time_ms=mark.append_time_ms + later)
        for partition, mark in known.items()
        for later in (0, 1)
    ]
    try:
        request = pb.ListOffsetsRequest(topic=topic, queries=queries, after=[connection.session])
        answers = (await connection.call(request, suggesting=False)).answers
    except errors.UnknownPartition:
        return list(known)
    found = []
    for (partition, mark), at, after in zip(known.items(), answers[::2], answers[1::2], strict=True):
        if at.append_time_ms == mark.append_time_ms and at.offset < mark.offset <= after.offset:
            continue
        if not await _is_in_log(connection, topic, partition, mark, after):
            found.append(partition)
    return found


async def _is_in_log(
    connection: Connection, topic: str, partition: int, mark: Mark, after: pb.OffsetAnswer
) -> bool:
    """Return whether the last record that a consumer processed, described by `mark`, was not rolled back.

    If compaction removed it, check instead that `after`, the first record appended later, has a higher
    offset.
    """
    last = mark.offset - 1
    request = pb.FetchRequest(
        topic=topic, partition=partition, offset=last, max_bytes=1, consistency=pb.CONSISTENCY_LINEARIZABLE
    )
    try:
        response = await connection.call(request, suggesting=False)
    except errors.OffsetOutOfRange as error:
        return last < error.earliest
    if response.batches and response.batches[0].base_offset <= last:
        return _holds(response.batches[0], mark)
    is_overtaken = after.append_time_ms and after.offset <= last  # the record itself was compacted
    return last < response.high_watermark and not is_overtaken


def _holds(batch: pb.FetchedBatch, mark: Mark) -> bool:
    if batch.append_time_ms >= mark.append_time_ms or mark.timestamp_ms is None:
        return batch.append_time_ms == mark.append_time_ms
    columns, delta = decode_batch(batch.header, batch.body), mark.offset - 1 - batch.base_offset
    if delta not in columns.offset_deltas:
        return True
    return columns.record(list(columns.offset_deltas).index(delta)).timestamp_ms == mark.timestamp_ms
