"""MemoryFiles: holds archive files in memory during a transfer, so that no temporary disk space is needed."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import cast

from quorumlog.proto.checksum import Buffer
from quorumlog.storage.files import FileSystem


class _MemoryFile:
    """An append-only File in memory."""

    def __init__(self, content: bytearray) -> None:
        self._content = content

    def pread(self, size: int, position: int) -> bytes:
        return bytes(memoryview(self._content)[position : position + size])

    def pwritev(self, buffers: Sequence[Buffer], position: int) -> int:
        assert position == len(self._content), "archive files are written from start to end"
        for buffer in buffers:
            self._content += buffer
        return len(self._content) - position

    def fsync(self) -> None:
        """Do nothing: the target makes files durable."""

    fdatasync = fsync

    def size(self) -> int:
        return len(self._content)

    def map(self, size: int) -> memoryview:
        return memoryview(self._content).toreadonly()[:size]


class MemoryFiles(dict[str, bytearray]):
    """The content of files by name, with as much of FileSystem as ArchiveWriter and BatchFile use."""

    @property
    def file_system(self) -> FileSystem:
        """This object, typed as a FileSystem."""
        return cast(FileSystem, self)

    def open(self, path: Path, *, create: bool = False, writable: bool = True) -> _MemoryFile:
        """Open or create a file. Only the last component of `path` is used."""
        if create:
            self[path.name] = bytearray()
        return _MemoryFile(self[path.name])
