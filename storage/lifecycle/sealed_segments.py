"""Sealed segments: opened when they are needed, a bounded number kept open, shared by all readers."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Mapping
from threading import Lock

from quorumlog.proto.invariants import checked
from quorumlog.storage.disk.files import File, write_all
from quorumlog.storage.errors import Corrupt
from quorumlog.storage.format import SEGMENT_HEADER_BYTES
from quorumlog.storage.format.manifest import LogIdentity
from quorumlog.storage.format.segment_header import SegmentHeader
from quorumlog.storage.format.watermark import Watermark
from quorumlog.storage.index import Index
from quorumlog.storage.lifecycle.active_segment import ActiveSegment
from quorumlog.storage.lifecycle.log_options import LogOptions
from quorumlog.storage.lifecycle.quarantine import Quarantine
from quorumlog.storage.lifecycle.scan import scan
from quorumlog.storage.lifecycle.segment_directory import SegmentDirectory
from quorumlog.storage.segment import Segment, file_name
from quorumlog.storage.store import Store


class SealedSegments:
    """A thread-safe cache of open sealed segments.

    - An evicted or deleted segment remains readable for threads that hold it: files close with the last
      reference.
    - A segment is opened outside the lock, because its index may have to be rebuilt from 64 MiB of log. Only
      readers of the same segment wait.
    """

    def __init__(
        self, directory: SegmentDirectory, identity: LogIdentity, options: LogOptions, quarantine: Quarantine
    ) -> None:
        self._directory = directory
        self._identity = identity
        self._limit = options.open_segments
        self._index_bytes_max = options.index_bytes
        self._quarantine = quarantine
        self._open: OrderedDict[int, Segment] = OrderedDict()
        self._logs: OrderedDict[int, File] = OrderedDict()  # of other segments, for reading batches
        self._opening: dict[int, Lock] = {}  # by base: held while a thread opens it
        self._changes = 0  # counts `put` and `drop`: a segment that was opened before one of them is not kept
        self._lock = Lock()

    def get(
        self,
        bases: tuple[int, ...],
        number: int,
        active: ActiveSegment,
        is_whole: Callable[[], bool] = lambda: True,
    ) -> Segment:
        """Return the sealed segment that starts at entry `bases[number]`, opening it if necessary.

        Raises Corrupt if the file lacks entries, unless `is_whole()` is false, which means that the log is
        being truncated. Raises FileNotFoundError if the file is missing, as when retention has just deleted
        it.
        """
        base = bases[number]
        with self._lock:
            segment = self._find(base)
            if segment is not None:
                return segment
            opening = self._opening.setdefault(base, Lock())
        with opening:
            with self._lock:
                segment, changes = self._find(base), self._changes
            if segment is not None:
                return segment
            try:
                segment = self._load(bases, number, active, is_whole)
            finally:
                with self._lock:
                    self._opening.pop(base, None)
            with self._lock:
                if changes == self._changes:
                    self._insert(segment)
        return segment

    def log_if_open(self, base: int) -> File | None:
        """Return a segment's log file if it is already open, else None.

        It takes no lock, because an embedded log calls it in threads that a signal can interrupt.
        """
        segment = self._open.get(base)
        return self._logs.get(base) if segment is None else segment.store.file

    def open_log(self, base: int, open_file: Callable[[], File]) -> File:
        """Open a segment's log file with `open_file`, and keep it. Its large index stays unread."""
        changes = self._changes
        file = open_file()
        with self._lock:
            if changes == self._changes:
                self._logs[base] = file
            while len(self._logs) > self._directory.files.cache_limit(self._limit):
                self._logs.popitem(last=False)
        return file

    def put(self, segment: Segment) -> None:
        """Cache the segment that was active until now."""
        with self._lock:
            self._changes += 1
            self._insert(segment)

    def drop(self, base: int) -> None:
        """Evict a segment whose files are being deleted or replaced."""
        with self._lock:
            self._changes += 1
            self._open.pop(base, None)
            self._logs.pop(base, None)

    def header_of(self, bases: tuple[int, ...], number: int, active: ActiveSegment) -> SegmentHeader:
        """Return the header of the segment `bases[number]`. Raises Corrupt or FileNotFoundError."""
        base = bases[number]
        if base == active.base:
            return active.header
        known = self._open.get(base)
        return known.header if known else self._open_log(base)[1]

    def reopen(
        self, bases: tuple[int, ...], number: int, active: ActiveSegment, last_term: int, last_chain: int
    ) -> ActiveSegment:
        """Make the sealed segment `bases[number]` writable again, for a truncation. Raises Corrupt."""
        segment = self.get(bases, number, active)
        self.drop(segment.base)
        if isinstance(segment, ActiveSegment):
            return segment
        file = self._directory.files.open(self._directory.file(segment.base, "log"))
        return ActiveSegment(
            self._directory.path,
            segment.header,
            Store(file, segment.end_of(segment.last_index), file.size()),
            segment.index,
            Watermark.load(file, segment.base),
            last_term,
            last_chain,
        )

    def _find(self, base: int) -> Segment | None:
        segment = self._open.get(base)
        if segment is not None:
            self._open.move_to_end(base)
        return segment

    def _insert(self, segment: Segment) -> None:
        self._open[segment.base] = segment
        self._open.move_to_end(segment.base)
        limit = self._directory.files.cache_limit(self._limit)
        while len(self._open) > limit or (len(self._open) > 1 and self._index_bytes > self._index_bytes_max):
            self._open.popitem(last=False)

    @property
    def _index_bytes(self) -> int:
        return sum(segment.index.size_bytes for segment in self._open.values())

    def _load(
        self, bases: tuple[int, ...], number: int, active: ActiveSegment, is_whole: Callable[[], bool]
    ) -> Segment:
        base = bases[number]
        file, header = self._open_log(base)
        if number and header.previous_base != bases[number - 1]:
            self._quarantine.report(
                Corrupt(file_name(header.previous_base, "log"), 0, header.previous_base, "missing")
            )
        count = bases[number + 1] - base
        index = self._load_index(base)
        if (
            index is None
            or index.count != count
            or index.chain != self._chain_before(bases, number + 1, active)
        ):
            index = self._remake_index(file, header, count, is_whole)
        store = Store(file, file.size(), file.size())
        return Segment(self._directory.path, header, store, index)

    def _open_log(self, base: int) -> tuple[File, SegmentHeader]:
        path = self._directory.file(base, "log")
        file = self._directory.files.open(path, writable=False)
        page = file.pread(SEGMENT_HEADER_BYTES, 0)
        try:
            return file, SegmentHeader.decode(page, self._identity, base, path.name)
        except Corrupt as corruption:
            self._quarantine.report(corruption)
            raise

    def _chain_before(self, bases: tuple[int, ...], number: int, active: ActiveSegment) -> int | None:
        """Return the hash of the entry before segment `bases[number]`, or None if it cannot be read."""
        try:
            return self.header_of(bases, number, active).previous_chain
        except (Corrupt, FileNotFoundError):
            # The previous segment is readable without it.
            return None

    def _load_index(self, base: int) -> Index | None:
        path = self._directory.file(base, "index")
        try:
            return Index.load(self._directory.files.open(path), base)
        except FileNotFoundError:
            return None

    def _remake_index(
        self, file: File, header: SegmentHeader, count: int, is_whole: Callable[[], bool]
    ) -> Index:
        """Rebuild the index from the log file. The whole file was synced, so a bad frame is corruption."""
        name = file_name(header.base, "log")
        size = file.size()
        found = scan(file, name, header, size, synced_end=size + 1, max_count=count)
        for corruption in found.corruptions:
            if is_whole():
                self._quarantine.report(corruption)
        data = Index.encode(header.base, found.slots, found.last_chain)
        if not found.corruptions:
            try:
                return Index(self._write_index(header.base, data), header.base, data, found.last_chain)
            except OSError:
                # The disk is full: use the index from memory, and rebuild it at the next open.
                pass
        return Index(None, header.base, data, found.last_chain)

    def _write_index(self, base: int, data: bytes) -> File:
        """Write a segment's entry index, and return the open file. Raises OSError.

        It is written under a temporary name first, because the scrub may be reading the old file.
        """
        path = self._directory.file(base, "index")
        temporary = path.with_name(path.name + ".tmp")
        file = self._directory.files.open(temporary, create=True)
        try:
            write_all(file, data, 0)
        except OSError:
            self._directory.files.unlink(temporary)
            raise
        self._directory.files.rename(temporary, path)
        return file


@checked
class SegmentSizes:
    """The size of each segment's log file. One thread writes; any thread may read.

    - `total` is the sum of all sizes, and is read in constant time.
    """

    def __init__(self, sizes: Mapping[int, int]) -> None:
        self._sizes = dict(sizes)
        self.total = sum(self._sizes.values())

    def _check(self) -> None:
        assert self.total == sum(self._sizes.values()), "the cached total must equal the sum of segment sizes"

    def __getitem__(self, base: int) -> int:
        return self._sizes[base]

    def put(self, base: int, size: int) -> None:
        """Note the size of a segment's log file, in bytes."""
        self.total += size - self._sizes.get(base, 0)
        self._sizes[base] = size

    def remove(self, base: int) -> None:
        """Forget a segment, if it is known."""
        self.total -= self._sizes.pop(base, 0)
