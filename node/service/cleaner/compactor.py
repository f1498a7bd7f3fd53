"""Compactor: lets compacted topics keep only the newest record of each key, while this node leads.

It decides when, by how much has come since the last time; old tombstones are a reason, too.
"""

from __future__ import annotations

import asyncio
import logging
from bisect import bisect_left
from dataclasses import dataclass
from itertools import pairwise
from typing import Final

from quorumlog.machine.topics import Topic
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.service.cleaner.archiver import Archiver
from quorumlog.storage.archive.archived_topic import ArchivedTopic
from quorumlog.storage.errors import StorageError

logger = logging.getLogger(__name__)

LEAST_BYTES: Final = 1 << 20  # with less it is not worth a file
# New records may be half of those that were kept: so each record is written about three times, and the files
# take half as much again as what is in use.
NEW_SHARE: Final = 2


@dataclass(slots=True)
class _Fresh:
    """What a topic got since it was archived."""

    archived_at: int  # raft index
    next_base: int  # segments before this one are counted
    size: int = 0  # of the bodies
    since_ms: int = 0  # 0: nothing


class Compactor:
    """See the module."""

    def __init__(self, raft_group: RaftGroup, archiver: Archiver) -> None:
        self._machine = raft_group.machine
        self._log = raft_group.log
        self._archiver = archiver
        self._fresh: dict[int, _Fresh] = {}

    async def look(self, now_ms: int) -> None:
        """Compact the topics that need it, one after the other. Raises Refusal, raft.errors."""
        topics = [topic for topic in self._machine.topics if topic.settings.is_compacted]
        self._fresh = {each.topic_id: self._fresh.get(each.topic_id, _Fresh(0, 1)) for each in topics}
        for topic in topics:
            try:
                await self._look_at(topic, now_ms)
            except StorageError as error:  # no room, or damage: other topics may do without it
                self._archiver.stats.failures += 1
                logger.warning("%s is not compacted: %s", topic.name, error)
        self._archiver.stats.waiting_bytes = sum(fresh.size for fresh in self._fresh.values())

    async def _look_at(self, topic: Topic, now_ms: int) -> None:
        archived = self._archiver.archived(topic)
        fresh = await self._count(topic, archived, now_ms)
        old_tombstones = _old_tombstones(topic, archived, now_ms)
        if (archived.tombstones and old_tombstones) or _is_due(topic, archived, fresh, now_ms):
            if self._archiver.is_old(topic, fresh.next_base, now_ms):  # the lag may have been raised since
                await self._archiver.compact(topic, fresh.next_base, old_tombstones)
            self._fresh[topic.topic_id] = _Fresh(0, 1)

    async def _count(self, topic: Topic, archived: ArchivedTopic, now_ms: int) -> _Fresh:
        """Count what has come in sealed segments whose records are all old enough."""
        fresh = self._fresh[topic.topic_id]
        if fresh.archived_at != archived.raft_index:
            fresh = self._fresh[topic.topic_id] = _Fresh(archived.raft_index, archived.next_base)
        youngest_ms = now_ms - topic.settings.min_compaction_lag_ms
        bases = self._log.bases
        for base, next_base in pairwise(bases[bisect_left(bases, fresh.next_base) :]):
            if not self._log.has_view(base):
                break
            view = self._log.open_view(base)
            if view.last_append_time_ms > youngest_ms:
                break
            size = sum(view.body_bytes(topic.topic_id, number) for number in range(len(topic.partitions)))
            fresh.size += size
            fresh.next_base = next_base
            if size and not fresh.since_ms:
                fresh.since_ms = view.first_append_time_ms
            await asyncio.sleep(0)
        return fresh


def _is_due(topic: Topic, archived: ArchivedTopic, fresh: _Fresh, now_ms: int) -> bool:
    if archived.files and not archived.alone_before:  # older records were only moved
        return archived.archived_ms + topic.settings.min_compaction_lag_ms <= now_ms
    if not fresh.size:
        return False
    longest_ms = topic.settings.max_compaction_lag_ms
    if longest_ms and fresh.since_ms + longest_ms <= now_ms:
        return True
    return fresh.size >= max(LEAST_BYTES, archived.size_bytes // NEW_SHARE)


def _old_tombstones(topic: Topic, archived: ArchivedTopic, now_ms: int) -> int:
    """Return before which entry tombstones may go now; 0: none may."""
    is_over = archived.alone_since_ms + topic.settings.delete_retention_ms <= now_ms
    return archived.alone_before if is_over else 0
