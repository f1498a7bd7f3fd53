"""A leader's view of one peer: nextIndex, matchIndex and flow control. No I/O, no clock.

A peer is in one of three states:

    probe      the leader sends one empty AppendEntries at a time until it finds where the logs match, which
               takes one round trip per conflicting term
    replicate  entries are pipelined, up to a limit of unacknowledged bytes
    snapshot   the peer needs deleted entries, so it is sent a snapshot, one chunk at a time

A new connection starts in the probe state, and the entries that were in flight are presumed lost.
"""

from __future__ import annotations

import enum
import math
from collections import deque
from typing import Final

from quorumlog.proto.invariants import checked
from quorumlog.storage.format.segment_header import SegmentHeader
from quorumlog.storage.format.snapshot import SnapshotFile

WINDOW_BYTES_MAX: Final = 8 << 20  # sent and not yet durable there: about 60 ms of a fast disk
LOST_HEARTBEATS: Final = 10  # a session loses nothing, but a chunk may take this long on a slow link
BATCH_BYTES_MAX: Final = 512 << 10  # per message: 1 MiB messages were slower than 256 KiB in a prototype


class State(enum.StrEnum):
    """How a peer is being replicated to."""

    PROBE = "probe"
    REPLICATE = "replicate"
    SNAPSHOT = "snapshot"


_PROBE, _REPLICATE = State.PROBE, State.REPLICATE  # looking them up is slow in Python 3.11


class SnapshotProgress:
    """The progress of sending a snapshot to one peer over one connection.

    One chunk is in flight, and every reply says how much the peer has. Each heartbeat requests such a reply,
    in case a chunk or its reply was lost.
    """

    def __init__(self, header: SegmentHeader, source: SnapshotFile) -> None:
        self.header = header  # of the segment at which the snapshot begins
        self.source = source
        self.wanted: int | None = None  # position of the piece to send; None: wait for a reply
        self._in_flight = -1  # position of the piece that was sent last
        self._quiet_heartbeats = 0

    def sent(self) -> None:
        """Record that the snapshot chunk that the peer needs next was sent."""
        assert self.wanted is not None
        self._in_flight, self.wanted = self.wanted, None
        self._quiet_heartbeats = 0

    def answered(self, position: int) -> None:
        """Record that the peer has the snapshot's bytes up to `position`, and choose the next chunk."""
        if position != self._in_flight and position < self.source.size:
            self.wanted = position

    def heartbeat(self) -> None:
        """Count a heartbeat without a reply. After LOST_HEARTBEATS, the chunk is presumed lost."""
        self._quiet_heartbeats += 1
        if self._quiet_heartbeats >= LOST_HEARTBEATS:
            self._in_flight = -1


