"""Cleaner: sees to what topics keep, while this node leads: by their limits, and of each key.

decide   which records their limits let go: starts.py
agree    a MoveStarts says from where on partitions can be read; every node obeys it at once
drop     a segment's files go when nothing in them can be read any more: raft/upkeep/retention.py

Compaction may take hours, so it goes on beside the rest.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Final

from quorumlog.machine.topics import UNLIMITED, Topic
from quorumlog.node.config.node_config import LogConfig
from quorumlog.node.raft_group.proposals import run_alone
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.raft_group.refusal import Refusal
from quorumlog.node.service.cleaner.archiver import Archiver
from quorumlog.node.service.cleaner.cleaner_stats import CleanerStats
from quorumlog.node.service.cleaner.compactor import Compactor
from quorumlog.node.service.cleaner.log_front import LogFront
from quorumlog.node.service.cleaner.starts import first_kept
from quorumlog.proto import entry_pb2
from quorumlog.raft.base.errors import NotConfirmed, RaftError
from quorumlog.raft.base.status import Role
from quorumlog.storage.errors import Damaged, StorageError

logger = logging.getLogger(__name__)

PAUSE_S: Final = 5.0  # between two passes
_SHARE: Final = 20  # a pass that takes long is followed by a pause that is so many times longer
_PROPOSAL_S: Final = 5.0
_PARTITIONS_MAX: Final = 4_096  # in one entry
# A start moves when so much of what can be read would go: else each second would have an entry.
_LEAST_PART: Final = 100


class Cleaner:
    """See the module."""

    def __init__(self, raft_group: RaftGroup, config: LogConfig) -> None:
        self._raft_group = raft_group
        self._machine = raft_group.machine
        self.stats = CleanerStats()
        self._archiver = Archiver(raft_group, config.clean_bytes_per_s, self.stats)
        self._compactor = Compactor(raft_group, self._archiver)
        self._front = LogFront(raft_group, self._archiver)
        self._own_limits = config.retention
        self._work: list[asyncio.Task[None]] = []
        raft_group.consensus.on_role.append(self._on_role)

    def stop(self) -> None:
        """Decide nothing more."""
        self.stats.waiting_bytes = 0
        while self._work:
            self._work.pop().cancel()

    def _on_role(self, role: Role, term: int, leader_id: str | None) -> None:
        self.stop()
        if role is Role.LEADER:
            loop = asyncio.get_running_loop()
            self._work = [
                loop.create_task(self._repeat(self._move_starts, _SHARE)),
                loop.create_task(self._repeat(self._archive, 0)),
            ]

    async def _repeat(self, look: Callable[[int], Awaitable[None]], share: int) -> None:
        """Look at all topics again and again; a look is followed by a pause that is `share` times longer."""
        loop = asyncio.get_running_loop()
        while True:
            began_s = loop.time()
            try:
                # Without the clocks of a majority nothing is old.
                if now_ms := self._raft_group.consensus.retention_time_ms:
                    await look(now_ms)
            except (Refusal, RaftError) as error:  # a topic was deleted meanwhile, or no majority answers
                self.stats.failures += isinstance(error, NotConfirmed)  # of files that reach too few nodes
                logger.debug("cleaning of topics: %s", error)
            except StorageError as error:  # of a damaged file the log knows: it is repaired first
                self.stats.failures += 1
                logger.warning("cleaning of topics: %s", error)
            except Exception:
                self.stats.failures += 1
                logger.exception("cleaning of topics failed")
            await asyncio.sleep(max(PAUSE_S, share * (loop.time() - began_s)))

    async def _archive(self, now_ms: int) -> None:
        limits = self._own_limits.agreed(self._machine.log_limits)
        await self._archiver.settle(now_ms - int(limits.clean_undo_s * 1000))
        if self._archiver.is_able:
            await self._compactor.look(now_ms)
            await self._front.look(now_ms, limits)
        self.stats.passes += 1
        self.stats.last_pass_ms = now_ms

    async def _move_starts(self, now_ms: int) -> None:
        """Look at every topic once, and move the starts."""
        moves: list[entry_pb2.TopicStart] = []
        async for start in self._starts(now_ms):
            moves.append(start)
            if sum(len(each.start_offsets) for each in moves) >= _PARTITIONS_MAX:
                await self._move(moves)
                moves = []
        if moves:
            await self._move(moves)

    async def _starts(self, now_ms: int) -> AsyncIterator[entry_pb2.TopicStart]:
        """Yield the starts of topics whose records have become too many or too old."""
        for topic in [topic for topic in self._machine.topics if topic.settings != UNLIMITED]:
            try:
                starts = [await self._start(topic, number, now_ms) for number in range(len(topic.partitions))]
            except Damaged as error:  # the log has noted it, and repairs the file
                logger.debug("retention of %s waits: %s", topic.name, error)
                continue
            if any(starts):
                yield entry_pb2.TopicStart(topic_id=topic.topic_id, start_offsets=starts)

    async def _start(self, topic: Topic, number: int, now_ms: int) -> int:
        """Return the new start of a partition; 0: it stays."""
        partition = topic.partitions[number]
        start = await first_kept(topic, number, self._machine.views, now_ms)
        await asyncio.sleep(0)
        gone, readable = start - partition.start_offset, partition.next_offset - partition.start_offset
        return start if gone > 0 and gone * _LEAST_PART >= readable else 0

    async def _move(self, moves: Sequence[entry_pb2.TopicStart]) -> None:
        operation = entry_pb2.Operation(move_starts=entry_pb2.MoveStarts(topics=moves))
        await run_alone(self._raft_group, operation, _PROPOSAL_S)
