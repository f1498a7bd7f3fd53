"""Lets the status page's search for one key read only the batches that the key index names."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.http.search import scan
from quorumlog.node.http.search.scan import PartitionCursor
from quorumlog.node.keys.topic_index import TopicIndex
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.selection import Isolation, ignore_lost
from quorumlog.proto.deadline import Deadline
from quorumlog.storage.errors import StorageError

_CANDIDATES: Final = 128  # from one lookup: more than a response has records


async def through_index(
    raft_group: RaftGroup, cursors: Sequence[PartitionCursor], key: bytes
) -> Sequence[PartitionCursor]:
    """Return cursors that skip other keys. While the index is incomplete, return the given ones instead."""
    ranges = {each.place.number: each.unread for each in cursors if each.unread}
    with suppress(Refusal, StorageError):  # a scan reports it if it gets to those records
        index = await raft_group.keys.of(cursors[0].place.topic)
        if await index.cover(ranges, raft_group.conversions.reads, Deadline.after(scan.SCAN_S)):
            return [KeyCursor(raft_group, each, index, key) for each in cursors]
    return cursors


class KeyCursor(PartitionCursor):
    """Visits the batches that may have a key. That includes malformed ones, whose keys are unknown."""

    def __init__(self, raft_group: RaftGroup, start: PartitionCursor, index: TopicIndex, key: bytes) -> None:
        super().__init__(raft_group, start.place, start.position, backwards=start.backwards)
        self._queue = raft_group.conversions.reads
        self._index = index
        self._key = key
        self._candidates: list[int] = []  # a stack: the next offset is last

    async def _select(self) -> int | None:
        if (offset := await self._next_candidate()) is None:
            self.position = min(self.position, self.unread.start) if self.backwards else self.unread.stop
            return None
        self.position = offset + 1 if self.backwards else offset
        if not self.left:  # it was trimmed meanwhile
            return None
        selected = await self._reader.select(
            self.place, offset, 1, Isolation.UNCOMMITTED, max_batches=1, on_lost=ignore_lost
        )
        if not selected.begins_at_offset:  # its record was deleted
            self.position = offset if self.backwards else offset + 1
            return None
        self._selected = selected
        return await self._lookups.append_time_ms(selected.located[0], offset, backwards=self.backwards)

    async def _next_candidate(self) -> int | None:
        unread, number = self.unread, self.place.number
        while self._candidates and self._candidates[-1] not in unread:
            self._candidates.pop()
        if not self._candidates:
            found = await self._index.find(
                self._key, {number: unread}, _CANDIDATES, self._queue, reverse=self.backwards
            )
            self._candidates = found.get(number, [])[::-1]
        return self._candidates[-1] if self._candidates else None
