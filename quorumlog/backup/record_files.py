"""Reads the files of a backup, one at a time and into memory."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from quorumlog.backup.checker import check_file
from quorumlog.backup.index import BackupFile
from quorumlog.backup.target import MemoryFiles, Target
from quorumlog.proto import entry_pb2
from quorumlog.storage.catalogue.batch_file import BatchFile
from quorumlog.storage.format.offset_index import BatchRow

_BYTES_AT_ONCE: Final = 1 << 20
_ROWS_AT_ONCE: Final = 512


def read_checked(target: Target, file: BackupFile) -> bytes:
    """Return a file's content. Raises BackupError if it is corrupt, or OSError."""
    content = target.read(file.name)
    check_file(file, [content])
    return content


def open_records(target: Target, file: BackupFile) -> BatchFile:
    """Read a file of records. Raises BackupError, OSError, StorageError."""
    memory = MemoryFiles({Path(file.name).name: bytearray(read_checked(target, file))})
    return BatchFile.of_archive(memory.file_system, Path(file.name))


def rows_of(
    file: BatchFile, topic: entry_pb2.TopicState, starts: Sequence[int] = ()
) -> Iterator[tuple[int, BatchRow]]:
    """Yield (partition number, index entry) for each batch in a file, from `starts` or the topic's start."""
    for number, start in enumerate(starts or [each.start_offset for each in topic.partitions]):
        offset = max(start, file.offset_index.first_offset(topic.topic_id, number) or 0)
        while rows := file.offset_index.rows(topic.topic_id, number, offset, _BYTES_AT_ONCE, _ROWS_AT_ONCE):
            yield from ((number, row) for row in rows)
            offset = rows[-1].next_offset
