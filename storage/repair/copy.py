"""Replaces a corrupt sealed file with a copy.

The copy is written to `<name>.copy.tmp`, verified, synced and renamed, so a power loss leaves either the
corrupt file or the good one. Opening a log deletes leftover temporary files.
"""

from __future__ import annotations

from quorumlog.proto.checksum import Buffer
from quorumlog.storage.disk.files import NO_SPACE_ERRORS, SYNC_BYTES, File, write_all
from quorumlog.storage.errors import NoSpace, SyncFailed
from quorumlog.storage.format.watermark import write_stamp
from quorumlog.storage.lifecycle.quarantine import SealedFile
from quorumlog.storage.lifecycle.segment_directory import SegmentDirectory


class Copy:
    """A temporary file that receives a peer's copy of a file."""

    def __init__(self, directory: SegmentDirectory, file: SealedFile) -> None:
        """Create an empty temporary file to receive a peer's copy of `file`. Raises NoSpace, SyncFailed."""
        self.file = file
        self.size = self._flushed = 0
        self._directory = directory
        self._path = directory.path / f"{file.name}.copy.tmp"
        try:
            self.content: File = directory.files.open(self._path, create=True)
        except OSError as error:
            raise self._translated(error) from error

    def write(self, *pieces: Buffer) -> None:
        """Append bytes. Raises NoSpace or SyncFailed."""
        try:
            for piece in pieces:
                write_all(self.content, piece, self.size)
                self.size += len(piece)
            if self.size - self._flushed >= SYNC_BYTES:
                self._flush()
                self._flushed = self.size
        except OSError as error:
            raise self._translated(error) from error

    def _flush(self) -> None:
        self.content.fdatasync()

    def sync(self) -> None:
        """Fsync the bytes that have been copied so far. Raises SyncFailed."""
        try:
            if self.file.suffix == "log":  # replace the stamp, which identifies the source file
                write_stamp(self.content, self.file.base, self.content.stamp())
            self.content.fsync()
        except OSError as error:
            raise SyncFailed(f"{self._path.name}: fsync: {error}") from error

    def rename(self) -> None:
        """Give the copy its final name. Raises NoSpace with nothing changed, or SyncFailed."""
        try:
            self._directory.files.rename(self._path, self._directory.file(self.file.base, self.file.suffix))
        except OSError as error:
            raise self._translated(error) from error

    def sync_name(self) -> None:
        """Make the final name durable. Raises SyncFailed."""
        try:
            self._directory.sync()
        except OSError as error:
            raise SyncFailed(f"{self.file.name}: fsync of its directory failed: {error}") from error

    def place(self) -> None:
        """Durably give the copy its final name. Raises NoSpace with nothing changed, or SyncFailed."""
        self.rename()
        self.sync_name()

    def discard(self) -> None:
        """Delete the temporary file of an abandoned download from a peer. Raises SyncFailed."""
        try:
            self._directory.files.unlink(self._path)
        except FileNotFoundError:
            pass
        except OSError as error:
            raise SyncFailed(f"{self._path.name}: {error}") from error

    def _translated(self, error: OSError) -> NoSpace | SyncFailed:
        if error.errno in NO_SPACE_ERRORS:
            return NoSpace(f"{self._path.name}: {error}")
        return SyncFailed(f"{self._path.name}: {error}")
