"""Selects the batches for a few records at once, if the read has nothing to wait for.

Most reads by offset are of that kind, and preparing for the waits would take as long as the read. So
Records/Consume tries this first for a single record, and an embedded log tries it before it makes a call. It
uses the same Reader and Excerpts as any read, and decides no outcome: whenever it has no batches to offer,
the caller takes the general path, which waits or refuses.
"""

from __future__ import annotations

from collections.abc import Collection
from functools import partial
from typing import Final

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.encoder import INLINE_BATCHES
from quorumlog.node.reading.selection import DEFAULT_BYTES, Isolation, Selection, TopicPartition
from quorumlog.storage.errors import StorageError

COUNT_MAX: Final = 128  # for more records, the general path is a small part of the work


def select_immediately(
    raft_group: RaftGroup,
    topic: str,
    partition: int | None,
    topic_id: int,
    offset: int,
    count: int,
    after: Collection[bytes],
) -> Selection | None:
    """Return the batches for up to `count` records, or None. A `partition` of None means the only one.

    The caller checks grants. Any thread may call this while nothing else uses the node's state.
    """
    reader = raft_group.reader
    try:
        if count > COUNT_MAX or raft_group.machine.quotas or not raft_group.freshness.is_met(after):
            return None
        place = reader.place(topic, partition or 0, topic_id)
        if partition is None and len(place.topic.partitions) > 1:
            return None
        if _may_be_remote(raft_group, place, offset):
            return None  # selecting would start downloads, which belong to the event loop
        max_batches = min(count, INLINE_BATCHES)
        selected = reader.select_now(place, offset, DEFAULT_BYTES, Isolation.COMMITTED, max_batches)
    except (Refusal, StorageError):
        return None
    if selected is None or not selected.begins_at_offset:
        return None
    return raft_group.excerpts.narrow_now(selected.first_records(count), count)


def _may_be_remote(raft_group: RaftGroup, place: TopicPartition, offset: int) -> bool:
    offset_indexes = raft_group.machine.offset_indexes
    if place.topic.topic_id not in offset_indexes.archive.topics:
        return False
    remote_end = raft_group.reader.look_up_now(partial(offset_indexes.remote_end, *place.key))
    return remote_end is None or offset < remote_end
