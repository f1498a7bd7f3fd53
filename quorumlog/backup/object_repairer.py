"""Refills lost objects of tiered storage from a backup.

The backup's files with those offsets are uploaded beside the lost object. The leader rewrites them into one
file, which applies pending redactions and the current key. Then they are erased again.
"""

from __future__ import annotations

import asyncio
import secrets
from itertools import zip_longest

from quorumlog.backup.checker import check_file
from quorumlog.backup.index import Backup, BackupError, BackupFile
from quorumlog.backup.target import S3Target, Target
from quorumlog.client.admin.tiering import (
    LostObject,
    Repaired,
    order_repair,
    repair_all,
)
from quorumlog.client.aio import AsyncClient, connection_of
from quorumlog.client.base.errors import InvalidRequest
from quorumlog.node.machine.spared_records import spared_in
from quorumlog.proto import service_pb2
from quorumlog.proto.entry_pb2 import StateSnapshot
from quorumlog.storage.format.remote_file import ObjectName, refills_of
from quorumlog.storage.tiering.coverage import overlap, uncovered


async def repair_from(client: AsyncClient, backup: Backup, target: Target, *, accepts_loss: bool) -> Repaired:
    """Repair each lost object of a cluster. Raises QuorumlogError, BackupError, OSError."""
    connection = connection_of(client)
    if backup.birth_id != (await connection.cluster_id()).hex():
        raise BackupError(f"backup {backup.id} is of another cluster")
    bucket = S3Target((await client.describe_tiering()).bucket)

    def upload(file: BackupFile, name: str) -> None:
        check_file(file, [content := target.read(file.name)])
        bucket.write(name, content)

    async def repair(lost: LostObject) -> service_pb2.ChangeTieringResponse:
        name = ObjectName.parse(lost.name)
        assert name is not None, f"{lost.name} must be the name of an object"
        if backup.raft_index < lost.redacted_at:
            raise InvalidRequest(f"{lost.name}: backup {backup.id} may hold records that were redacted since")
        files, covered = _sources(backup, name.topic_id, lost, target)
        names = [f"{refills_of(name.folder, name.topic_id)}{secrets.token_hex(8)}" for _ in files]
        try:
            for file, each in zip(files, names, strict=True):
                await asyncio.to_thread(upload, file, each)
            order = service_pb2.RepairObject(
                name=lost.name, sources=names, covered=covered, accepts_loss=accepts_loss
            )
            return await order_repair(connection, order)
        finally:
            for each in names:
                await asyncio.to_thread(bucket.erase, each)

    return await repair_all(client.describe_tiering, repair)


def _sources(
    backup: Backup, topic_id: int, lost: LostObject, target: Target
) -> tuple[list[BackupFile], list[service_pb2.OffsetRange]]:
    """Return the backup's files with the lost offsets, and the offsets for which it has all records."""
    topic = next((each for each in backup.topics if each.topic_id == topic_id), None)
    if topic is None:
        return [], []
    check_file(backup.state, [content := target.read(backup.state.name)])
    state = StateSnapshot.FromString(content)
    (partitions,) = (each.partitions for each in state.topics if each.topic_id == topic_id)
    ranges = [each for each in lost.ranges if each.partition < len(partitions)]
    wanted = [range(0)] * len(partitions)
    for each in ranges:
        wanted[each.partition] = range(each.first, each.end)
    files = [
        file
        for file, ends in topic.files_with_ends()
        if overlap([range(*pair) for pair in zip_longest(file.starts, ends, fillvalue=0)], wanted)
    ]
    covered, spared = [], spared_in(state).get(topic_id, {})
    for each in ranges:
        own = partitions[each.partition]
        gaps = [
            range(x.first, x.end)
            for x in state.lost
            if (x.topic_id, x.partition) == (topic_id, each.partition)
        ]
        start = spared[each.partition].first_from(0) if each.partition in spared else own.start_offset
        for part in uncovered(range(start, own.next_offset), gaps):
            covered.append(service_pb2.OffsetRange(partition=each.partition, first=part.start, end=part.stop))
    return files, covered
