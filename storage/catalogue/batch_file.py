"""Reading batches from a file through its offset index."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Final, TypeAlias, TypeVar, cast

from quorumlog.proto.checksum import crc32c, masked
from quorumlog.storage.disk.files import File, FileSystem, read_exactly
from quorumlog.storage.errors import Corrupt
from quorumlog.storage.format import (
    ARCHIVE_FOOTER,
    ARCHIVE_FOOTER_BYTES,
    ARCHIVE_HEADER,
    ARCHIVE_HEADER_BYTES,
    ARCHIVE_MAGIC,
    SUM,
    VERSION,
)
from quorumlog.storage.format.offset_index import BatchRow
from quorumlog.storage.mapped_index import MappedIndex

Batch: TypeAlias = tuple[BatchRow, bytes]  # a row and its body
Report = Callable[[Corrupt], None]
_Place = TypeVar("_Place")

# Reading across a gap costs less than another system call (about 4 us) up to here.
GAP_BYTES: Final = 16 * 1024


class BatchFile:
    """An immutable file of batches with its offset index. Any thread may read it, even once unlinked."""

    __slots__ = ("_file", "name", "offset_index", "origin")

    def __init__(
        self, name: str, file: File, offset_index: MappedIndex, origin: tuple[int, int] = (0, 0)
    ) -> None:
        self.name = name
        self.origin = origin  # of an archive file: topic id, and what it replaces; see storage/format
        self.offset_index = offset_index
        self._file = file

    @classmethod
    def of_archive(cls, files: FileSystem, path: Path, report: Report | None = None) -> BatchFile:
        """Open an archive file; `report` gets corruption found later. Raises Corrupt, FileNotFoundError."""
        return cls.of_file(files.open(path, writable=False), path.name, report)

    @classmethod
    def of_file(cls, file: File, name: str, report: Report | None = None) -> BatchFile:
        """Read the header and offset index of an open archive file. Raises Corrupt."""
        origin, size = read_origin(file, name, ARCHIVE_MAGIC), file.size()
        end = size - ARCHIVE_FOOTER_BYTES
        (position,) = ARCHIVE_FOOTER.unpack(read_checked(file, name, end, ARCHIVE_FOOTER.size))
        offset_index = MappedIndex(file.map(size)[position:end], name, report, (file, position))
        return cls(name, file, offset_index, origin)

    @classmethod
    def of_segment(cls, files: FileSystem, log: Path) -> BatchFile:
        """Open the log file of a sealed segment, with its offset index. Raises Corrupt, FileNotFoundError."""
        offset_index = log.with_suffix(".view")
        mapped = files.open(offset_index, writable=False)
        return cls(
            log.name,
            files.open(log, writable=False),
            MappedIndex(mapped.map(mapped.size()), offset_index.name),
        )

    @property
    def size(self) -> int:
        """The size of the file in bytes."""
        return self._file.size()

    def read(self, position: int, size: int) -> bytes:
        """Read bytes without verifying their checksums. Raises Corrupt if the file is too short."""
        return read_exactly(self._file, self.name, position, size)

    def read_cached(self, position: int, size: int) -> bytes | None:
        """Like `read`, but return None if the read would need the disk."""
        return self._file.pread_cached(size, position)


def check_body(name: str, row: BatchRow, body: bytes) -> None:
    """Raise Corrupt, naming the file `name`, if the body does not match the batch's checksum."""
    if len(body) != row.body_size:
        reason = f"body: expected {row.body_size} bytes, got {len(body)}"
    elif (actual := crc32c(body)) != row.body_crc:
        reason = f"body crc: expected {row.body_crc:#010x}, got {actual:#010x}"
    else:
        return
    raise Corrupt(name, row.position, row.raft_index, reason)


def read_origin(file: File, name: str, expected_magic: bytes) -> tuple[int, int]:
    """Verify the header of an archive file or stub; return its topic id and `replaces`. Raises Corrupt."""
    if (size := file.size()) < ARCHIVE_HEADER_BYTES + ARCHIVE_FOOTER_BYTES:
        raise Corrupt(name, 0, None, f"size: {size} bytes is too small for an archive file")
    header = read_checked(file, name, 0, ARCHIVE_HEADER.size)
    magic, version, _, _, topic_id, replaces = ARCHIVE_HEADER.unpack(header)
    if (magic, version) != (expected_magic, VERSION):
        raise Corrupt(name, 0, None, f"unexpected magic {magic!r} or version {version}")
    return topic_id, replaces


def read_checked(file: File, name: str, position: int, size: int) -> bytes:
    """Read `size` bytes and verify them against the checksum that follows them. Raises Corrupt."""
    data = read_exactly(file, name, position, size + SUM.size)
    (stated,) = SUM.unpack_from(data, size)
    if stated != (actual := masked(crc32c(data[:size]))):
        raise Corrupt(
            name, position + size, None, f"invalid crc: expected {stated:#010x}, got {actual:#010x}"
        )
    return data[:size]


def runs(located: Iterable[tuple[_Place, BatchRow]]) -> Iterator[tuple[_Place, list[BatchRow]]]:
    """Group batches into runs that one read can cover: same file, ascending positions, small gaps."""
    run: list[BatchRow] = []
    run_place, end = None, 0
    for place, row in located:
        if run and (place != run_place or not end <= row.position <= end + GAP_BYTES):
            yield cast(_Place, run_place), run
            run = []
        run.append(row)
        run_place, end = place, row.position + row.body_size
    if run:
        yield cast(_Place, run_place), run
