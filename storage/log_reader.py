"""LogReader: reads a log's entries by raft index, from any thread, while the log grows.

Reads take no lock: the writer replaces the objects that readers use, such as the list of segments, instead of
mutating them. A file stays open as long as a reader holds it.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from itertools import pairwise

from quorumlog.storage.archive.archive import Archive
from quorumlog.storage.disk.files import File, opening_to_read, read_exactly
from quorumlog.storage.errors import Corrupt, OutOfLog
from quorumlog.storage.format.frame import Frame
from quorumlog.storage.format.manifest import LogIdentity, Manifest
from quorumlog.storage.format.segment_header import SegmentHeader
from quorumlog.storage.format.snapshot import SnapshotFile
from quorumlog.storage.lifecycle.active_segment import ActiveSegment
from quorumlog.storage.lifecycle.derived_files import DerivedFiles
from quorumlog.storage.lifecycle.log_options import LogOptions
from quorumlog.storage.lifecycle.opening import LogParts
from quorumlog.storage.lifecycle.quarantine import Quarantine, SealedFile
from quorumlog.storage.lifecycle.recovery import Recovery
from quorumlog.storage.lifecycle.sealed_segments import SealedSegments, SegmentSizes
from quorumlog.storage.lifecycle.segment_directory import SegmentDirectory
from quorumlog.storage.mapped_index import MappedIndex
from quorumlog.storage.offset_index_set import OffsetIndexSet
from quorumlog.storage.repair.check import (
    FileCheck,
    LogCheck,
    Neighbours,
    Source,
    check_index,
    check_offset_index,
    check_snapshot,
)
from quorumlog.storage.segment import Segment, SegmentInfo, file_name, number_of


class LogReader:
    """Read access to a log. LogWriter and Log add the write operations.

    Entries run from `first_index` to `last_index` without gaps. Reads return only verified bytes, and record
    every corrupt location that they find in `corruptions`.
    """

    def __init__(
        self, directory: SegmentDirectory, identity: LogIdentity, options: LogOptions, opened: LogParts
    ) -> None:
        self._directory = directory
        self._identity = identity
        self._options = options
        self.recovery: Recovery = opened.recovery
        self.corruptions: list[Corrupt] = list(opened.recovery.quarantined)  # all corruption found so far
        self._manifest: Manifest = opened.manifest
        self._active: ActiveSegment = opened.active
        self._bases: tuple[int, ...] = opened.bases  # ascending, the active one last; replaced, never changed
        self._sizes = SegmentSizes(opened.sizes)  # of sealed log files
        self._derived = DerivedFiles(directory, opened.offset_indexes, opened.snapshots)
        self._quarantine = Quarantine(self.corruptions, self._is_sealed)
        self._sealed = SealedSegments(directory, identity, options, self._quarantine)
        self._truncations = 0  # incremented at the start and end of each truncation
        archived = SegmentDirectory(directory.files, directory.path.parent / "archive")
        self.archive = Archive(archived, self._quarantine)
        self.archive.scan()
        self.offset_indexes = OffsetIndexSet(self)

    # Content

    @property
    def first_index(self) -> int:
        """Raft index of the first kept entry; 1 when the log is new."""
        return self._bases[0]

    @property
    def last_index(self) -> int:
        """Raft index of the last entry; first_index - 1 when there is none."""
        return self._active.last_index

    @property
    def last_term(self) -> int:
        """Term of the last entry."""
        return self._active.last_term

    @property
    def last_chain(self) -> int:
        """The hash over all entries up to the last. The next entry's hash is computed from it."""
        return self._active.last_chain

    @property
    def size_bytes(self) -> int:
        """The used size of all log files, in bytes."""
        return self._sizes.total + self._active.store.end

    @property
    def sealed_bytes(self) -> int:
        """Bytes of all sealed log files."""
        return self._sizes.total

    def size_of(self, base: int) -> int:
        """Return the size of a sealed segment's log file, in bytes."""
        return self._sizes[base]

    def overhead_of(self, base: int) -> int:
        """Read the total size of a sealed segment's index, offset index and snapshot from the disk."""
        size, directory = 0, self._directory
        for suffix in ("index", "view", "state"):
            with suppress(OSError):  # a missing or unreadable file must not stop retention
                size += directory.files.open(directory.file(base, suffix), writable=False).size()
        return size

    @property
    def segments(self) -> list[SegmentInfo]:
        """All segments, oldest first. This builds a long list, so frequent callers should use `bases`."""
        active = self._active
        sealed = [
            SegmentInfo(base, following - 1, self._sizes[base], is_active=False)
            for base, following in pairwise(self._bases)
        ]
        return [*sealed, SegmentInfo(active.base, active.last_index, active.store.end, is_active=True)]

    @property
    def bases(self) -> tuple[int, ...]:
        """The raft index of each segment's first entry, ascending. The last is the active segment's."""
        return self._bases

    def has_offset_index(self, base: int) -> bool:
        """Return whether the segment's offset index is on disk."""
        return self._derived.has_offset_index(base)

    def header_of(self, base: int) -> SegmentHeader:
        """Return the header of segment `base`, even if it is quarantined. Raises Corrupt or OutOfLog."""
        active, bases = self._active, self._bases
        return self._header_of(bases, self._number_of(bases, base), active)

    def holds_segment(self, header: SegmentHeader) -> bool:
        """Return whether this log has a segment whose header equals `header`. Raises Corrupt."""
        return number_of(self._bases, header.base) is not None and self.header_of(header.base) == header

    def _number_of(self, bases: tuple[int, ...], base: int) -> int:
        """Return the position of a segment in the list of segments. Raises OutOfLog."""
        number = number_of(bases, base)
        if number is None:
            raise OutOfLog(base, self.first_index, self.last_index)
        return number

    def open_snapshot(self, base: int) -> SnapshotFile:
        """Open the snapshot as of entry `base - 1` for reading in chunks. Raises Corrupt."""
        self._quarantine.check(base, "state")
        return self._derived.open_snapshot(base)

    @property
    def newest_snapshot(self) -> int:
        """The first index of the newest segment that has a snapshot, or 0 if there is none."""
        return self._derived.newest_snapshot

    def has_snapshot(self, base: int) -> bool:
        """Return whether the snapshot as of `base - 1` is on disk."""
        return self._derived.has_snapshot(base)

    @property
    def quarantined(self) -> Mapping[SealedFile, Corrupt]:
        """The quarantined files, each with the first corruption that was found in it."""
        return self._quarantine.quarantined

    def is_sealed(self, index: int) -> bool:
        """Return whether an entry precedes the active segment."""
        return index < self._active.base

    def term_at(self, index: int) -> int | None:
        """Return the term of an entry in the log or directly before it, else None. Uses only the index.

        This works for quarantined segments, because an index has its own checksums. Raises Corrupt if a
        sealed segment's index is lost and its log file is corrupt too.
        """
        if index == self._manifest.first_base - 1:
            return self._manifest.previous_term
        active = self._active
        if index == active.base - 1:
            return active.header.previous_term
        try:
            segment = self._locate(index, quarantined=True)
        except OutOfLog:
            return None
        return segment.term_at(index)

    # Reading

    def read(self, index: int) -> Frame:
        """Return one entry, verified. Raises Corrupt or OutOfLog."""
        truncations = self._truncations
        segment = self._locate(index)
        try:
            return segment.read(index)
        except Corrupt as corruption:
            self._note(corruption, truncations, index)
            raise

    def read_raw(self, first: int, max_bytes: int) -> tuple[bytes, int]:
        """Return the verified, still encoded bytes of the entries from index `first` on, and their count.

        They come from one segment and fit `max_bytes`, but there is at least one. Raises Corrupt or OutOfLog.
        """
        truncations = self._truncations
        segment = self._locate(first)
        try:
            return segment.read_raw(first, max_bytes)
        except Corrupt as corruption:
            self._note(corruption, truncations, first)
            raise

    def indexes_of_kind(self, first: int, kind: int) -> list[int]:
        """Return the indexes of the entries of that kind from `first` to the end, by their headers alone.

        Raises Corrupt or OutOfLog.
        """
        found: list[int] = []
        while first <= self.last_index:
            segment = self._locate(first, quarantined=True)  # each header has its own checksum
            number = bisect_right(self._bases, first)
            last = self._bases[number] - 1 if number < len(self._bases) else self.last_index
            try:
                found.extend(segment.indexes_of_kind(first, kind, last))
            except Corrupt as corruption:
                self.report(corruption)
                raise
            first = last + 1
        return found

    def read_body(self, base: int, position: int, size: int) -> bytes:
        """Read a batch's body from a segment; the caller checks its crc. Raises Corrupt or OutOfLog."""
        try:
            if base >= self._active.base:
                return self._segment(base).read_body(position, size)
            self._number_of(self._bases, base)
            self._quarantine.check(base, "log")
            file = self._sealed.log_if_open(base) or self._sealed.open_log(
                base, partial(self._open_log, base)
            )
            return read_exactly(file, file_name(base, "log"), position, size)
        except Corrupt as corruption:
            self.report(corruption)
            raise

    def _open_log(self, base: int) -> File:
        self._number_of(self._bases, base)  # again, so that a segment that was just dropped is not kept open
        with self._reading_log(base):
            return self._directory.files.open(self._directory.file(base, "log"), writable=False)

    def read_cached(self, base: int, position: int, size: int) -> bytes | None:
        """Like `read_body`, but return None if the read would need the disk. Raises Corrupt."""
        active = self._active
        if base == active.base:
            return active.store.file.pread_cached(size, position)
        file = self._sealed.log_if_open(base) if base >= self._bases[0] else None
        if file is None:
            return None
        self._quarantine.check(base, "log")
        return file.pread_cached(size, position)

    def open_offset_index(self, base: int) -> MappedIndex:
        """Map a sealed segment's offset index. Raises Corrupt, or OutOfLog if it was dropped."""
        self._quarantine.check(base, "view")
        try:
            return self._derived.open_offset_index(base, self.report)
        except Corrupt as corruption:
            if base < self.first_index:
                raise OutOfLog(base, self.first_index, self.last_index) from corruption
            self.report(corruption)
            raise

    @property
    def on_quarantined(self) -> list[Callable[[], None]]:
        """The callbacks for a newly quarantined file. They run on the thread that found the corruption."""
        return self._quarantine.on_quarantined

    def report(self, corruption: Corrupt) -> None:
        """Remember corruption that a reader found, and quarantine the file if it is sealed."""
        self._quarantine.report(corruption)

    def _is_sealed(self, file: SealedFile) -> bool:
        """Return whether the file is immutable. Snapshots and archive files always are."""
        if file.suffix == "data":
            return self.archive.has_file(file)
        if self.recovery.quarantined:
            return False  # with segments missing, it is unknown which files belong together
        bases = self._bases
        is_here = number_of(bases, file.base) is not None
        return is_here and (file.suffix == "state" or file.base != bases[-1])

    # Checking

    def has_file(self, file: SealedFile) -> bool:
        """Return whether `file` belongs to a sealed segment of this log, and should be on disk."""
        if not self._is_sealed(file):
            return False
        match file.suffix:
            case "view":
                return self._derived.has_offset_index(file.base)
            case "state":
                return self._derived.has_snapshot(file.base)
            case "index":
                # A missing index is not an error: it is rebuilt on demand.
                return self._directory.files.exists(self._directory.file(file.base, "index"))
            case _:
                return True

    @property
    def truncations(self) -> int:
        """A counter that increases at the start and end of each truncation, so it is odd during one."""
        return self._truncations

    def neighbours_of(self, base: int, *, whole: bool = True) -> Neighbours:
        """Return the index range, terms and hashes that a segment must have to fit the adjacent ones.

        Raises OutOfLog if no sealed segment starts at `base`. An unreadable header in the next segment raises
        Corrupt if `whole` is true; otherwise the values from that header are returned as None.
        """
        active, bases = self._active, self._bases
        number = self._number_of(bases, base)
        if number == len(bases) - 1 or bases[-1] != active.base:
            raise OutOfLog(base, self.first_index, self.last_index)
        end, ordinal = None, None
        try:
            after = self._header_of(bases, number + 1, active)
            end, ordinal = (after.previous_term, after.previous_chain), after.ordinal - 1
        except Corrupt:
            if whole:
                raise
        manifest = self._manifest
        is_first = base == manifest.first_base
        previous = (manifest.previous_term, manifest.previous_chain) if is_first else None
        before = None if is_first else bases[number - 1]
        return Neighbours(base, bases[number + 1], end, ordinal, previous, before)

    def begin_check(
        self,
        file: SealedFile,
        copy: File | None = None,
        log: LogCheck | None = None,
        *,
        with_index: bool = False,
        whole: bool = True,
    ) -> FileCheck:
        """Start verifying a sealed file, or a `copy` that will replace it. Raises Corrupt, OutOfLog.

        To verify an `.index` file, pass the finished check of its segment as `log`. A segment's end is
        checked against the next segment's header; with `whole=False`, that is skipped if the header is
        unreadable.
        """
        if file.suffix == "data":
            return self.archive.begin_check(file, copy)
        if not self._is_sealed(file):
            raise OutOfLog(file.base, self.first_index, self.last_index)
        try:
            with opening_to_read(file.name):
                path = self._directory.file(file.base, file.suffix)
                opened = copy or self._directory.files.open(path, writable=False)
        except FileNotFoundError as error:
            raise Corrupt(file.name, 0, None, "the file is missing") from error
        source = Source(opened, file.name)
        match file.suffix:
            case "log":
                neighbours = self.neighbours_of(file.base, whole=whole)
                check = LogCheck(source, self._identity, neighbours, with_index=with_index)
                return FileCheck(source, check.steps(), check)
            case "index":
                assert log is not None, "a segment's log file must be verified before its index"
                return FileCheck(source, check_index(source, log))
            case "view":
                return FileCheck(source, check_offset_index(source, file.base, self._base_after(file.base)))
            case _:
                return FileCheck(source, check_snapshot(source, file.base))

    def _base_after(self, base: int) -> int:
        bases = self._bases
        number = self._number_of(bases, base)
        if number == len(bases) - 1:
            raise OutOfLog(base, self.first_index, self.last_index)
        return bases[number + 1]

    def _header_of(self, bases: tuple[int, ...], number: int, active: ActiveSegment) -> SegmentHeader:
        try:
            with opening_to_read(file_name(bases[number], "log")):
                return self._sealed.header_of(bases, number, active)
        except FileNotFoundError as error:
            raise Corrupt(file_name(bases[number], "log"), 0, None, "the file is missing") from error
        except OSError as error:
            raise Corrupt(file_name(bases[number], "log"), 0, None, f"cannot be read: {error}") from error

    def _note(self, corruption: Corrupt, truncations: int, index: int) -> None:
        """Record a failed read as corruption, or raise OutOfLog if the log was truncated during the read."""
        if truncations % 2 or truncations != self._truncations:
            raise OutOfLog(index, self.first_index, self.last_index) from corruption
        self.report(corruption)

    def _locate(self, index: int, *, quarantined: bool = False) -> Segment:
        """Return the segment that holds an entry. Raises OutOfLog or Corrupt.

        A quarantined segment is returned only if `quarantined` is set.
        """
        truncations = self._truncations
        active = self._active
        if active.base <= index <= active.last_index:
            return active
        bases = self._bases
        number = bisect_right(bases, index) - 1
        if number == len(bases) - 1 and self.recovery.quarantined:
            # The entry may have existed: nothing after a corrupt header can be read.
            raise self.recovery.quarantined[-1]
        if number < 0 or number == len(bases) - 1:
            raise OutOfLog(index, self.first_index, self.last_index)
        if not quarantined:
            self._quarantine.check(bases[number], "log")
        segment = self._get_sealed(bases, number, active)
        if index > segment.last_index:
            corruption = Corrupt(
                segment.name, segment.end_of(segment.last_index), index, "the entry is missing"
            )
            self._note(corruption, truncations, index)
            raise corruption
        return segment

    def _segment(self, base: int) -> Segment:
        active = self._active
        if base == active.base:
            return active
        bases = self._bases
        number = self._number_of(bases, base)
        self._quarantine.check(base, "log")
        return self._get_sealed(bases, number, active)

    def _get_sealed(self, bases: tuple[int, ...], number: int, active: ActiveSegment) -> Segment:
        with self._reading_log(bases[number]):
            return self._sealed.get(
                bases, number, active, lambda: self._bases is bases and self._truncations % 2 == 0
            )

    @contextmanager
    def _reading_log(self, base: int) -> Iterator[None]:
        """Convert an OSError from opening a sealed segment to Corrupt, or to OutOfLog if it was deleted."""
        try:
            with opening_to_read(file_name(base, "log")):
                yield
        except FileNotFoundError as error:
            if number_of(self._bases, base) is None:
                raise OutOfLog(base, self.first_index, self.last_index) from error
            corruption = Corrupt(file_name(base, "log"), 0, base, "the file is missing")
            self.report(corruption)
            raise corruption from error
        except OSError as error:
            corruption = Corrupt(file_name(base, "log"), 0, None, f"cannot be read: {error}")
            self.report(corruption)
            raise corruption from error
