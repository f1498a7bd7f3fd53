"""Storage for backups: a local directory or an S3 bucket."""

from __future__ import annotations

import re
import secrets
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, Protocol, cast

from quorumlog.backup.index import BackupError
from quorumlog.proto.extras import require
from quorumlog.storage.disk.files import FileSystem, OsFiles, write_all
from quorumlog.storage.disk.memory_file import MemoryFile
from quorumlog.storage.tiering.bucket import S3, Bucket

FILES_AT_ONCE: Final = 8  # so that small files share the wait for a sync or a round trip
_URL: Final = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*://")
_PIECE_BYTES: Final = 1 << 20
_OS_FILES: Final = OsFiles()


class Target(Protocol):
    """A backup location: files with atomic writes, named by relative path. Raises OSError, BackupError."""

    def names(self, folder: str) -> Sequence[str]:
        """Return the names in a folder, sorted, including temporary files."""

    def sizes(self, folder: str) -> dict[str, int]:
        """Return the size of each file in a folder, by name, without reading the files."""

    def pieces(self, name: str) -> Iterator[bytes]:
        """Yield a file's content in chunks."""

    def read(self, name: str) -> bytes:
        """Return a small file's bytes."""

    def write(self, name: str, content: bytes | bytearray) -> None:
        """Write a file atomically and durably."""

    def delete(self, name: str) -> None:
        """Delete a file durably, if it exists."""


def open_target(where: str) -> Target:
    """Open a backup location: a directory, or s3://BUCKET/PREFIX. Raises BackupError, MissingExtra."""
    if where.startswith(S3):
        return S3Target(where)
    if _URL.match(where):
        raise BackupError(f"expected a directory or {S3}BUCKET/PREFIX, got {where}")
    return DirectoryTarget(Path(where))


def pieces_of(path: Path, files: FileSystem = _OS_FILES) -> Iterator[bytes]:
    """Yield a local file's content in chunks. Raises BackupError, OSError."""
    try:
        file = files.open(path, writable=False)
    except FileNotFoundError:
        raise BackupError(f"{path} is missing") from None
    for position in range(0, file.size(), _PIECE_BYTES):
        yield file.pread(_PIECE_BYTES, position)


def write_durably(path: Path, pieces: Iterable[bytes | bytearray], files: FileSystem = _OS_FILES) -> None:
    """Write a local file atomically, even if another process writes it too. Raises OSError."""
    files.make_directory(path.parent)
    temporary = path.with_name(f"{path.name}.{secrets.token_hex(4)}.tmp")
    try:
        file, position = files.open(temporary, create=True), 0
        for piece in pieces:
            write_all(file, piece, position)
            position += len(piece)
        file.fsync()
        files.rename(temporary, path)
    except BaseException:
        with suppress(OSError):
            files.unlink(temporary)
        raise
    files.sync_directory(path.parent)


class DirectoryTarget:
    """Stores backups in a local directory."""

    def __init__(self, path: Path, files: FileSystem = _OS_FILES) -> None:
        self._path = path
        self._files = files

    def names(self, folder: str) -> Sequence[str]:
        try:
            there = self._files.list(self._path / folder)
        except (FileNotFoundError, NotADirectoryError):
            return ()
        return sorted(f"{folder}/{each.name}" for each in there)

    def sizes(self, folder: str) -> dict[str, int]:
        sizes = {}
        with suppress(FileNotFoundError, NotADirectoryError):
            for each in self._files.list(self._path / folder):
                with suppress(FileNotFoundError):  # another backup has renamed its temporary file
                    sizes[f"{folder}/{each.name}"] = each.size
        return sizes

    def pieces(self, name: str) -> Iterator[bytes]:
        return pieces_of(self._path / name, self._files)

    def read(self, name: str) -> bytes:
        return b"".join(self.pieces(name))

    def write(self, name: str, content: bytes | bytearray) -> None:
        write_durably(self._path / name, [content], self._files)

    def delete(self, name: str) -> None:
        with suppress(FileNotFoundError):
            self._files.unlink(self._path / name)
            self._files.sync_directory((self._path / name).parent)


class S3Target(Bucket):
    """Stores backups in an S3-compatible bucket, with boto3's default credentials, region and endpoint."""

    def __init__(self, where: str) -> None:
        """Create a client for s3://BUCKET/PREFIX. Raises MissingExtra, BackupError."""
        require("s3", "a backup to S3")
        super().__init__(where, BackupError, is_patient=True)


class MemoryFiles(dict[str, bytearray]):
    """An in-memory file system, with just enough methods to write and read archive files."""

    @property
    def file_system(self) -> FileSystem:
        """This object, typed as a FileSystem."""
        return cast(FileSystem, self)

    def open(self, path: Path, *, create: bool = False, writable: bool = True) -> MemoryFile:
        """Open or create a file. Only the last component of `path` is used."""
        if create:
            self[path.name] = bytearray()
        return MemoryFile(self[path.name])
