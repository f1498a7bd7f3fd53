"""TopicSizes: the stored bytes of topics, measured only while a viewer asks for them.

There may be thousands of partitions, so measuring continues in the background, and a response has the sizes
that are known by then.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from typing import Final, NamedTuple

from quorumlog.node.machine.topics import Topic
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.raft_group.reader import TopicPartition
from quorumlog.node.raft_group.refusal import Refusal
from quorumlog.node.raft_group.yield_budget import paced
from quorumlog.storage.errors import StorageError

_WAIT_S: Final = 0.2
_REST: Final = 20  # a round is followed by a pause this many times as long


class _Size(NamedTuple):
    stamp: tuple[int, int]  # changes when records are appended or deleted
    size: int


class TopicSizes:
    """Measures the stored bytes of topics, only while viewers ask for them.

    There may be thousands of partitions, so it measures in the background, and a response has the sizes known
    so far. At most two rounds run: one for the visible rows, and one for a whole list that is sorted by size.
    """

    def __init__(self, raft_group: RaftGroup) -> None:
        self._machine = raft_group.machine
        self._reader = raft_group.reader
        self._lookups = raft_group.lookups
        self._sizes: dict[int, _Size] = {}
        self._version = self._machine.topics.version
        self._rounds: dict[bool, asyncio.Task[None]] = {}
        self._rests_until: dict[bool, float] = {}

    def of(self, topic: Topic) -> int | None:
        """Return the last measured size, or None if there is none yet."""
        found = self._sizes.get(topic.topic_id)
        return None if found is None else found.size

    async def refresh(self, topics: Sequence[Topic], *, is_whole_list: bool = False) -> None:
        """Start a round of measurements unless one is running, and wait briefly for it."""
        task = self._rounds.get(is_whole_list)
        if task is None or task.done():
            task = self._rounds[is_whole_list] = asyncio.ensure_future(self._round(topics, is_whole_list))
            await asyncio.wait([task], timeout=_WAIT_S)

    def stop(self) -> None:
        """Cancel the running rounds."""
        for task in self._rounds.values():
            task.cancel()

    async def _round(self, topics: Sequence[Topic], is_whole_list: bool) -> None:
        began_s, existing = time.monotonic(), self._machine.topics
        is_resting = began_s < self._rests_until.get(is_whole_list, 0)
        if self._version != existing.version:
            self._version = existing.version
            self._sizes = {key: size for key, size in self._sizes.items() if existing.with_id(key)}
        async for topic in paced(topics):
            if not is_resting or topic.topic_id not in self._sizes:
                await self._measure(topic)
        if not is_resting:
            self._rests_until[is_whole_list] = began_s + _REST * (time.monotonic() - began_s)

    async def _measure(self, topic: Topic) -> None:
        stamp = sum(each.start_offset + each.next_offset for each in topic.partitions), topic.thinned_at
        known = self._sizes.get(topic.topic_id)
        if known is not None and known.stamp == stamp:
            return
        size = 0
        try:
            async for number in paced(range(len(topic.partitions))):
                place = TopicPartition(topic, number)
                self._reader.check_topic(place)
                size += await self._lookups.size(place)
        except (Refusal, StorageError):  # deleted meanwhile, or a file is awaiting repair
            self._sizes.pop(topic.topic_id, None)
        else:
            self._sizes[topic.topic_id] = _Size(stamp, size)
