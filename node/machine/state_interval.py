"""Decides at which segment rolls a snapshot is written.

A 100 MB snapshot for each 64 MiB segment would more than double the disk writes. So the log grows by four
times the snapshot's size before the next one is taken. A restart replays at most that much, plus one segment.

All replicas decide alike. Entries and snapshots have the same sizes everywhere, and each snapshot records the
size of its predecessor, so a replica that starts from it continues like the others. The predecessor's size is
the one that counts, because the newest snapshot may not be encoded yet.
"""

from __future__ import annotations

from typing import Final

from quorumlog.node.machine.snapshot import SnapshotCapture

LOG_PER_SNAPSHOT: Final = 4  # bytes of entries for each byte of snapshot
SEGMENTS_MAX: Final = 16  # without a snapshot: retention drops them together


class SnapshotInterval:
    """Decides at which segment rolls a snapshot is written.

    A 100 MB snapshot for each 64 MiB segment would more than double the disk writes. So the log grows by four
    times the snapshot's size before the next one is taken. A restart replays at most that much, plus one
    segment.

    All replicas decide alike. Entries and snapshots have the same sizes everywhere, and each snapshot records
    the size of its predecessor, so a replica that starts from it continues like the others. The predecessor's
    size is the one that counts, because the newest snapshot may not be encoded yet.
    """

    def __init__(self) -> None:
        self._previous_bytes = 0  # size of the snapshot before the newest
        self._newest: SnapshotCapture | int = 0  # or only its size, once that is known
        self._log_bytes = 0  # since the newest snapshot
        self._segments = 0

    def start(self, previous_bytes: int, newest_bytes: int) -> None:
        """Start from a snapshot of that size, and the size that it records for its predecessor."""
        self._previous_bytes, self._newest = previous_bytes, newest_bytes
        self._log_bytes = self._segments = 0

    def is_due(self, segment_bytes: int) -> bool:
        """Return whether a snapshot is due, now that a segment has ended."""
        self._log_bytes += segment_bytes
        self._segments += 1
        is_enough = self._log_bytes >= LOG_PER_SNAPSHOT * self._previous_bytes
        return is_enough or self._segments >= SEGMENTS_MAX

    @property
    def newest_bytes(self) -> int:
        """The size of the newest snapshot."""
        return self._newest if isinstance(self._newest, int) else len(self._newest.to_bytes())

    def made(self, capture: SnapshotCapture) -> None:
        """Record the newest snapshot."""
        self.start(self.newest_bytes, 0)
        self._newest = capture

    def sealed(self) -> None:
        """Release the newest snapshot if it is among the segment's files that were just written."""
        if isinstance(self._newest, SnapshotCapture) and self._newest.is_encoded:
            self._newest = self.newest_bytes
