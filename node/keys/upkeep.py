"""The background work on one topic's key index: it follows new records, merges files, and erases entries.

No result depends on it. It keeps searches short, the files within 16 bytes for a record, and the hashes of
redacted keys off the disk.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from functools import reduce
from typing import Final

from quorumlog.node.base.conversion_budget import ConversionQueue
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.keys.topic_index import Shared, TopicIndex
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.extras import MissingExtra
from quorumlog.storage.catalogue.archived_topic import NOT_ARCHIVED
from quorumlog.storage.errors import Corrupt, NoSpace, StorageError
from quorumlog.storage.keys.key_file import ORDINAL_MASK, KeyFile
from quorumlog.storage.keys.merging import merged, untrimmed
from quorumlog.storage.keys.part import Origin
from quorumlog.storage.keys.pending import Pending
from quorumlog.storage.keys.spans import OFFSET_BITS

PENDING_S: Final = 10.0  # until entries are written, so that a restart loses few
_SCAN_S: Final = 1.0  # then the other topics have their turn
_MERGED_FILES: Final = 8  # of about one size
_FILE_ENTRIES_MAX: Final = 1 << 24  # a redaction rewrites a whole file
_LIVE_SHARE_MIN: Final = 0.55  # an entry takes 8 bytes, so a record takes less than 16
_UNREADABLE: Final = (Refusal, StorageError, MissingExtra)  # a read meets such an error too, and reports it


class Upkeep:
    """Only one task calls it, so nothing else merges or renames the index's files."""

    def __init__(self, shared: Shared, index: TopicIndex, queue: ConversionQueue) -> None:
        self.index = index
        self._shared = shared
        self._queue = queue
        self._pending: tuple[Pending | None, float] = None, 0.0  # and when it was first seen
        self._trimmed_to: Sequence[int] = ()

    async def run_once(self, *, follows: bool) -> bool:
        """Do a bounded amount of work, and return whether more is due at once.

        New records are scanned only if `follows` is true.
        """
        index = self.index
        try:
            index.discard_outdated()
            await self._erase()
            await self._shrink()
            await self._write_pending()
            return await self._merge() | (follows and await self._follow())
        except _UNREADABLE:  # old records are left until a read needs them again
            index.wanted = {number: each.next_offset for number, each in enumerate(index.topic.partitions)}
            return False

    @property
    def _files(self) -> list[KeyFile]:
        return [each for each in self.index.parts if isinstance(each, KeyFile)]

    @property
    def _starts(self) -> list[int]:
        return [each.start_offset for each in self.index.topic.partitions]

    async def _follow(self) -> bool:
        index = self.index
        partitions = enumerate(index.topic.partitions)
        ranges = {number: range(index.wanted.get(number, 0), each.next_offset) for number, each in partitions}
        return not await index.cover(
            ranges, self._queue, Deadline.after(_SCAN_S, asyncio.get_running_loop().time)
        )

    async def _write_pending(self) -> None:
        index, now_s = self.index, asyncio.get_running_loop().time()
        if index.pending is not self._pending[0]:
            self._pending = index.pending, now_s
        for part in [each for each in index.parts if isinstance(each, Pending)]:
            is_worth_a_file = part.size >= 16 + 2 * len(part.spans)  # whose spans and footer take space too
            if part is not index.pending or (is_worth_a_file and now_s >= self._pending[1] + PENDING_S):
                await index.write(part, self._queue)

    async def _merge(self) -> bool:
        by_size: defaultdict[int, list[KeyFile]] = defaultdict(list)
        for file in self._files:
            by_size[max(0, file.count.bit_length() - 12) // 3].append(file)
        for _, similar in sorted(by_size.items()):
            files = similar[:_MERGED_FILES]
            if (
                len(files) == _MERGED_FILES
                and sum(each.count for each in files) <= _FILE_ENTRIES_MAX
                and sum(each.spans.size for each in files) <= ORDINAL_MASK
            ):
                return await self._rewrite(files)
        return False

    async def _shrink(self) -> None:
        """Free the entries of trimmed and compacted records, once they are nearly half of all."""
        index, starts = self.index, self._starts
        if starts != self._trimmed_to:
            for file in self._files:
                if not (live := sum(map(len, untrimmed(file.spans, starts)))):
                    index.discard([file])
                elif live < _LIVE_SHARE_MIN * file.spans.size:
                    await self._rewrite([file])
            self._trimmed_to = starts
        archived = self._shared.machine.archives.topics.get(index.topic.topic_id, NOT_ARCHIVED)
        older = [each for each in self._files if each.origin.first_index < index.topic.compacted_at]
        if archived.running_compaction is None and archived.records < _LIVE_SHARE_MIN * sum(
            each.count for each in older
        ):
            for file in older:
                await self._rebuild(file)

    async def _erase(self) -> None:
        """Remove the entries of redacted records."""
        index, machine, topic = self.index, self._shared.machine, self.index.topic
        # The state forgets a finished redaction of a topic without archive files, except in `thinned_at`.
        thinned_at = 0 if topic.thinned_at == topic.compacted_at else topic.thinned_at
        redacted_at = max(machine.redactions.last_index(topic.topic_id), thinned_at)
        parts = [each for each in index.parts if each.origin.erased_through < redacted_at]
        index.discard([each for each in parts if isinstance(each, Pending)])
        for file in [each for each in parts if isinstance(each, KeyFile)]:
            # A compaction has removed values of the key that the redaction does not name.
            if not self._knows_redactions(file.origin) or file.origin.first_index < topic.compacted_at:
                await self._rebuild(file)
            elif any(each in file.spans for each in self._redacted()) or list(file.spans) != list(
                untrimmed(file.spans, self._starts)
            ):
                if not await self._rewrite([file]):
                    index.discard([file])
            else:
                try:
                    index.replace([file], await self._shared.store.mark_erased(file, redacted_at))
                except Corrupt:
                    index.discard([file])
            await self._shared.store.delete_discarded()

    def _knows_redactions(self, origin: Origin) -> bool:
        """Return whether the state still has the offsets of all redactions that a part may have missed."""
        archived = self._shared.machine.archives.topics.get(self.index.topic.topic_id, NOT_ARCHIVED)
        return archived.redacted_through <= origin.erased_through

    def _redacted(self) -> list[int]:
        redacted = self._shared.machine.redactions.topics.get(self.index.topic.topic_id)
        offsets = {} if redacted is None else redacted.offsets
        return [number << OFFSET_BITS | offset for number in offsets for offset in offsets[number]]

    async def _rewrite(self, files: Sequence[KeyFile]) -> bool:
        """Replace files with one, without trimmed and redacted records. Return whether that succeeded."""
        index, topic = self.index, self.index.topic
        origin = reduce(Origin.joined, [each.origin for each in files])
        if self._knows_redactions(origin) and origin.first_index >= topic.compacted_at:
            origin = origin._replace(erased_through=self._shared.machine.applied_index)
        spans, entries = merged(files, self._starts, self._redacted())
        description, count = index.describe(spans, origin), sum(each.count for each in files)
        try:
            index.replace(
                files,
                await self._shared.store.write(topic.topic_id, entries, count, description, self._queue),
            )
        except Corrupt as corruption:
            index.discard_corrupt(corruption)
        except NoSpace:
            pass
        else:
            return True
        return False

    async def _rebuild(self, file: KeyFile) -> None:
        """Scan a file's records again. Searches use the file until that is done."""
        with suppress(*_UNREADABLE):
            for span in untrimmed(file.spans, self._starts):
                start = span.start
                while start < span.stop and file in self.index.parts:
                    start = await self.index.scan(range(start, span.stop), self._queue)
        self.index.discard([file])
