"""Decides when a snapshot is taken, and captures the state for it."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from quorumlog.node.machine.part import Saved
from quorumlog.proto import entry_pb2

LOG_PER_SNAPSHOT: Final = 4  # bytes of entries for each byte of snapshot
SEGMENTS_MAX: Final = 16  # the most segments between snapshots, since retention drops them together


class _Frozen(NamedTuple):
    head: entry_pb2.StateSnapshot  # the fields that belong to no part
    parts: Sequence[Saved]


class SnapshotCapture:
    """The state as of one entry, frozen on the event loop and encoded in another thread.

    With 20,000 partitions and 30,000 producer streams, encoding takes half a second, which is too long for
    the loop that handles heartbeats. A capture therefore shares immutable objects with the machine (such as a
    producer's encoded state), and copies the rest.

    The bytes are the same on every node, whatever the machine has applied meanwhile.
    """

    def __init__(self, head: entry_pb2.StateSnapshot, parts: Sequence[Saved]) -> None:
        """`head` is the snapshot without the parts' fields."""
        # Replaced by the encoded bytes in one step, because two threads may encode at the same time.
        self._content: _Frozen | bytes = _Frozen(head, parts)

    @property
    def is_encoded(self) -> bool:
        return isinstance(self._content, bytes)

    def to_bytes(self) -> bytes:
        """Return the StateSnapshot's bytes, in any thread."""
        content = self._content
        if isinstance(content, _Frozen):
            content = self._content = _encoded(content)
        return content


def _encoded(frozen: _Frozen) -> bytes:
    snapshot = entry_pb2.StateSnapshot()
    snapshot.CopyFrom(frozen.head)
    fragments = [fragment for write in frozen.parts for fragment in write(snapshot)]
    return b"".join([snapshot.SerializeToString(deterministic=True), *fragments])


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
        """Start from a loaded snapshot, given its size and the size of the snapshot before it."""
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
        return self._newest if isinstance(self._newest, int) else len(self._newest.to_bytes())

    def made(self, capture: SnapshotCapture) -> None:
        """Record the newest snapshot."""
        self.start(self.newest_bytes, 0)
        self._newest = capture

    def sealed(self) -> None:
        """Free the newest snapshot's memory if it was just written to disk with a sealed segment."""
        if isinstance(self._newest, SnapshotCapture) and self._newest.is_encoded:
            self._newest = self.newest_bytes
