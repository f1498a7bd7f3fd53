"""Deletes old segments for retention, in two phases.

record   write the new log start to the manifest: from here on, crash recovery completes the deletion
remove   unlink the files, oldest first, then sync the directory
"""

from __future__ import annotations

from quorumlog.storage.derived_files import DerivedFiles
from quorumlog.storage.errors import NoSpace, SyncFailed
from quorumlog.storage.files import NO_SPACE_ERRORS
from quorumlog.storage.installation import write_manifest
from quorumlog.storage.manifest import LogIdentity, Manifest
from quorumlog.storage.segment_directory import SegmentDirectory


class Drop:
    """A deletion of segments, created by Log.begin_drop. Call Log.forget between its two phases."""

    def __init__(
        self,
        directory: SegmentDirectory,
        identity: LogIdentity,
        derived: DerivedFiles,
        manifest: Manifest,
        bases: tuple[int, ...],
    ) -> None:
        self.manifest = manifest
        self.bases = bases  # to remove, ascending
        self._directory = directory
        self._identity = identity
        self._derived = derived

    def record(self) -> None:
        """Durably advance the log start. Thread-safe. Raises NoSpace with nothing changed, or SyncFailed."""
        try:
            write_manifest(self._directory, self._identity, self.manifest)
        except OSError as error:
            if error.errno in NO_SPACE_ERRORS:
                raise NoSpace(f"manifest: {error}") from error
            raise SyncFailed(f"manifest: {error}") from error

    def remove(self) -> None:
        """Unlink the files once readers no longer use them.

        Call this in the sealing thread. Raises SyncFailed.
        """
        try:
            for base in self.bases:
                for suffix in ("log", "index", "view", "state"):
                    self._directory.unlink_if_there(base, suffix)
                self._derived.forget(base)
            self._directory.sync()
        except OSError as error:
            raise SyncFailed(f"removing segments {self.bases[0]} to {self.bases[-1]}: {error}") from error
