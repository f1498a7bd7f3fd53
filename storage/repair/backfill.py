"""Backfill: adds older segments at the start of a log.

A new node starts from a snapshot near the end of the log, and receives the earlier segments as files, newest
first. They become part of the log only when the manifest, the file that records the log's start, is updated.
If the node crashes before that, it deletes them at startup.
"""

from __future__ import annotations

from dataclasses import replace

from quorumlog.storage.format import SEGMENT_HEADER_BYTES
from quorumlog.storage.format.manifest import LogIdentity, Manifest
from quorumlog.storage.format.segment_header import SegmentHeader
from quorumlog.storage.lifecycle.quarantine import SealedFile
from quorumlog.storage.lifecycle.segment_directory import SegmentDirectory
from quorumlog.storage.repair.check import (
    PIECE_BYTES,
    FileCheck,
    LogCheck,
    Neighbours,
    Source,
    check_offset_index,
    check_snapshot,
)
from quorumlog.storage.repair.copy import Copy


class _LogCopy(Copy):
    """A download of a segment's log file that is verified as it arrives, so `write` may raise Corrupt."""

    def __init__(
        self, directory: SegmentDirectory, file: SealedFile, identity: LogIdentity, neighbours: Neighbours
    ) -> None:
        super().__init__(directory, file)
        source = Source(self.content, file.name)
        log = LogCheck(source, identity, neighbours)
        self.check = FileCheck(source, log.steps(), log)

    def _flush(self) -> None:
        # A step costs at least the bytes that it reads, and overshoots its budget by at most one piece, so it
        # never reads past the received data.
        self.check.step(self.size - PIECE_BYTES - self.check.cost)
        # This also makes Linux start writeback without waiting. Only `sync` makes the file durable.
        self.content.forget_cache()


class Backfill:
    """Older segments that a node copies from its peers, newest first, to extend its log backwards.

    The entries' hash chain verifies that the segments are contiguous. Log.joining can add them to the log
    once the oldest one starts at entry 1 or has a snapshot.
    """

    def __init__(self, directory: SegmentDirectory, identity: LogIdentity, first: SegmentHeader) -> None:
        """Start collecting the segments that precede the log's first segment, whose header is `first`."""
        self.joins = first.base
        self.headers: list[SegmentHeader] = []  # newest first
        self.sizes: dict[int, int] = {}  # of the log files
        self.snapshots: set[int] = set()
        self._directory = directory
        self._identity = identity
        self._following = first

    @property
    def is_whole(self) -> bool:
        """Whether the log can start at the oldest segment received so far."""
        return bool(self.headers) and (self._following.base == 1 or self._following.base in self.snapshots)

    @property
    def oldest(self) -> SegmentHeader:
        """The header of the oldest segment that the backfill has reached."""
        return self._following

    def begin_copy(self, file: SealedFile) -> Copy:
        """Create a temporary file to receive an older segment's file from a peer.

        The caller must fetch the segments newest first, without gaps. Raises NoSpace or SyncFailed.
        """
        if file.suffix != "log":
            return Copy(self._directory, file)
        following = self._following
        end = following.previous_term, following.previous_chain
        neighbours = Neighbours(file.base, following.base, end, following.ordinal - 1)
        return _LogCopy(self._directory, file, self._identity, neighbours)

    def begin_check(self, copy: Copy) -> FileCheck:
        """Return the verifier of a downloaded file. A segment's verifier has run during the download."""
        if isinstance(copy, _LogCopy):
            return copy.check
        file = copy.file
        source = Source(copy.content, file.name)
        if file.suffix == "state":
            return FileCheck(source, check_snapshot(source, file.base))
        return FileCheck(source, check_offset_index(source, file.base, self._following.base))

    def add_segment(self, log: Copy, offset_index: Copy) -> None:
        """Rename a downloaded, verified segment and offset index into place. Raises NoSpace, SyncFailed."""
        page = log.content.pread(SEGMENT_HEADER_BYTES, 0)
        header = SegmentHeader.decode(page, self._identity, log.file.base, log.file.name)
        log.place()
        offset_index.place()
        self.headers.append(header)
        self.sizes[header.base] = log.size
        self._following = header

    def add_snapshot(self, snapshot: Copy) -> None:
        """Rename the verified and synced copy of the oldest segment's snapshot to its final name."""
        snapshot.place()
        self.snapshots.add(snapshot.file.base)

    def discard(self) -> None:
        """Delete the files of an abandoned backfill. Call this in the worker thread. Raises OSError."""
        for header in self.headers:
            for suffix in ("state", "view", "log"):
                self._directory.unlink_if_there(header.base, suffix)

    def manifest(self, present: Manifest) -> Manifest:
        """Return the manifest of the log with the backfilled segments included."""
        first = self._following
        return replace(
            present,
            first_base=first.base,
            first_ordinal=first.ordinal,
            previous_term=first.previous_term,
            previous_chain=first.previous_chain,
        )
