"""Writing archive files."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from quorumlog.proto.checksum import crc32c, masked
from quorumlog.storage.archive.merging import first_append_time_ms
from quorumlog.storage.archive.request import RewriteRequest
from quorumlog.storage.disk.files import SYNC_BYTES, write_all
from quorumlog.storage.errors import SyncFailed
from quorumlog.storage.format import (
    ARCHIVE_FOOTER,
    ARCHIVE_HEADER,
    ARCHIVE_HEADER_BYTES,
    ARCHIVE_MAGIC,
    OFFSET_INDEX_ROW,
    OFFSET_INDEX_WITH_HOLES,
    OFFSET_INDEX_WITH_TIMESTAMPS,
    SUM,
    VERSION,
    new_archive_sum,
)
from quorumlog.storage.format.offset_index import BatchRow, PartitionIndex, PartitionKey, encode_offset_index
from quorumlog.storage.lifecycle.segment_directory import SegmentDirectory

FILE_BYTES: Final = 128 << 20
FILE_BATCHES: Final = 400_000  # their rows take 32 MB of memory
_BUFFER_BYTES: Final = 1 << 20


def mark_of(pid: int) -> str:
    """Return the suffix that makes a process's temporary file names unique."""
    return f"by-{pid}"


def name_files(directory: SegmentDirectory, names: Iterable[str], sums: Iterable[int]) -> None:
    """Rename files to their final names, which are their content hashes. Raises OSError."""
    for name, sum_ in zip(names, sums, strict=True):
        directory.files.rename(directory.path / name, directory.file(sum_, "data"))


class ArchiveWriter:
    """Writes a topic's batches, ordered by partition and offset, to archive files of bounded size.

    After `finish`, the files are durable, but keep temporary names until `name_files`. Each file records an
    end offset for every partition of the topic, including the partitions that have no records in that file.
    """

    def __init__(
        self,
        directory: SegmentDirectory,
        request: RewriteRequest,
        mark: str,
        file_bytes: int,
    ) -> None:
        """Prepare to write archive files. `mark` keeps their temporary names distinct between processes."""
        self.names: list[str] = []  # temporary file names
        self.sums: list[int] = []
        self.sizes: list[int] = []
        self.begins: list[tuple[int, ...]] = []  # of each file: where each partition begins in it
        self._directory = directory
        self._topic_id = request.topic_id
        self._replaces = request.replaces
        self._ends = [end for _, end in request.extents]
        self._reached = [first for first, _ in request.extents]
        self._bases = min(request.segments, default=request.next_base), request.next_base
        self._flags = OFFSET_INDEX_WITH_HOLES | (
            OFFSET_INDEX_WITH_TIMESTAMPS if request.with_timestamps else 0
        )
        self._mark = mark
        self._file_bytes = file_bytes
        self._partition = 0  # of the previous batch
        self._begin_file()

    def _begin_file(self) -> None:
        self._path = self._directory.path / f"{self._topic_id}-{len(self.sums)}-{self._mark}.tmp"
        self._file = self._directory.files.open(self._path, create=True)
        self.begins.append(tuple(self._reached))
        self._sum = new_archive_sum()
        self._written = self._synced = 0
        self._buffer = bytearray()
        self._tables: dict[int, PartitionIndex] = {}
        self._batches = 0
        self._times = 0, 0
        fields = ARCHIVE_HEADER.pack(
            ARCHIVE_MAGIC,
            VERSION,
            0,
            ARCHIVE_HEADER_BYTES,
            self._topic_id,
            self._replaces,
        )
        self._write(fields + SUM.pack(masked(crc32c(fields))))

    def add(self, partition: int, row: BatchRow, body: bytes) -> None:
        """Append a batch. `row` is its metadata from the source file's offset index. Raises OSError."""
        assert partition >= self._partition, "batches must be added in partition order"
        self._pass_to(partition)
        position = self._written + len(self._buffer)
        if self._batches and (position + len(body) > self._file_bytes or self._batches == FILE_BATCHES):
            self._end_file()
            self._begin_file()
            position = self._written + len(self._buffer)
        tables = self._tables.get(partition)
        if tables is None:
            tables = self._tables[partition] = PartitionIndex(self._reached[partition], bytearray(), None)
        assert row.next_offset > self._reached[partition], "batches must be added in offset order"
        tables.rows += OFFSET_INDEX_ROW.pack(*row._replace(position=position))  # type: ignore[operator]
        self._reached[partition] = row.next_offset
        first, last = self._times
        since_ms = first_append_time_ms(row)
        self._times = min(first or since_ms, since_ms), max(last, row.append_time_ms)
        self._batches += 1
        self._write(body)

    def finish(self) -> None:
        """Write the last archive file's offset index and fsync the file. Raises OSError, SyncFailed."""
        self._pass_to(len(self._ends))
        self._end_file()

    def _pass_to(self, partition: int) -> None:
        """Start writing `partition`, and mark all lower-numbered partitions as written to their end."""
        for number in range(self._partition, partition):
            self._reached[number] = self._ends[number]
        self._partition = partition

    def _end_file(self) -> None:
        parts: list[tuple[PartitionKey, int, PartitionIndex | None]] = [
            ((self._topic_id, number), reached, self._tables.get(number))
            for number, reached in enumerate(self._reached)
        ]
        position = self._written + len(self._buffer)
        self._write(encode_offset_index(self._bases, self._times, self._flags, parts))
        footer = ARCHIVE_FOOTER.pack(position)
        self._write(footer + SUM.pack(masked(crc32c(footer))))
        self._flush()
        try:
            self._file.fsync()
        except OSError as error:
            raise SyncFailed(f"{self._path.name}: fsync: {error}") from error
        self.names.append(self._path.name)
        self.sums.append(int.from_bytes(self._sum.digest(), "little"))
        self.sizes.append(self._written)

    def _write(self, data: bytes) -> None:
        self._buffer += data
        if len(self._buffer) >= _BUFFER_BYTES:
            self._flush()

    def _flush(self) -> None:
        data = bytes(self._buffer)
        self._buffer.clear()
        self._sum.update(data)
        write_all(self._file, data, self._written)
        self._written += len(data)
        if self._written - self._synced >= SYNC_BYTES:
            self._file.fdatasync()
            self._synced = self._written
