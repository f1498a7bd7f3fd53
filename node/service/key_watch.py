"""KeyWatch: lets the reads that follow single keys sleep through the records of other keys.

While a topic has such reads, one task adds its new records to the key index at once. An entry wakes only the
reads of its hash, so the work for a record does not depend on the number of reads.

The task delivers nothing and decides no outcome. After an error, or a change that it cannot judge, it wakes
all reads, which then continue from their own offsets as if there were no watch.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TypeAlias

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.keys.topic_index import TopicIndex
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.tails import Subscription
from quorumlog.proto.extras import MissingExtra
from quorumlog.proto.tasks import spawn
from quorumlog.storage.errors import StorageError
from quorumlog.storage.keys.part import UNREADABLE

_Subscribe: TypeAlias = Callable[[Callable[[], None]], Subscription]


@dataclass(slots=True, eq=False)
class _Follower:
    offsets: dict[int, int]  # of its read
    woken: asyncio.Future[bool] = field(default_factory=asyncio.Future)  # False: by its timeout


class KeyWatches:
    """The watches of one node. Each exists while it has followers."""

    def __init__(self, raft_group: RaftGroup, subscribe: _Subscribe) -> None:
        self._raft_group = raft_group
        self._subscribe = subscribe
        self._watches: dict[int, _Watch] = {}  # by topic id

    async def wait(
        self, index: TopicIndex, key: bytes, offsets: dict[int, int], timeout_s: float | None
    ) -> bool:
        """Return True when a read has to look for itself, or False on timeout.

        The index must have no candidate of the key from `offsets` on. They move past what the watch covers.
        """
        topic_id, hashed, follower = index.topic.topic_id, index.hash_of(key), _Follower(offsets)
        watch = self._watches.get(topic_id)
        if watch is None or watch.has_ended:
            watch = self._watches[topic_id] = _Watch(self._raft_group, self._subscribe, index)
        loop = asyncio.get_running_loop()
        timer = None if timeout_s is None else loop.call_later(timeout_s, watch.wake, follower, False)
        try:
            watch.add(hashed, follower)
            self._raft_group.consensus.catch_up()  # a node without waiting readers applies entries late
            return await follower.woken
        finally:
            if timer is not None:
                timer.cancel()
            watch.remove(hashed, follower)
            if not watch.followers:
                watch.end()
                if self._watches.get(topic_id) is watch:
                    del self._watches[topic_id]


class _Watch:
    """Keeps one topic's index current. No sleeping follower has a candidate before `_covered`."""

    def __init__(self, raft_group: RaftGroup, subscribe: _Subscribe, index: TopicIndex) -> None:
        self.followers: dict[int, dict[_Follower, None]] = {}  # by hash; the values are sets with an order
        self.has_ended = False
        self._index = index
        self._topic = index.topic
        self._reader = raft_group.reader
        self._queue = raft_group.conversions.reads
        self._covered = {number: each.next_offset for number, each in enumerate(self._topic.partitions)}
        self._unscanned: set[int] = set()  # partitions, beside those that the subscription reports
        self._has_work = asyncio.Event()
        self._changes = subscribe(self._has_work.set)
        self._changes.add_topic(self._topic.topic_id)
        index.on_scanned.append(self._wake_matches)
        self._task = spawn(self._run())
        self._task.add_done_callback(lambda _: self.end())  # however it ends, no follower keeps waiting

    def add(self, hashed: int, follower: _Follower) -> None:
        self.followers.setdefault(hashed, {})[follower] = None
        for number, offset in follower.offsets.items():
            if offset < self._covered.get(number, 0):
                self._covered[number] = offset
                self._unscanned.add(number)
            elif number not in self._covered:
                self._unscanned.add(number)
        if self._unscanned:
            self._has_work.set()

    def remove(self, hashed: int, follower: _Follower) -> None:
        del self.followers[hashed][follower]
        if not self.followers[hashed]:
            del self.followers[hashed]

    def wake(self, follower: _Follower, has_news: bool = True) -> None:
        """End a follower's wait, at the offsets up to which its key is known to be absent."""
        if follower.woken.done():
            return
        offsets, covered, partitions = follower.offsets, self._covered, self._topic.partitions
        for number, offset in offsets.items():
            if covered.get(number, 0) > offset:
                offsets[number] = max(offset, min(covered[number], partitions[number].stable_offset))
        follower.woken.set_result(has_news)

    def end(self) -> None:
        """Wake all followers, and stop scanning."""
        if not self.has_ended:
            self.has_ended = True
            self._changes.close()
            self._task.cancel()
            self._index.on_scanned.remove(self._wake_matches)
            self._wake_matches([UNREADABLE])

    def _wake_matches(self, hashes: Collection[int]) -> None:
        followers = self.followers
        for hashed in followers if UNREADABLE in hashes else filter(followers.__contains__, hashes):
            for follower in followers[hashed]:
                self.wake(follower)

    async def _run(self) -> None:
        """Scan until all followers have to repeat their checks."""
        with suppress(Refusal, StorageError, MissingExtra):  # a follower's own read reports it
            while await self._has_work.wait() and not self._changes.is_woken:
                self._has_work.clear()
                self._reader.check_topic(self._topic)
                numbers, self._unscanned = self._unscanned | {each for _, each in self._changes.take()}, set()
                partitions = self._topic.partitions
                ranges = {
                    each: range(self._covered.get(each, 0), partitions[each].next_offset)
                    for each in sorted(numbers)
                }
                await self._index.cover(ranges, self._queue)
                if not self._advance(ranges):
                    return

    def _advance(self, scanned: Mapping[int, range]) -> bool:
        """Note the covered offsets. Return False if some were trimmed, and so may not have been scanned."""
        for number, offsets in scanned.items():
            if offsets.start < self._topic.partitions[number].start_offset:
                return False
            if self._covered.get(number, 0) == offsets.start:  # else a new follower is further behind
                self._covered[number] = offsets.stop
        return True
