"""Recovery: opens the last segment, the only one that a crash can leave torn.

The segment's header records how far the file was fsynced. An invalid entry after that position is a torn
write, so the log ends there. An invalid entry before that position, or one that a snapshot covers, is
corruption: nothing is truncated, and the log rejects appends.

Recovery first fsyncs the file and evicts it from the page cache, so that it reads what is really on disk.
After a killed process or a failed fsync, the cache can hold data that the disk lacks.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from quorumlog.storage.disk.files import File
from quorumlog.storage.errors import Corrupt, NoSpace, SyncFailed
from quorumlog.storage.format import FRAME_HEADER_BYTES, SEGMENT_HEADER_BYTES, SYNCED_SLOT_POSITIONS
from quorumlog.storage.format.frame import BadFrame, parse_header
from quorumlog.storage.format.manifest import LogIdentity
from quorumlog.storage.format.segment_header import SegmentHeader
from quorumlog.storage.format.watermark import ReadSlots, Watermark, decode_stamp
from quorumlog.storage.index import Index
from quorumlog.storage.lifecycle.active_segment import ActiveSegment
from quorumlog.storage.lifecycle.log_options import LogOptions
from quorumlog.storage.lifecycle.scan import ScanResult, count_nonzero_tail, scan
from quorumlog.storage.lifecycle.segment_directory import SegmentDirectory
from quorumlog.storage.segment import file_name
from quorumlog.storage.store import Store


@dataclass(slots=True)
class Recovery:
    """What crash recovery found and repaired when the log was opened."""

    is_clean: bool = False  # the log was closed cleanly, so nothing was scanned
    entries: int = 0  # in the last segment
    cut_bytes: int = 0  # torn, never acknowledged
    quarantined: list[Corrupt] = field(default_factory=list)  # if not empty, the node must not start
    notes: list[str] = field(default_factory=list)  # repairs that were made
    copied: str = ""  # why the last segment appears to be a copy; empty if it does not


class LastSegment:
    """Opens the last segment of a directory and prepares it for appends."""

    def __init__(
        self,
        directory: SegmentDirectory,
        identity: LogIdentity,
        base: int,
        covered_index: int,
        recovery: Recovery,
    ) -> None:
        """Open the last segment's file and verify its header. Raises Corrupt or CannotOpen.

        `covered_index` is the last entry that a snapshot covers; the log must not end before it.
        """
        self._directory = directory
        self._base = base
        self._covered = covered_index
        self._recovery = recovery
        self._name = file_name(base, "log")
        self._file: File = directory.files.open(directory.file(base, "log"))
        self._size = self._file.size()
        page = self._file.pread(SEGMENT_HEADER_BYTES, 0)
        self._header = SegmentHeader.decode(page, identity, base, self._name)
        self._slots = ReadSlots(page, base)
        if self._slots.bad_count == len(SYNCED_SLOT_POSITIONS):
            raise Corrupt(
                self._name,
                SYNCED_SLOT_POSITIONS[0],
                None,
                "both copies of the last fsynced position are corrupt",
            )
        if self._slots.bad_count:
            recovery.notes.append(
                f"{self._name}: the header stores the last fsynced position twice, and one copy is corrupt"
            )
        said, found = decode_stamp(page, base), self._file.stamp()
        if said.differs(found):
            recovery.copied = f"the file {self._name} was copied: its identity changed from {said} to {found}"
        if self._slots.is_followed:
            reason = "the next segment is missing, although this segment's header records that one follows"
            raise Corrupt(self._name, SYNCED_SLOT_POSITIONS[0], None, reason)

    def open(self, options: LogOptions) -> ActiveSegment:
        """Return the segment, preallocated to the size in `options` if the disk has space.

        Raises SyncFailed, or NoSpace if even the index does not fit.
        """
        active = self._as_closed() or self._as_found(options.segment_entries)
        self._recovery.entries = active.index.count
        if not self._recovery.quarantined:
            preallocate(active, options)
        return active

    def _as_closed(self) -> ActiveSegment | None:
        """Open the segment from its saved index after a clean shutdown; return None if it needs a scan."""
        if not self._slots.is_clean or self._size != self._slots.position:
            return None
        path = self._directory.file(self._base, "index")
        if not self._directory.files.exists(path):
            return None
        index = Index.load(self._directory.files.open(path), self._base)
        if index is None or index.last < self._covered or not self._ends_as(index):
            return None
        self._recovery.is_clean = True
        last_term = index.slot(index.last)[2] if index.count else self._header.previous_term
        return self._segment(index, self._size, self._size, last_term, index.chain)

    def _ends_as(self, index: Index) -> bool:
        """Return whether the file's last frame is the index's last entry."""
        if not index.count:
            return self._size == SEGMENT_HEADER_BYTES and index.chain == self._header.previous_chain
        position, size, _ = index.slot(index.last)
        try:
            last = parse_header(self._file.pread(FRAME_HEADER_BYTES, position), 0)
        except BadFrame:
            return False
        return position + size == self._size and last.chain == index.chain

    def _as_found(self, capacity: int) -> ActiveSegment:
        self._leave_to_disk()
        synced_end = self._slots.position
        found = scan(self._file, self._name, self._header, self._size, synced_end)
        last = self._base + len(found.slots) - 1
        if last < self._covered and not found.corruptions:
            reason = f"the log ends at entry {last}, but a snapshot covers entry {self._covered}"
            found.corruptions.append(Corrupt(self._name, found.end, last + 1, reason))
        active = self._segment(self._index_of(found, capacity), found.end, self._size, *_last(found))
        if found.corruptions:
            self._recovery.quarantined.extend(found.corruptions)
            return active
        self._recovery.cut_bytes = count_nonzero_tail(self._file, found.end, self._size)
        if self._recovery.cut_bytes:
            active.store.cut(found.end)
        self._record_durable(active)
        return active

    def _leave_to_disk(self) -> None:
        try:
            self._file.fsync()  # with its size: a cut tail must not come back
        except OSError as error:
            raise SyncFailed(f"{self._name}: fsync: {error}") from error
        self._file.forget_cache()

    def _record_durable(self, active: ActiveSegment) -> None:
        """Record the recovered entries as fsynced, so later damage is not mistaken for a torn write."""
        active.watermark.raise_to(active.store.end)
        active.watermark.record()
        active.sync_data()

    def _index_of(self, found: ScanResult, capacity: int) -> Index:
        """Rebuild the index in place, reusing the old file's disk space."""
        path = self._directory.file(self._base, "index")
        is_there = self._directory.files.exists(path)
        file = self._directory.files.open(path, create=not is_there)
        index = Index.create(file, self._base, max(capacity, len(found.slots)))
        for slot in found.slots:
            index.add(*slot)
        return index

    def _segment(
        self, index: Index, end: int, allocated: int, last_term: int, last_chain: int
    ) -> ActiveSegment:
        return ActiveSegment(
            self._directory.path,
            self._header,
            Store(self._file, end, allocated),
            index,
            Watermark(self._file, self._base, self._slots.sequence, self._slots.position),
            last_term,
            last_chain,
        )


def _last(found: ScanResult) -> tuple[int, int]:
    return found.last_term, found.last_chain


def preallocate(active: ActiveSegment, options: LogOptions) -> None:
    """Preallocate the segment. A full disk is ignored here; the next append reports it."""
    try:
        active.store.allocate(options.segment_bytes)
        active.index.reserve(options.segment_entries - active.index.count)
    except NoSpace:
        return


def announce_last(directory: SegmentDirectory, base: int) -> None:
    """Record in the second-to-last segment that another follows, if a crash prevented that.

    An unreadable header page is left for the scrub to report. Raises SyncFailed or OSError.
    """
    file = directory.files.open(directory.file(base, "log"))
    slots = ReadSlots(file.pread(SEGMENT_HEADER_BYTES, 0), base)
    if slots.is_followed or slots.bad_count == len(SYNCED_SLOT_POSITIONS):
        return
    watermark = Watermark.load(file, base)
    watermark.followed()
    watermark.record()
    try:
        file.fdatasync()
    except OSError as error:
        raise SyncFailed(f"{file_name(base, 'log')}: fdatasync: {error}") from error
