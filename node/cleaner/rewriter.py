"""Rewriter: carries out the planner's rewrites.

condense  this node, which leads, writes the new archive files in a child process
spread    a majority of the nodes copies them
name      an ArchiveTopic entry for each topic makes all nodes read them
"""

from __future__ import annotations

import asyncio
import logging
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from quorumlog.node.cleaner import condensing
from quorumlog.node.cleaner.cleaner_stats import CleanerStats
from quorumlog.node.cleaner.layout import highest
from quorumlog.node.cleaner.plan import Compaction, Layout, Piece, Rewrite
from quorumlog.node.raft_group.proposals import PROPOSAL_S, proposal_of, results_of
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.raft_group.refusal import Refusal
from quorumlog.proto import entry_pb2
from quorumlog.storage.archive.archived_topic import ArchivedTopic
from quorumlog.storage.archive.order import Condensed, CondenseOrder, Outcome
from quorumlog.storage.errors import Damaged
from quorumlog.storage.fences import SealedFile

logger = logging.getLogger(__name__)

SPREAD_S: Final = 600.0
_AT_ONCE: Final = 200  # commands; applying so many holds the event loop for a few milliseconds


async def run_each(raft_group: RaftGroup, operations: Sequence[entry_pb2.Operation]) -> list[Refusal | None]:
    """Replicate each operation as a command of its own; return why each was refused. Raises raft.errors."""
    refusals: list[Refusal | None] = []
    for first in range(0, len(operations), _AT_ONCE):
        proposals = [proposal_of(raft_group, [each]) for each in operations[first : first + _AT_ONCE]]
        proposed = (raft_group.consensus.propose(proposal, PROPOSAL_S) for proposal in proposals)
        for committed in await asyncio.gather(*proposed, return_exceptions=True):
            if isinstance(committed, BaseException):
                raise committed
            try:
                results_of(committed.result)
                refusals.append(None)
            except Refusal as refusal:
                refusals.append(refusal)
    return refusals


