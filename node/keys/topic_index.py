"""TopicIndex: the key index of one topic. It extends itself by scanning, and finds a key's candidates."""

from __future__ import annotations

import asyncio
import logging
from array import array
from bisect import bisect_left
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final, TypeAlias

from quorumlog.node.base.conversion_budget import ConversionQueue
from quorumlog.node.base.encryption import Encryption
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.keys import hashing
from quorumlog.node.keys.file_store import Description, FileStore
from quorumlog.node.keys.scanning import SPAN_MAX, Scanned, Scanner
from quorumlog.node.machine.machine import LogMachine
from quorumlog.node.machine.topics import Topic
from quorumlog.node.reading.reader import Reader
from quorumlog.node.reading.selection import TopicPartition
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.reason import Reason
from quorumlog.storage.errors import Corrupt, NoSpace, StorageError
from quorumlog.storage.keys.key_file import KeyFile, Owner
from quorumlog.storage.keys.part import UNREADABLE, Origin, find_in
from quorumlog.storage.keys.pending import Pending
from quorumlog.storage.keys.spans import OFFSET_BITS, OFFSET_MASK, Spans, positions_of
from quorumlog.storage.log import Log

logger = logging.getLogger(__name__)

PENDING_MAX: Final = 16_384  # entries: sorting them takes 3 ms, and searching them 30 us
_PENDING_BYTES: Final = 16  # of memory for an entry, at most

Ranges: TypeAlias = Mapping[int, range]  # offsets, by partition
Candidates: TypeAlias = dict[int, list[int]]  # offsets by partition, in the order of reading; none is empty


@dataclass(slots=True)
class Shared:
    """What the indexes of one node have in common."""

    machine: LogMachine
    log: Log
    reader: Reader
    encryption: Encryption
    scanner: Scanner
    store: FileStore
    unwritten_bytes_max: int
    # The parts that are closed to new entries and have no file yet. Many mean that the disk is full.
    unwritten: set[Pending] = field(default_factory=set)