@checked
class Progress:
    """The leader's replication state for one peer in one term.

    - `match` and `next` are Raft's matchIndex and nextIndex. `match` is reset when the peer reconnects.
    - `counted` is the highest matched index that is also durable on the leader. Commits are based on it.
    - While probing for the point where the logs match, only one message is in flight. While replicating,
      sending pauses once WINDOW_BYTES_MAX are unacknowledged.
    """

    def __init__(self, last_index: int) -> None:
        self.state = State.PROBE
        self.match = 0
        self.synced = 0  # in this session: its log is synced up to there, whatever the policy
        self.counted = 0
        self.next = last_index + 1
        self.commit_sent = 0
        self.push_at: float | None = None  # when to send a new commit index without entries
        self.awaited = False  # does a caller there wait for it?
        self.round_seen = 0  # newest round that the peer echoed: evidence for reads
        self.heard_at = -math.inf  # when it replied last
        self.clock_ms = 0  # its wall clock, as it said last; 0: never
        self.clock_read_at = -math.inf
        self.voter = False  # in this session: is its directory one that votes?
        self.lacks_files = False  # are older segments or archive files on their way to it?
        # `match` must reach this to show that the peer keeps up; inf: not known yet.
        self.catch_up_target = math.inf
        self.snapshot: SnapshotProgress | None = None  # in state snapshot, if it can be read
        self._awaiting_probe = False
        self._in_flight: deque[tuple[int, int]] = deque()  # (last index of a message, bytes)
        self._in_flight_bytes = 0
        self._window = WINDOW_BYTES_MAX

    def _check(self) -> None:
        assert 0 <= self.match < self.next, f"nextIndex {self.next} must exceed matchIndex {self.match}"
        in_flight = self._in_flight
        assert self.state is State.REPLICATE or not in_flight, (
            f"a follower in {self.state} must have no entries in flight"
        )
        assert self.state is State.SNAPSHOT or self.snapshot is None, (
            f"a follower in {self.state} must not be sent a snapshot"
        )
        assert self._in_flight_bytes == sum(size for _, size in in_flight), (
            "the count of bytes in flight must equal the total size of the unacknowledged messages"
        )
        if in_flight:
            last_index, last_size = in_flight[-1]
            assert last_index < self.next, f"in-flight entry {last_index} must be below nextIndex {self.next}"
            assert self._in_flight_bytes - last_size < WINDOW_BYTES_MAX, (
                "no entries may be sent to a follower while its flow control window is full"
            )

    def restart(self) -> None:
        """Reset after the peer reconnects: it may have lost sent entries, and even acknowledged ones."""
        self.voter = False
        self.match = 0  # under a weak policy even counted entries may be gone there
        self.synced = 0
        self._become_probe(self.counted + 1)

    @property
    def in_flight_bytes(self) -> int:
        return self._in_flight_bytes

    def may_probe(self) -> bool:
        return self.state is State.PROBE and not self._awaiting_probe

    def may_send(self) -> bool:
        """Return whether the flow control window allows sending more entries."""
        return self.state is _REPLICATE and self._in_flight_bytes < self._window

    def is_due(self, last_index: int, commit_index: int) -> bool:
        """Return whether the peer needs more entries, or a new commit index for its waiting readers."""
        return self.next <= last_index or (self.awaited and self.commit_sent < commit_index)

    def probed(self) -> None:
        self._awaiting_probe = True

    def repeat_probe(self) -> None:
        """Allow the probe for where the peer's log matches ours to be resent, in case it was lost."""
        self._awaiting_probe = False

    def sent(self, last_index: int, size: int) -> None:
        """Record that the entries up to `last_index`, of `size` bytes, were sent to the peer."""
        assert last_index >= self.next
        self.next = last_index + 1
        self._in_flight.append((last_index, size))
        self._in_flight_bytes += size

    def matched(self, index: int) -> None:
        """Record that the peer has acknowledged the entries up to `index`."""
        if index > self.match:
            self.match = index
            self._window = WINDOW_BYTES_MAX
        while self._in_flight and self._in_flight[0][0] <= index:
            self._in_flight_bytes -= self._in_flight.popleft()[1]
        if self.state is _PROBE:
            self.state = State.REPLICATE
            self._awaiting_probe = False
            self.next = self.match + 1
        elif self.next <= self.match:
            self.next = self.match + 1

    def contradicted(self, index: int) -> None:
        """Resend entries from `index` to a peer that has committed an entry which differs from ours.

        That violates Raft's safety, and the peer exits when it receives the conflicting entry.
        """
        self._become_probe(index)
        self.state = State.REPLICATE

    def refused(self) -> None:
        """Slow down after the peer reports a full disk: retry at the next heartbeat, without pipelining."""
        self._become_probe(self.match + 1)
        self._awaiting_probe = True
        self._window = 1

    def reset(self, hint: int, last_index: int) -> bool:
        """Lower nextIndex to `hint` after a rejected AppendEntries. Return False for a stale rejection.

        Messages that were already in flight are rejected too, with the same or a higher hint. Raising
        nextIndex again for those could cause a livelock.
        """
        hint = min(max(hint, self.match + 1), last_index + 1)
        if hint >= self.next:
            return False
        self._become_probe(hint)
        return True

    def become_snapshot(self, snapshot: SnapshotProgress) -> None:
        """Start a snapshot transfer, because the peer lacks deleted entries."""
        self._become_probe(self.next)
        self.state = State.SNAPSHOT
        self.snapshot = snapshot

    def lack_snapshot(self) -> None:
        """Record that the leader cannot read the snapshot that this peer needs; a heartbeat retries it."""
        self._become_probe(self.next)
        self.state = State.SNAPSHOT

    def installed(self) -> None:
        """Resume replication after the snapshot, which the peer has installed or does not need."""
        assert self.snapshot is not None
        # The reply to an earlier probe may have shown meanwhile that the peer holds more.
        self._become_probe(max(self.snapshot.header.base, self.match + 1))

    def _become_probe(self, next_index: int) -> None:
        self.state = State.PROBE
        self.snapshot = None
        self.next = next_index
        self.commit_sent = 0
        self.push_at = None
        self._awaiting_probe = False
        self._in_flight.clear()
        self._in_flight_bytes = 0
