"""Reads a few records at once, without a task or a thread, if nothing needs to be waited for.

An embedded log tries this before Records/Consume. It selects, narrows and loads batches with the same objects
as that method, but decides no errors: whenever the answer is anything but records, it returns None.
"""

from __future__ import annotations

from collections.abc import Collection
from functools import partial
from typing import Final, NamedTuple

from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.batch_loader import Batches
from quorumlog.node.reading.encoder import INLINE_BATCHES
from quorumlog.node.reading.selection import DEFAULT_BYTES, Isolation, TopicPartition

COUNT_MAX: Final = 128  # for more records, a thread switch is a small part of the work


class CachedBatches(NamedTuple):
    """Verified and redacted batches, which have all records from the requested offset to `next_offset`."""

    batches: Batches
    topic_id: int
    next_offset: int
    end_offset: int


def read_cached(
    raft_group: RaftGroup, place: TopicPartition, offset: int, count: int, after: Collection[bytes]
) -> CachedBatches | None:
    """Return batches for up to `count` records, for a caller that has all grants.

    Call it while nothing else uses the node's state, from any thread. It raises as Records/Consume does.
    """
    reader = raft_group.reader
    if count > COUNT_MAX or raft_group.machine.quotas or not raft_group.freshness.is_met(after):
        return None
    if _may_be_remote(raft_group, place, offset):
        return None  # selecting would start downloads, which belong to the event loop
    selected = reader.select_now(
        place, offset, DEFAULT_BYTES, Isolation.COMMITTED, min(count, INLINE_BATCHES)
    )
    if selected is None or not selected.located:
        return None
    selected = raft_group.excerpts.narrow_now(selected.first_records(count), count)
    if selected is None or (batches := raft_group.encoder.batches_now(selected)) is None:
        return None
    return CachedBatches(batches, place.topic.topic_id, selected.next_offset, place.partition.stable_offset)


def _may_be_remote(raft_group: RaftGroup, place: TopicPartition, offset: int) -> bool:
    offset_indexes = raft_group.machine.offset_indexes
    if place.topic.topic_id not in offset_indexes.archive.topics:
        return False
    remote_end = raft_group.reader.look_up_now(partial(offset_indexes.remote_end, *place.key))
    return remote_end is None or offset < remote_end
