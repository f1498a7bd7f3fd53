"""Opens a log directory: locks it, reads the manifest, lists the files and recovers the last segment.

Only the last two segments are read. A missing older segment is detected by counting files, since each header
records how many segments preceded it. A missing last segment is detected because its predecessor's header
records that another one follows.
"""

from __future__ import annotations

from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

from quorumlog.storage.disk.files import NO_SPACE_ERRORS, FileSystem, Lock, read_file, replace_file
from quorumlog.storage.errors import Corrupt, Locked, NoSpace, SyncFailed
from quorumlog.storage.format import SEGMENT_HEADER_BYTES
from quorumlog.storage.format.manifest import NAME as MANIFEST_NAME
from quorumlog.storage.format.manifest import LogIdentity, Manifest
from quorumlog.storage.format.segment_header import SegmentHeader
from quorumlog.storage.lifecycle.active_segment import ActiveSegment
from quorumlog.storage.lifecycle.installation import finish_install
from quorumlog.storage.lifecycle.log_options import LogOptions
from quorumlog.storage.lifecycle.open_checks import check_arguments, check_directory
from quorumlog.storage.lifecycle.recovery import LastSegment, Recovery, announce_last
from quorumlog.storage.lifecycle.segment_directory import Listing, SegmentDirectory
from quorumlog.storage.lifecycle.spare import LOG_NAME, write_first_page
from quorumlog.storage.segment import file_name

LOCK_NAME = "lock"


@dataclass(slots=True)
class LogParts:
    """The state read from a log directory, from which Log.open builds a Log."""

    recovery: Recovery
    manifest: Manifest
    active: ActiveSegment
    bases: tuple[int, ...]
    sizes: dict[int, int]  # of sealed log files
    offset_indexes: set[int]
    snapshots: set[int]


def open_directory(
    files: FileSystem, group: Path, identity: LogIdentity, options: LogOptions, *, create: bool
) -> tuple[Lock, LogParts]:
    """Lock and open a log directory, or create a new one. Raises the errors of Log.open."""
    check_arguments(identity, files, options)
    check_directory(files, group, create=create)
    files.make_directory(group / "log")
    lock = files.lock(group / LOCK_NAME)
    if lock is None:
        raise Locked(f"{group}: another process has it open")
    try:
        return lock, _Opening(files, group, identity, create=create).run(options)
    except OSError as error:
        lock.release()
        if error.errno in NO_SPACE_ERRORS:
            raise NoSpace(f"open: {error}") from error
        raise SyncFailed(f"open: {error}") from error
    except BaseException:
        lock.release()
        raise