class Rewriter:
    """See the module."""

    def __init__(self, raft_group: RaftGroup, bytes_per_s: int, stats: CleanerStats) -> None:
        """`bytes_per_s`: how much is read and written."""
        self._raft_group = raft_group
        self._machine = raft_group.machine
        self._log = raft_group.log
        self._bytes_per_s = bytes_per_s
        self._stats = stats

    async def rewrite(self, rewrites: Sequence[Rewrite], keep_free_bytes: int = 0) -> dict[int, str]:
        """Return by topic id why a rewrite has failed. Raises StorageError, OSError, raft.errors."""
        orders: list[list[CondenseOrder]] = []
        for rewrite in rewrites:
            orders.append(list(self._orders(rewrite, keep_free_bytes)))
            await asyncio.sleep(0)
        flat = [order for each in orders for order in each]
        outcomes = iter(await condensing.condense(self._log, flat, self._bytes_per_s) if flat else ())
        failures: dict[int, str] = {}
        written: list[tuple[Rewrite, list[Condensed]]] = []
        for rewrite, own in zip(rewrites, orders, strict=True):
            results = [next(outcomes) for _ in own]
            condensed = [each for each in results if isinstance(each, Condensed)]
            if len(condensed) == len(results):
                written.append((rewrite, condensed))
            elif problem := self._problem(results):
                failures[rewrite.topic.topic_id] = problem
        await self._spread([each for _, condensed in written for each in condensed])
        return failures | await self._name([each for each in written if self._is_wanted(each[0])])

    def _orders(self, rewrite: Rewrite, keep_free_bytes: int) -> Iterator[CondenseOrder]:
        topic, compaction = rewrite.topic, rewrite.compaction or Compaction(0, 0)
        hidden = topic.hidden.offsets if topic.hidden is not None else {}
        for layout, archived in ((rewrite.layout, topic.archived), (rewrite.undo, topic.archived.before)):
            for piece in layout.pieces if layout else ():
                assert layout is not None
                assert archived is not None
                ends = self._ends(rewrite, layout, piece)
                extents = tuple((min(start, end), end) for start, end in zip(piece.starts, ends, strict=True))
                yield CondenseOrder(
                    topic.topic_id,
                    topic.archived.raft_index,
                    tuple(file.sum for file in piece.files),
                    self._segments(archived, layout) if piece.takes_log else (),
                    layout.next_base if piece.takes_log else piece.files[-1].next_base,
                    extents,
                    newest_only=rewrite.compaction is not None,
                    tombstones_before=compaction.tombstones_before,
                    redacted=tuple(_within(hidden.items(), ends)),
                    keys=self._raft_group.encryption.keyring.to_text(),
                    key_id=self._machine.current_key.key_id or 0,  # never a key that the log has not named
                    young_after_ms=compaction.young_after_ms,
                    keep_free_bytes=keep_free_bytes,
                    rewinds=tuple(self._machine.clock_changes.rewinds),
                )

    def _segments(self, archived: ArchivedTopic, layout: Layout) -> tuple[int, ...]:
        bases, first = self._log.bases, max(archived.next_base, self._machine.log_start)
        return bases[bisect_left(bases, first) : bisect_left(bases, layout.next_base)]

    def _ends(self, rewrite: Rewrite, layout: Layout, piece: Piece) -> Sequence[int]:
        """Return by partition the offset up to which a piece reaches."""
        topic, partitions = rewrite.topic, range(len(piece.starts))
        if not piece.takes_log:
            return highest([0 for _ in partitions], piece.files[-1].ends)
        return [
            self._log.views.offset_at_segment(topic.topic_id, each, layout.next_base) for each in partitions
        ]

    def _problem(self, outcomes: Iterable[Outcome]) -> str:
        """Have a corrupt source repaired now: the scrub may take days to find it, and redactions wait."""
        error = next(each for each in outcomes if not isinstance(each, Condensed))
        if isinstance(error, Damaged) and (file := SealedFile.named(error.file)) is not None:
            if not self._log.has_file(file):  # retention has dropped it meanwhile
                return ""
            self._log.report(error)
        return str(error)

    async def _spread(self, condensed: Sequence[Condensed]) -> None:
        self._stats.read_bytes += sum(each.read_bytes for each in condensed)
        self._stats.written_bytes += sum(sum(each.sizes) for each in condensed)
        if files := [file for each in condensed for file in each.files]:
            await self._raft_group.consensus.spread(files, SPREAD_S)

    def _is_wanted(self, rewrite: Rewrite) -> bool:
        """A compaction counts only under the settings that it began with: the lag may have been raised."""
        topic = self._machine.topics.with_id(rewrite.topic.topic_id)
        if topic is None or rewrite.compaction is None:
            return topic is not None
        return topic.settings == rewrite.topic.settings

    async def _name(self, written: Sequence[tuple[Rewrite, Sequence[Condensed]]]) -> dict[int, str]:
        changes = [self._change(rewrite, condensed) for rewrite, condensed in written]
        operations = [entry_pb2.Operation(archive_topic=change) for change in changes]
        failures: dict[int, str] = {}
        refusals = await run_each(self._raft_group, operations)
        for (rewrite, condensed), change, refusal in zip(written, changes, refusals, strict=True):
            if refusal is None and condensed:
                done = "compacted" if rewrite.compaction else "archived"
                size = sum(sum(each.sizes) for each in condensed)
                logger.info(
                    "%s: %s up to entry %d, %d bytes", rewrite.topic.name, done, change.next_base, size
                )
            elif refusal is not None and self._machine.topics.with_id(change.topic_id) is not None:
                failures[change.topic_id] = str(refusal)
        return failures

    def _change(self, rewrite: Rewrite, condensed: Sequence[Condensed]) -> entry_pb2.ArchiveTopic:
        topic, results = rewrite.topic, iter(condensed)
        change = entry_pb2.ArchiveTopic(topic_id=topic.topic_id, replaces=topic.archived.raft_index)
        _fill(change, rewrite.layout, results)
        if rewrite.undo is not None:
            _fill(change.undo, rewrite.undo, results)
        if rewrite.compaction is not None:
            (result,) = condensed
            change.newest_only, change.tombstones_before = True, rewrite.compaction.tombstones_before
            change.records, change.tombstones = result.records, result.tombstones
            change.deletes_gone.extend(result.deletes_gone if any(result.deletes_gone) else ())
            change.dirty_bytes, change.dirty_since_ms = result.young_bytes, result.young_since_ms
            change.young_from = result.young_from
        if self._machine.feature_level >= 3:
            change.keeps_undo = rewrite.compaction is None
            change.records_written = sum(each.records for each in condensed)
        else:
            change.dirty_bytes = change.dirty_since_ms = 0
        return change


def _fill(
    change: entry_pb2.ArchiveTopic | entry_pb2.UndoFiles, layout: Layout, results: Iterator[Condensed]
) -> None:
    change.next_base, change.redacted_through = layout.next_base, layout.redacted_through
    change.dirty_bytes, change.dirty_since_ms = layout.dirty_bytes, layout.dirty_since_ms
    for part in layout.parts:
        if isinstance(part, Piece):
            result = next(results)
            change.files.extend(result.files)
            change.sizes.extend(result.sizes)
        else:
            change.files.append(part[0])
            change.sizes.append(part[1])


def _within(hidden: Iterable[tuple[int, Sequence[int]]], ends: Sequence[int]) -> Iterator[tuple[int, int]]:
    """Yield partition and offset of the redacted records before these ends."""
    for partition, offsets in hidden:
        yield from ((partition, offset) for offset in offsets[: bisect_left(offsets, ends[partition])])
