"""LogFront: frees the log's oldest segments when most of what they hold is of no use, while this node leads.

A segment holds records of many topics, and stays as long as one of them can be read. So a little of a topic
that is kept for ever would keep everything beside it, too. When that is more than half of the oldest
segments, what is left in them moves to archive files, and they go.

With a limit for the whole log nothing is moved for that: the oldest segments go by the limit. But the limit
never takes the newest record of a key, so compacted topics move out of the older half first.

A redacted record, and after `log.reclaim_within` a deleted topic, has to leave the disks for good. Then
everything that is in use moves out of the segments up to there, however much it is.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_left
from collections import Counter
from collections.abc import Set
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Final

from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.service.cleaner.archiver import Archiver
from quorumlog.raft.config import RetentionLimits
from quorumlog.storage.view import SealedView

LEAST_BYTES: Final = 64 << 20  # that have to become free
GARBAGE_SHARE: Final = 2  # half of it
SEGMENTS_PER_LOOK: Final = 256  # the rest has its turn later: each takes 0.1 ms of the event loop
NOTHING: Final[tuple[int, Set[int]]] = 0, frozenset()


@dataclass(slots=True)
class _Walk:
    """How far a look at the oldest segments has come."""

    first_base: int
    next_base: int  # the segments before this one were looked at
    size: int = 0  # of these
    used: Counter[int] = field(default_factory=Counter)  # bytes in them that can be read, by topic
    found: tuple[int, Set[int]] = NOTHING


class LogFront:
    """See the module."""

    def __init__(self, raft_group: RaftGroup, archiver: Archiver) -> None:
        self._machine = raft_group.machine
        self._log = raft_group.log
        self._archiver = archiver
        self._walk = _Walk(0, 0)
        self._compacted_topics: Set[int] = frozenset()
        self._looked_base = 0  # earlier segments keep nothing of them

    async def look(self, now_ms: int, limits: RetentionLimits) -> None:
        """Move what is left of the oldest segments, if it is little, or if something has to go for good.

        `limits`: of the whole log. Raises StorageError, Refusal, raft.errors.
        """
        for topic_id in list(self._machine.archives.topics):
            topic = self._machine.topics.with_id(topic_id)
            if topic is None:
                continue
            await self._archiver.restore_gaps(topic)
            if not topic.settings.is_compacted:
                await self._archiver.drop_unreadable(topic)
        doomed = self._log.doomed = self._last_doomed(now_ms - int(limits.reclaim_within_s * 1000))
        if doomed:
            await self._empty(doomed, now_ms)
            await self._archiver.end_redactions()
        elif limits.any:
            await self._move(*await self._compacted(), now_ms)
        else:
            await self._move(*await self._worth_it(limits.replay_bytes), now_ms)

    def _last_doomed(self, before_ms: int) -> int:
        """Return the entry up to which all must leave the log now; 0: there is none.

        `before_ms`: topics that were deleted until then count.
        """
        redactions = self._machine.redactions
        last = max((hidden.raft_index for hidden in redactions.topics.values()), default=0)
        if redactions.deleted_before and redactions.deleted_ms <= before_ms:
            last = max(last, redactions.deleted_before)
        return last

    async def _empty(self, doomed: int, now_ms: int) -> None:
        """Move everything that can be read from the segments up to that entry."""
        if self._log.bases[-1] <= doomed:  # its segment ends with the next entry: here is one
            await self._archiver.append_nothing()
            return
        used = Counter[int]()
        next_base = 0
        for base, next_base in pairwise(self._log.bases):
            if not self._log.has_view(base):
                return
            self._add_used(base, self._log.open_view(base), used)
            await asyncio.sleep(0)
            if next_base > doomed and self._log.has_state(next_base):  # only there can the log begin
                break
        await self._move(next_base, {*used, *self._machine.redactions.unclean()}, now_ms)

    async def _move(self, next_base: int, topic_ids: Set[int], now_ms: int) -> None:
        """Archive all older records of these topics."""
        for topic_id in sorted(topic_ids):
            topic = self._machine.topics.with_id(topic_id)
            if topic is None:
                continue
            reached = max(next_base, self._archiver.archived(topic).next_base)
            if topic.settings.is_compacted and self._archiver.is_old(topic, reached, now_ms):
                await self._archiver.compact(topic, reached, tombstones_before=0)
            else:
                await self._archiver.move(topic, reached)

    async def _compacted(self) -> tuple[int, Set[int]]:
        """Return where the sealed segments end, and which compacted topics the older half of them keeps.

        Each segment is looked at once, unless other topics are compacted now.
        """
        topics = frozenset(topic.topic_id for topic in self._machine.topics if topic.settings.is_compacted)
        if topics != self._compacted_topics:
            self._compacted_topics, self._looked_base = topics, 0
        bases = self._log.bases
        first, middle = bisect_left(bases, self._looked_base), len(bases) // 2
        if not topics or first >= middle:
            return NOTHING
        found = set[int]()
        for base in bases[first : min(middle, first + SEGMENTS_PER_LOOK)]:
            if not self._log.has_view(base):
                return NOTHING
            found |= self._machine.compacted_in(self._log.open_view(base))
            if found:
                break
            self._looked_base = base + 1
            await asyncio.sleep(0)
        sealed = [base for base in bases[middle:] if self._log.has_view(base)]
        return (bases[bases.index(sealed[-1]) + 1], found) if found and sealed else NOTHING

    async def _worth_it(self, replay_bytes: int) -> tuple[int, Set[int]]:
        """Return up to which segment moving pays, and the topics that have records there.

        `replay_bytes`: so much of the newest segments stays in any case.

        It looks at SEGMENTS_PER_LOOK segments. Of a longer log it has seen all after some more calls, and
        says NOTHING until then.
        """
        bases = self._log.bases
        if self._walk.first_base != bases[0]:
            self._walk = _Walk(bases[0], bases[0])
        walk = self._walk
        first = bisect_left(bases, walk.next_base)
        part = bases[first : first + SEGMENTS_PER_LOOK + 1]
        for base, next_base in pairwise(part):
            if not self._log.has_view(base):
                break
            size = walk.size + self._log.size_of(base)
            if self._log.size_bytes - size < replay_bytes:
                break
            self._add_used(base, self._log.open_view(base), walk.used)
            walk.size, walk.next_base = size, next_base
            freed = size - walk.used.total()
            if freed >= LEAST_BYTES and freed * GARBAGE_SHARE >= size:
                walk.found = next_base, set(walk.used)
            await asyncio.sleep(0)
        else:
            if part[-1] != bases[-1]:
                return NOTHING
        self._walk = _Walk(0, 0)
        return walk.found

    def _add_used(self, base: int, view: SealedView, used: Counter[int]) -> None:
        """Add the bytes of a segment that can be read, and only there."""
        for (topic_id, number), end in view.ends():
            topic = self._machine.topics.with_id(topic_id)
            is_logged = self._machine.archives.is_logged(topic_id, base)
            if topic is not None and is_logged and end > topic.partitions[number].start_offset:
                used[topic_id] += view.body_bytes(topic_id, number)