class _Opening:
    def __init__(self, files: FileSystem, group: Path, identity: LogIdentity, *, create: bool) -> None:
        self._create = create
        self._files = files
        self._group = group
        self._identity = identity
        self._directory = SegmentDirectory(files, group / "log")
        self._recovery = Recovery()

    def run(self, options: LogOptions) -> LogParts:
        # A killed process may have left directory entries that are not durable. Sync them before relying on
        # them.
        self._files.sync_directory(self._group)
        self._directory.sync()
        listing = self._directory.list()
        manifest = self._manifest(listing)
        if manifest.is_installing:
            finish_install(self._directory, self._identity, manifest)
            self._recovery.notes.append(
                "completed the interrupted installation of a snapshot; the log starts at entry "
                f"{manifest.first_base}"
            )
            listing, manifest = self._directory.list(), manifest.installed()
        self._remove_unwanted(listing, manifest.first_base)
        bases = tuple(sorted(listing.logs))
        self._check_ends(bases, listing, manifest)
        covered = max(listing.snapshots, default=1) - 1
        last = LastSegment(self._directory, self._identity, bases[-1], covered, self._recovery)
        active = last.open(options)
        self._check_count(bases, manifest, active.header)
        if len(bases) > 1 and not self._recovery.quarantined:
            announce_last(self._directory, bases[-2])
        del listing.logs[active.base]
        return LogParts(
            self._recovery, manifest, active, bases, listing.logs, listing.offset_indexes, listing.snapshots
        )

    def _manifest(self, listing: Listing) -> Manifest:
        data = read_file(self._files, self._group / MANIFEST_NAME)
        if data is not None:
            manifest = Manifest.decode(data, self._identity)
            if data != manifest.encode(self._identity):  # of an older version, or without a directory id
                replace_file(self._files, self._group / MANIFEST_NAME, manifest.encode(self._identity))
            return manifest
        if not self._create:
            raise Corrupt(MANIFEST_NAME, 0, None, "the file is missing, but the directory was used before")
        manifest = Manifest.initial(self._identity)
        if not listing.logs:
            self._make_first_segment(listing, manifest)
        elif not self._is_new(listing):
            raise Corrupt(MANIFEST_NAME, 0, None, "the file is missing, but the log is not empty")
        # Write the manifest last: once it exists, a log without segments counts as corrupt.
        replace_file(self._files, self._group / MANIFEST_NAME, manifest.encode(self._identity))
        return manifest

    def _make_first_segment(self, listing: Listing, manifest: Manifest) -> None:
        if listing.snapshots or listing.offset_indexes:
            raise Corrupt(MANIFEST_NAME, 0, None, "manifest and log files are missing")
        header = SegmentHeader(1, manifest.previous_term, manifest.previous_chain, 0, 1)
        temporary = self._directory.path / LOG_NAME
        write_first_page(self._files.open(temporary, create=True), header, self._identity)
        self._files.rename(temporary, self._directory.file(1, "log"))
        self._directory.sync()
        listing.logs[1] = SEGMENT_HEADER_BYTES
        listing.leftovers.clear()

    def _is_new(self, listing: Listing) -> bool:
        """Return whether a crash happened between creating the first segment and the manifest."""
        return (
            listing.logs == {1: SEGMENT_HEADER_BYTES} and not listing.snapshots and not listing.offset_indexes
        )

    def _remove_unwanted(self, listing: Listing, first_base: int) -> None:
        """Finish what a crash left half-done: retention, a truncation, an unfinished file."""
        doomed = [self._directory.path / name for name in listing.leftovers]
        by_suffix = {"index": listing.indexes, "view": listing.offset_indexes, "state": listing.snapshots}
        for base in sorted(base for base in listing.logs if base < first_base):
            doomed.append(self._directory.file(base, "log"))
            del listing.logs[base]
        for suffix, found in by_suffix.items():
            gone = {base for base in found if base < first_base}
            if suffix == "index":
                gone |= {base for base in found if base not in listing.logs}
            doomed.extend(self._directory.file(base, suffix) for base in sorted(gone))
            found -= gone
        for path in doomed:
            self._files.unlink(path)
            self._recovery.notes.append(f"{path.name}: removed")
        if doomed:
            self._directory.sync()

    def _check_ends(self, bases: tuple[int, ...], listing: Listing, manifest: Manifest) -> None:
        if not bases or bases[0] != manifest.first_base:
            name = file_name(manifest.first_base, "log")
            raise Corrupt(name, 0, manifest.first_base, "the log's first segment is missing")
        for base in sorted(listing.offset_indexes | listing.snapshots):
            # Both are written only after the segment of that base is durable.
            if base not in listing.logs:
                raise Corrupt(file_name(base, "log"), 0, base, "the segment's log file is missing")
        if bases[-1] in listing.offset_indexes:  # and an offset index only when another segment has begun
            name = file_name(bases[-1], "view")
            raise Corrupt(
                name,
                0,
                None,
                "the next segment is missing: this segment is sealed, so another must follow it",
            )

    def _check_count(self, bases: tuple[int, ...], manifest: Manifest, last: SegmentHeader) -> None:
        expected = last.ordinal - manifest.first_ordinal + 1
        if len(bases) == expected:
            return
        for before, base in pairwise(bases):
            page = self._files.open(self._directory.file(base, "log"), writable=False).pread(
                SEGMENT_HEADER_BYTES, 0
            )
            header = SegmentHeader.decode(page, self._identity, base, file_name(base, "log"))
            if header.previous_base != before:
                missing = file_name(header.previous_base, "log")
                reason = f"the file is missing: expected {expected} segments, found {len(bases)}"
                self._recovery.quarantined.append(Corrupt(missing, 0, header.previous_base, reason))
        if not self._recovery.quarantined:
            reason = (
                f"the number of segment files does not fit their numbering from {manifest.first_ordinal} to "
                f"{last.ordinal}"
            )
            self._recovery.quarantined.append(Corrupt(MANIFEST_NAME, 0, None, reason))
