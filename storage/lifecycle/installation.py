"""Snapshot installation: a snapshot and an empty segment replace the contents of a log's directory.

This happens on a follower that needs entries which the leader has deleted. There are three steps, so that a
power loss never leaves a mix of the old and the new log:

1. Write and fsync the new snapshot, segment and index under temporary names. A crash discards them.
2. Atomically replace the manifest (the file that records the log's start) with one flagged INSTALLING. From
   here on, crash recovery completes the installation.
3. Durably delete the old files, then durably rename the new ones, then clear the flag. Recovery can thus tell
   an old file from a new one of the same name: it is new if its temporary file is gone.
"""

from __future__ import annotations

from quorumlog.storage.disk.files import NO_SPACE_ERRORS, File, replace_file, write_all
from quorumlog.storage.errors import Corrupt, NoSpace, SyncFailed
from quorumlog.storage.format import SEGMENT_HEADER_BYTES
from quorumlog.storage.format.manifest import NAME as MANIFEST_NAME
from quorumlog.storage.format.manifest import LogIdentity, Manifest
from quorumlog.storage.format.segment_header import SegmentHeader
from quorumlog.storage.format.snapshot import decode_snapshot, encode_snapshot
from quorumlog.storage.lifecycle.segment_directory import SegmentDirectory
from quorumlog.storage.lifecycle.spare import Spare, SpareFiles

PREFIX = "install"  # of the temporary names
SUFFIXES = ("state", "log", "index")


def temporary_name(suffix: str) -> str:
    """Return a new file's temporary name while a snapshot from the leader replaces the old log."""
    return f"{PREFIX}.{suffix}.tmp"


class Installation:
    """Replaces the log with the leader's snapshot: `prepare` writes new files, `finish` deletes the old.

    Once `prepare` has returned, crash recovery yields the new log instead of the old one. Until `finish`,
    nothing else may write to the directory, except to preallocate the next segment.
    """

    def __init__(
        self,
        directory: SegmentDirectory,
        identity: LogIdentity,
        spare: Spare,
        header: SegmentHeader,
        snapshot: bytes,
    ) -> None:
        """Prepare to replace the log with `snapshot`, followed by an empty segment that has `header`."""
        self.header = header
        self.manifest = Manifest(
            header.base, header.ordinal, header.previous_term, header.previous_chain, is_installing=True
        )
        self.files: SpareFiles | None = None  # of the new segment, after `prepare`
        self.is_finished = False
        self._directory = directory
        self._identity = identity
        self._spare = spare
        self._snapshot = encode_snapshot(header.base, snapshot)

    def prepare(self) -> None:
        """Write the leader's snapshot and an empty segment, then durably record that they replace the log.

        Any thread may call this. Raises NoSpace with the old log unchanged, or SyncFailed.
        """
        try:
            self._spare.check_space(len(self._snapshot), urgent=False)
            self._write_snapshot()
            self._spare.prepare(0, urgent=False)
            files = self._spare.take(self.header, self._identity)
            self._directory.sync()
            write_manifest(self._directory, self._identity, self.manifest)
        except (OSError, NoSpace) as error:
            if isinstance(error, OSError) and error.errno not in NO_SPACE_ERRORS:
                raise SyncFailed(f"cannot install snapshot {self.header.base}: {error}") from error
            self._take_back()
            raise NoSpace(f"cannot install snapshot {self.header.base}: {error}") from error
        self.files = files
        self._snapshot = b""

    def _write_snapshot(self) -> None:
        file = self._directory.files.open(self._directory.path / temporary_name("state"), create=True)
        file.allocate(0, len(self._snapshot))  # detect a full disk here, not in the fsync
        write_all(file, self._snapshot, 0)
        try:
            file.fsync()
        except OSError as error:
            raise SyncFailed(f"{temporary_name('state')}: fsync: {error}") from error

    def _take_back(self) -> None:
        try:
            for suffix in SUFFIXES:
                path = self._directory.path / temporary_name(suffix)
                if self._directory.files.exists(path):
                    self._directory.files.unlink(path)
        except OSError as error:
            raise SyncFailed(f"cannot install snapshot {self.header.base}: {error}") from error

    def finish(self) -> None:
        """Delete the old log, and rename the leader's snapshot and the new segment into place.

        Any thread may call this. Raises NoSpace, after which it can be retried, or SyncFailed.
        """
        assert self.files is not None, "prepare() must be called before finish()"
        try:
            finish_install(self._directory, self._identity, self.manifest)
        except OSError as error:
            if error.errno in NO_SPACE_ERRORS:
                raise NoSpace(f"cannot install snapshot {self.header.base}: {error}") from error
            raise SyncFailed(f"cannot install snapshot {self.header.base}: {error}") from error
        self.is_finished = True


def finish_install(directory: SegmentDirectory, identity: LogIdentity, manifest: Manifest) -> None:
    """Complete a snapshot installation, even after a crash: delete the old files and rename the new.

    Raises Corrupt with nothing changed, or OSError.
    """
    base = manifest.first_base
    temporary = {suffix: directory.path / temporary_name(suffix) for suffix in SUFFIXES}
    waiting = [suffix for suffix in SUFFIXES if directory.files.exists(temporary[suffix])]
    _check_new_files(directory, identity, manifest, waiting)
    kept = {directory.file(base, suffix).name for suffix in SUFFIXES if suffix not in waiting}
    for name in directory.list().names():
        if name not in kept:
            directory.files.unlink(directory.path / name)
    directory.sync()
    for suffix in waiting:
        directory.files.rename(temporary[suffix], directory.file(base, suffix))
    directory.sync()
    write_manifest(directory, identity, manifest.installed())


def _check_new_files(
    directory: SegmentDirectory, identity: LogIdentity, manifest: Manifest, waiting: list[str]
) -> None:
    """Verify a received snapshot and its new segment before the old log is deleted. Raises Corrupt."""
    base = manifest.first_base

    def opened(suffix: str) -> tuple[File, str]:
        path = directory.path / temporary_name(suffix) if suffix in waiting else directory.file(base, suffix)
        try:
            return directory.files.open(path, writable=False), path.name
        except FileNotFoundError as error:
            reason = f"the file is missing, and a snapshot at entry {base} is being installed"
            raise Corrupt(path.name, 0, None, reason) from error

    snapshot, name = opened("state")
    decode_snapshot(snapshot.pread(snapshot.size(), 0), base, name)
    log, name = opened("log")
    header = SegmentHeader.decode(log.pread(SEGMENT_HEADER_BYTES, 0), identity, base, name)
    expected = (manifest.first_ordinal, manifest.previous_term, manifest.previous_chain)
    if (header.ordinal, header.previous_term, header.previous_chain) != expected:
        raise Corrupt(name, 0, None, f"header: expected {manifest} as in the manifest, got {header}")


def write_manifest(directory: SegmentDirectory, identity: LogIdentity, manifest: Manifest) -> None:
    """Replace the file that records the log start. Raises OSError with nothing changed, or SyncFailed."""
    replace_file(directory.files, directory.path.parent / MANIFEST_NAME, manifest.encode(identity))