class TopicIndex:
    """Only the event loop uses it.

    - `_covered` is the union of the parts' spans. Parts may overlap.
    - `on_scanned` gets the hashes of all new entries, and UNREADABLE when the hashes of keys have changed.
    """

    def __init__(self, shared: Shared, topic: Topic) -> None:
        self.topic = topic
        self.parts: list[KeyFile | Pending] = []  # roughly from old records to new ones
        self.pending: Pending | None = None  # the part that takes new entries
        self.on_scanned: list[Callable[[Collection[int]], None]] = []
        # By partition: the lowest offset that a read has needed. The upkeep covers everything after it.
        self.wanted = {number: each.next_offset for number, each in enumerate(topic.partitions)}
        self._shared = shared
        self._covered = Spans()
        self._key_id, self._secret, self._undone_at = 0, b"", 0
        self._scans: dict[int, asyncio.Event] = {}  # that are running, by their first position
        self._writing: set[Pending] = set()

    # Searching.

    def hash_of(self, key: bytes) -> int:
        """Raises KeyMissing."""
        self.discard_outdated()
        return hashing.hashes_of([key], self._secret)[0]

    async def find(
        self, key: bytes, ranges: Ranges, limit: int, queue: ConversionQueue, *, reverse: bool = False
    ) -> Candidates:
        """Return up to `limit` candidates of each partition. Raises as `cover` does."""
        while True:
            await self.cover(ranges, queue)
            lookup = partial(self._find_if_covered, key, ranges, limit, reverse)
            if (found := await self._shared.reader.look_up(lookup)) is not None:
                return found

    def find_covered(self, key: bytes, ranges: Ranges) -> Candidates | None:
        """Return each partition's first candidate among the covered offsets; None if that needs the disk."""
        return self._shared.reader.look_up_now(partial(self._find, key, ranges, 1, False))

    def _find_if_covered(self, key: bytes, ranges: Ranges, limit: int, reverse: bool) -> Candidates | None:
        found = self._find(key, ranges, limit, reverse)  # first, because it may discard parts
        return None if any(map(self._gap, ranges, ranges.values())) else found

    def _find(self, key: bytes, ranges: Ranges, limit: int, reverse: bool) -> Candidates:
        hashed, found = self.hash_of(key), Candidates()
        wanted = {number: positions_of(number, offsets) for number, offsets in ranges.items()}
        for part in self.parts[:: -1 if reverse else 1]:
            if not any(map(part.spans.overlaps, wanted.values())):
                continue
            try:
                for each in (hashed, UNREADABLE) if part.has_unreadable else (hashed,):
                    for number, positions in find_in(part, each, wanted, limit, reverse=reverse):
                        if positions:
                            best = sorted({*found.get(number, ()), *positions}, reverse=reverse)[:limit]
                            found[number], span = best, wanted[number]
                            if len(best) == limit:  # the other parts need not return worse ones
                                wanted[number] = (
                                    range(best[-1], span.stop) if reverse else range(span.start, best[-1])
                                )
            except Corrupt as corruption:
                self.discard_corrupt(corruption)
        return {number: [each & OFFSET_MASK for each in positions] for number, positions in found.items()}

    # Extending.

    async def cover(self, ranges: Ranges, queue: ConversionQueue, deadline: Deadline | None = None) -> bool:
        """Scan the retained offsets that the index lacks. Return False if the deadline has passed first.

        Raises as reading the batches does.
        """
        self.discard_outdated()
        gaps = [number for number, offsets in ranges.items() if self._gap(number, offsets)]
        for number in gaps:
            self.wanted[number] = min(self.wanted.get(number, 0), ranges[number].start)
        for number in gaps:
            while gap := self._gap(number, ranges[number]):
                if deadline is not None and deadline.is_over:
                    return False
                if (running := self._scans.get(gap.start)) is not None:
                    await running.wait()
                    continue
                self._scans[gap.start] = asyncio.Event()
                try:
                    await self.scan(gap, queue)
                finally:
                    self._scans.pop(gap.start).set()
        return True

    def _gap(self, number: int, offsets: range) -> range:
        first, start = number << OFFSET_BITS, self.topic.partitions[number].start_offset
        return self._covered.first_gap(range(first + max(offsets.start, start), first + offsets.stop))

    async def scan(self, span: range, queue: ConversionQueue) -> int:
        """Add the entries for the beginning of a range of positions, and return where to continue."""
        self.discard_outdated()
        self._check_memory()
        shared, version = self._shared, (self._key_id, self._undone_at)
        place = TopicPartition(self.topic, span.start >> OFFSET_BITS)
        offsets = range(span.start & OFFSET_MASK, span.stop & OFFSET_MASK)
        try:
            scanned = await shared.scanner.scan(place, offsets, self._secret, queue)
        except (Refusal, StorageError):
            if (trimmed := place.partition.start_offset - offsets.start) <= 0:
                raise
            return span.start + trimmed
        start = span.start
        while start < scanned.span.stop:
            self.discard_outdated()
            if version != (self._key_id, self._undone_at):
                break
            start, pending = self._add(scanned, start)
            if len(pending) >= PENDING_MAX or pending.size >= SPAN_MAX:
                await self.write(pending, queue)
        return start

    def _add(self, scanned: Scanned, start: int) -> tuple[int, Pending]:
        """Add as many entries from a position on as fit. Return the position after them, and their part."""
        if (pending := self.pending) is None:
            pending = self.pending = Pending(scanned.origin)
            self.parts.append(pending)
        positions = scanned.positions
        first = bisect_left(positions, start)
        end = first + PENDING_MAX - len(pending)
        stop = max(start + 1, positions[end]) if end < len(positions) else scanned.span.stop
        end = bisect_left(positions, stop)
        hashes = scanned.hashes[first:end]
        pending.add(range(start, stop), hashes, positions[first:end], scanned.origin)
        self._covered.add(range(start, stop))
        self._announce(hashes)
        return stop, pending

    def _announce(self, hashes: array[int]) -> None:
        for listener in self.on_scanned[:]:
            listener(hashes)

    async def write(self, pending: Pending, queue: ConversionQueue) -> None:
        """Replace a part with a file. If the disk is full, it stays in memory for a later attempt."""
        if pending is self.pending:
            self.pending = None
        if pending in self._writing or pending not in self.parts:
            return
        self._writing.add(pending)
        self._shared.unwritten.add(pending)
        try:
            entries = map(Pending.sorted_entries, [pending])  # in the thread
            description = self.describe(pending.spans, pending.origin)
            file = await self._shared.store.write(
                self.topic.topic_id, entries, len(pending), description, queue
            )
        except (NoSpace, Corrupt) as error:
            logger.debug("key index stays in memory: %s", error)
        else:
            self.replace([pending], file)
        finally:
            self._writing.remove(pending)

    def _check_memory(self) -> None:
        shared = self._shared
        if len(shared.unwritten) * PENDING_MAX * _PENDING_BYTES > shared.unwritten_bytes_max:
            problem = f"{self.topic.name}: this node has no disk space for the topic's key index"
            raise Refusal(Reason.NOT_CAUGHT_UP, f"{problem}; free some, or read from another node")

    # Changing the parts.

    def describe(self, spans: Spans, origin: Origin) -> Description:
        """Return what a file must state that is written now."""
        index = self._shared.machine.applied_index
        return spans, origin._replace(last_index=index), self._owner(self._shared.log.term_at(index) or 0)

    def _owner(self, term: int) -> Owner:
        return Owner(self._shared.machine.birth_id.ljust(16, b"\0"), self._key_id, term)

    def adopt(self, file: KeyFile, term: int | None) -> None:
        """Use a file of an earlier process, unless it is outdated.

        Its last entry must be applied. `term` is that entry's in this log, or None if it was deleted.
        """
        self.discard_outdated()
        if file.owner != self._owner(term or file.owner.term) or file.origin.first_index < self._undone_at:
            self._shared.store.discard(file)
            return
        self.parts.append(file)
        for span in file.spans:
            self._covered.add(span)
            number = span.start >> OFFSET_BITS
            self.wanted[number] = min(self.wanted.get(number, 0), span.start & OFFSET_MASK)

    def replace(self, old: Sequence[KeyFile | Pending], new: KeyFile) -> None:
        """Put a file in the place of the parts that it was made of, unless one was discarded meanwhile."""
        if all(each in self.parts for each in old):
            self.parts.insert(self.parts.index(old[0]), new)
            self._remove(old)
        else:
            self._shared.store.discard(new)

    def discard(self, parts: Iterable[KeyFile | Pending]) -> None:
        """Forget parts. Their offsets are scanned again when they are needed."""
        if present := [each for each in parts if each in self.parts]:
            self._remove(present)
            self._covered = Spans(span for part in self.parts for span in part.spans)

    def _remove(self, parts: Iterable[KeyFile | Pending]) -> None:
        for part in parts:
            self.parts.remove(part)
            if isinstance(part, KeyFile):
                self._shared.store.discard(part)
                continue
            self._shared.unwritten.discard(part)
            if part is self.pending:
                self.pending = None

    def discard_corrupt(self, corruption: Corrupt) -> None:
        logger.warning("rebuilding a key index: %s", corruption)
        self.discard(
            [each for each in self.parts if isinstance(each, KeyFile) and each.name == corruption.file]
        )

    def discard_outdated(self) -> None:
        """Forget the parts that lack restored records, or have another secret. Raises KeyMissing."""
        shared, topic = self._shared, self.topic
        if (key_id := shared.encryption.key_id) != self._key_id:
            self.discard(self.parts)
            self._secret, self._key_id = shared.encryption.keyring.hash_secret(key_id), key_id
            self._announce(array("I", [UNREADABLE]))
        undone_at = shared.machine.archives.undone_at(topic)
        if undone_at != self._undone_at:
            self._undone_at = undone_at
            self.discard([each for each in self.parts if each.origin.first_index < undone_at])
