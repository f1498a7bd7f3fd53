"""Archiver: lets all nodes read older records of a topic from archive files, in place of the log.

condense  this node, which leads, writes them; in a process of its own
spread    most nodes get the files
agree     an ArchiveTopic names them: from then on all nodes read them

The segments of the log go when no other topic needs them.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final

from quorumlog.machine.topics import Topic
from quorumlog.node.raft_group.proposals import run_alone
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.service.cleaner import condensing
from quorumlog.node.service.cleaner.cleaner_stats import CleanerStats
from quorumlog.proto import entry_pb2
from quorumlog.storage.archive.archived_topic import ArchivedTopic
from quorumlog.storage.archive.order import Condensed, CondenseOrder
from quorumlog.storage.errors import Damaged
from quorumlog.storage.fences import SealedFile

logger = logging.getLogger(__name__)

SPREAD_S: Final = 600.0
PROPOSAL_S: Final = 5.0
SMALL_BYTES: Final = 64 << 20  # a smaller file takes in what comes after it

NOTHING: Final = ArchivedTopic(1, (), (), 0)


class Archiver:
    """See the module. All methods raise StorageError, Refusal, raft.errors."""

    def __init__(self, raft_group: RaftGroup, bytes_per_s: int, stats: CleanerStats) -> None:
        """`bytes_per_s`: how much is read and written."""
        self.stats = stats
        self._raft_group = raft_group
        self._machine = raft_group.machine
        self._log = raft_group.log
        self._bytes_per_s = bytes_per_s

    @property
    def is_able(self) -> bool:
        """May this node do it, and has it all records? It may still wait for files, or for older segments."""
        lacks_segments = self._log.first_index > max(1, self._machine.log_start)
        return self._bytes_per_s > 0 and not lacks_segments and not self._log.archive.lacks_any

    def archived(self, topic: Topic) -> ArchivedTopic:
        """Return what is archived of a topic."""
        return self._machine.archives.topics.get(topic.topic_id, NOTHING)

    def is_old(self, topic: Topic, next_base: int, now_ms: int) -> bool:
        """Is every record before a segment older than the topic's `min_compaction_lag`?"""
        lag_ms, archived = topic.settings.min_compaction_lag_ms, self.archived(topic)
        if not lag_ms:
            return True
        bases = [base for base in self._log.bases if archived.next_base <= base < next_base]
        logged = (self._log.open_view(base).last_append_time_ms for base in reversed(bases))
        moved = (self._log.archive.open(file).view.last_append_time_ms for file in archived.files)
        newest_ms = next(filter(None, logged), 0) or max(moved, default=0)  # 0: a segment without records
        return newest_ms + lag_ms <= now_ms

    async def compact(self, topic: Topic, next_base: int, tombstones_before: int) -> None:
        """Archive the newest record of each key, of all records before a segment.

        `tombstones_before`: those of earlier entries go; 0: none.
        """
        archived = self.archived(topic)
        ends = self._ends(topic, next_base)
        starts = [partition.start_offset for partition in topic.partitions]
        order = self._order(topic, next_base, archived.files, starts, ends)
        order = replace(order, newest_only=True, tombstones_before=tombstones_before)
        await self._carry_out(topic, {}, order)

    async def move(self, topic: Topic, next_base: int) -> None:
        """Archive all records before a segment that are not archived yet."""
        kept = dict(self._needed(topic))
        starts = [partition.start_offset for partition in topic.partitions]
        rewritten = [file for file in list(kept)[-1:] if kept[file] < SMALL_BYTES]
        if topic.topic_id in self._machine.redactions.topics:
            rewritten = list(kept)
        for file in rewritten:
            del kept[file]
        if kept:
            view = self._log.archive.open(next(reversed(kept))).view
            numbers = range(len(starts))
            starts = [max(starts[each], view.next_offset(topic.topic_id, each) or 0) for each in numbers]
        order = self._order(topic, next_base, rewritten, starts, self._ends(topic, next_base))
        await self._carry_out(topic, kept, order)

    async def settle(self, undone_before_ms: int) -> None:
        """Let go of what compactions until then have replaced: they cannot be undone any more."""
        for topic_id, archived in list(self._machine.archives.topics.items()):
            is_redacted = topic_id in self._machine.redactions.topics
            if archived.before is not None and (
                is_redacted or archived.before.archived_ms <= undone_before_ms
            ):
                settled = entry_pb2.SettleArchive(topic_id=topic_id)
                operation = entry_pb2.Operation(settle_archive=settled)
                await run_alone(self._raft_group, operation, PROPOSAL_S)

    async def append_nothing(self) -> None:
        """Append an entry that changes nothing."""
        await run_alone(self._raft_group, entry_pb2.Operation(move_starts=entry_pb2.MoveStarts()), PROPOSAL_S)

    async def end_redactions(self) -> None:
        """Say that redacted records are gone, where that is so."""
        redactions = self._machine.redactions
        for topic_id in [each for each in redactions.topics if redactions.is_done(each)]:
            done = entry_pb2.Operation(redact=entry_pb2.Redact(topic_id=topic_id, done=True))
            await run_alone(self._raft_group, done, PROPOSAL_S)

    async def drop_unreadable(self, topic: Topic) -> None:
        """Let go of the archive files that the limits of a topic have passed."""
        archived = self.archived(topic)
        if not archived.files or next(self._needed(topic), None) == (archived.files[0], archived.sizes[0]):
            return
        left = dict(self._needed(topic))
        change = entry_pb2.ArchiveTopic(
            topic_id=topic.topic_id,
            replaces=archived.raft_index,
            next_base=archived.next_base,
            files=left.keys(),
            sizes=left.values(),
        )
        await self._name(change)

    async def restore_gaps(self, topic: Topic) -> None:
        """Archive a gap again whose file release 35a39b7 has dropped: readers cannot get past it."""
        next_base = self.archived(topic).next_base
        if any(
            end > max(topic.partitions[number].start_offset, self._log.archive.end(topic.topic_id, number))
            for number, end in enumerate(self._ends(topic, next_base))
        ):
            await self.move(topic, next_base)

    def _redacted(self, topic: Topic) -> tuple[tuple[int, int], ...]:
        """Return partition and offset of the redacted records."""
        hidden = self._machine.redactions.topics.get(topic.topic_id)
        offsets = hidden.offsets if hidden is not None else {}
        return tuple((partition, offset) for partition, found in offsets.items() for offset in found)

    def _needed(self, topic: Topic) -> Iterator[tuple[int, int]]:
        """Yield the archive files that cover offsets within the topic's limits, with their sizes.

        A file without records counts too: only it says that its offsets are a gap.
        """
        archived = self.archived(topic)
        covered = [partition.start_offset for partition in topic.partitions]
        for file, size in zip(archived.files, archived.sizes, strict=True):
            partitions = self._log.archive.open(file).view.partitions()
            further = {number: end for (_, number), end in partitions if end > covered[number]}
            if further:
                yield file, size
                covered = [further.get(number, end) for number, end in enumerate(covered)]

    def _order(
        self, topic: Topic, next_base: int, files: Sequence[int], starts: Sequence[int], ends: Sequence[int]
    ) -> CondenseOrder:
        archived = self.archived(topic)
        segments = tuple(base for base in self._log.bases if archived.next_base <= base < next_base)
        extents = tuple((min(start, end), end) for start, end in zip(starts, ends, strict=True))
        return CondenseOrder(
            topic.topic_id,
            archived.raft_index,
            tuple(files),
            segments,
            next_base,
            extents,
            redacted=self._redacted(topic),
            keys=self._raft_group.encryption.keyring.to_text(),
            key_id=self._machine.current_key.key_id or 0,  # never a key that the log has not named
        )

    def _ends(self, topic: Topic, next_base: int) -> list[int]:
        """Return the offset behind each partition's last record before a segment."""
        numbers = range(len(topic.partitions))
        before = [base for base in self._log.bases if base < next_base]
        if before:
            view = self._log.open_view(before[-1])
            return [view.next_offset(topic.topic_id, number) or 0 for number in numbers]
        return [self._log.views.first_logged_offset(topic.topic_id, number) for number in numbers]

    async def _carry_out(self, topic: Topic, kept: Mapping[int, int], order: CondenseOrder) -> None:
        """Condense, and name the result behind the files that are kept; they come with their sizes."""
        redactions = self._machine.redactions.topics.get(topic.topic_id)
        condensed = await self._condense(order)
        self.stats.read_bytes += condensed.read_bytes
        self.stats.written_bytes += sum(condensed.sizes)
        await self._raft_group.consensus.spread(condensed.files, SPREAD_S)
        change = entry_pb2.ArchiveTopic(
            topic_id=order.topic_id,
            replaces=order.replaces,
            next_base=order.next_base,
            files=[*kept, *condensed.files],
            sizes=[*kept.values(), *condensed.sizes],
            records=condensed.records if order.newest_only else 0,
            tombstones=condensed.tombstones,
            newest_only=order.newest_only,
            tombstones_before=order.tombstones_before,
            deletes_gone=condensed.deletes_gone if any(condensed.deletes_gone) else (),
            redacted_through=redactions.raft_index if redactions is not None else 0,
        )
        await self._name(change)
        done = "compacted" if order.newest_only else "archived"
        size = sum(condensed.sizes)
        logger.info("%s: %s up to entry %d, %d bytes", topic.name, done, order.next_base, size)

    async def _condense(self, order: CondenseOrder) -> Condensed:
        """Have a damaged source repaired now: the scrub may take days to find it, and redactions wait."""
        try:
            return await condensing.condense(self._log, order, self._bytes_per_s)
        except Damaged as damage:
            file = SealedFile.named(damage.file)
            if file is not None and self._log.has_file(file):  # retention may have dropped it meanwhile
                self._log.report(damage)
            raise

    async def _name(self, change: entry_pb2.ArchiveTopic) -> None:
        await run_alone(self._raft_group, entry_pb2.Operation(archive_topic=change), PROPOSAL_S)
