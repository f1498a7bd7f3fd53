"""The entry index: the file position of each entry in a segment, in one fixed-size slot per entry.

Raft uses it. Readers of records use the memory-mapped index by offset, in mapped_index.py.

It is derived from the log file, and written when the segment is finished or the log is closed. On loading,
its checksums must be valid and its last entry's hash must match the next segment's header. Otherwise, as with
a stale index that reappears after a power loss, it is rebuilt by scanning the log file.

The index is copied into memory, not memory-mapped. Raft relies on its terms and truncates at its positions,
and a mapping would expose both to corruption of the file after it was verified.
"""

from __future__ import annotations

from collections.abc import Sequence

from quorumlog.proto.checksum import crc32c, masked
from quorumlog.storage.disk.files import NO_SPACE_ERRORS, File, write_all
from quorumlog.storage.errors import NoSpace
from quorumlog.storage.format import (
    INDEX_HEADER,
    INDEX_HEADER_BYTES,
    INDEX_MAGIC,
    INDEX_SLOT,
    SUM,
    VERSION,
)


class Index:
    """The position, size and term of each entry of one segment, in slots of a fixed size.

    Other threads may read the first `count` slots at any time. The entries are contiguous in the log file.
    """

    def __init__(self, file: File | None, base: int, data: bytes = b"", chain: int = 0) -> None:
        """Create the entry index of the segment that starts at entry `base`, from its file's `data`."""
        self._file = file  # None for a read-only index in memory
        self._slots = bytearray(
            memoryview(data)[INDEX_HEADER_BYTES:]
        )  # never shrinks: a reader may race a cut
        self.base = base
        self.count = self._capacity = len(self._slots) // INDEX_SLOT.size
        self.chain = chain  # after the last entry, as the header of a sealed one says

    @classmethod
    def create(cls, file: File, base: int, capacity: int) -> Index:
        """Create an empty index with space for at least `capacity` entries. Raises NoSpace."""
        index = cls(file, base)
        index._capacity = _allocate(file, capacity)
        return index

    @classmethod
    def load(cls, file: File, base: int) -> Index | None:
        """Load a sealed index, or return None if it is invalid."""
        try:
            data = file.pread(file.size(), 0)
        except OSError:
            return None
        if len(data) < INDEX_HEADER_BYTES:
            return None
        magic, version, _, _, stated_base, chain, count, crc, _ = INDEX_HEADER.unpack_from(data)
        (header_sum,) = SUM.unpack_from(data, INDEX_HEADER.size)
        end = INDEX_HEADER_BYTES + count * INDEX_SLOT.size
        believable = (
            magic == INDEX_MAGIC
            and version == VERSION
            and header_sum == masked(crc32c(data[: INDEX_HEADER.size]))
            and stated_base == base
            and end == len(data)
            and crc == crc32c(data[INDEX_HEADER_BYTES:])
        )
        return cls(file, base, data, chain) if believable else None

    @staticmethod
    def encode(base: int, slots: Sequence[tuple[int, int, int]], chain: int) -> bytes:
        """Serialize a sealed segment's entry index, from the position, size and term of each entry."""
        packed = b"".join(INDEX_SLOT.pack(*slot) for slot in slots)
        return Index.encode_header(base, chain, len(slots), crc32c(packed)) + packed

    @staticmethod
    def encode_header(base: int, chain: int, count: int, slots_crc: int) -> bytes:
        """Return the header of a sealed index."""
        fields = INDEX_HEADER.pack(
            INDEX_MAGIC, VERSION, 0, INDEX_HEADER_BYTES, base, chain, count, slots_crc, 0
        )
        return fields + SUM.pack(masked(crc32c(fields)))

    @property
    def last(self) -> int:
        """Raft index of the last entry; base - 1 if there is none."""
        return self.base + self.count - 1

    @property
    def size_bytes(self) -> int:
        """The size of the index in memory."""
        return len(self._slots)

    def slot(self, index: int) -> tuple[int, int, int]:
        """Return the position, frame size and term of an entry in this segment."""
        return INDEX_SLOT.unpack_from(self._slots, (index - self.base) * INDEX_SLOT.size)

    def reserve(self, count: int) -> None:
        """Preallocate space in the index file for `count` more entries. Raises NoSpace."""
        missing = self.count + count - self._capacity
        if missing <= 0:
            return
        if self._file is None:
            raise NoSpace(f"index of segment {self.base}: not enough disk space to write it")
        # Another leader's segments may hold more entries than ours would.
        self._capacity = _allocate(self._file, self._capacity + max(missing, self._capacity))

    def add(self, position: int, size: int, term: int) -> None:
        """Index the next entry, making it visible to readers. The caller must have reserved space for it."""
        at = self.count * INDEX_SLOT.size
        self._slots[at : at + INDEX_SLOT.size] = INDEX_SLOT.pack(position, size, term)
        self.count += 1

    def cut(self, count: int) -> None:
        """Forget all but the first `count` entries."""
        assert count <= self.count
        self.count = count

    def seal(self, chain: int) -> None:
        """Write the entry index to its file, and cut off the unused preallocated space. Raises OSError.

        The file is not synced: after a power loss it is verified, and rebuilt if necessary.
        """
        if self._file is None:
            return
        slots = bytes(self._slots[: self.count * INDEX_SLOT.size])
        write_all(self._file, Index.encode_header(self.base, chain, self.count, crc32c(slots)) + slots, 0)
        self._file.truncate(INDEX_HEADER_BYTES + len(slots))
        self._capacity = self.count
        self.chain = chain

    def sync(self) -> None:
        """Fsync the entry index file. Only a clean shutdown needs this. Raises OSError."""
        if self._file is not None:
            self._file.fsync()

    def last_at_or_below(self, first: int, limit: int) -> int:
        """Return the last entry whose frame ends at or below position `limit`, but at least `first`."""
        low, high = first, self.last
        while low < high:
            middle = (low + high + 1) // 2
            position, size, _ = self.slot(middle)
            if position + size <= limit:
                low = middle
            else:
                high = middle - 1
        return low


def _allocate(file: File, capacity: int) -> int:
    """Preallocate an index file for `capacity` entries, and return how many fit. Raises NoSpace."""
    allocated, size = file.size(), INDEX_HEADER_BYTES + capacity * INDEX_SLOT.size
    try:
        if size > allocated:
            file.allocate(allocated, size - allocated)
    except OSError as error:
        if error.errno in NO_SPACE_ERRORS:
            raise NoSpace(f"cannot allocate an index of {capacity} entries: {error}") from error
        raise
    return (max(size, allocated) - INDEX_HEADER_BYTES) // INDEX_SLOT.size
