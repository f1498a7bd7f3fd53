"""The Raft log over storage.Log: appending, log matching, truncation, and the commit and applied indexes.

Recent entries are cached in memory for applying and replicating. Older ones are read from their segments.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from quorumlog.proto.checksum import Buffer
from quorumlog.raft.config import RECENT_BYTES
from quorumlog.raft.membership import Members
from quorumlog.storage import format as layout
from quorumlog.storage.errors import Corrupt
from quorumlog.storage.format.frame import Frame
from quorumlog.storage.log import Log

# Always kept, so that a peer that was briefly away, or has a new leader, causes no disk read.
REST_BYTES: Final = 1 << 20
# Memory for the objects of a frame beside its bytes: measured with CPython 3.11 and glibc.
FRAME_COST: Final = 336
PART_COST: Final = 48


def cost_of(frame: Frame) -> int:
    """Return the memory that a cached log entry takes, in bytes."""
    return frame.size + FRAME_COST + len(frame.parts) * PART_COST


class RecentFrames:
    """An in-memory cache of the log's newest entries.

    `cost` is the memory in use, including Python's overhead. Only a single entry may exceed `cost_max`.
    """

    def __init__(self, cost_max: int = RECENT_BYTES) -> None:
        self._cost_max = cost_max
        self._frames: deque[Frame] = deque()
        self.cost = 0

    def __len__(self) -> int:
        return len(self._frames)

    def at(self, index: int) -> Frame | None:
        """Return the entry at `index`, or None if it is not cached."""
        frames = self._frames
        position = index - frames[-1].index - 1 if frames else 0
        return frames[position] if -len(frames) <= position < 0 else None

    def starting_at(self, index: int) -> Iterator[Frame]:
        """Yield the cached entries from `index` to the end of the log. Entry `index` must be cached."""
        first = index - self._frames[0].index
        for number in range(first, len(self._frames)):
            yield self._frames[number]

    def add(self, frame: Frame) -> None:
        """Add the next entry, and evict the oldest if necessary."""
        self._frames.append(frame)
        self.cost += cost_of(frame)
        while self.cost > self._cost_max and len(self._frames) > 1:
            self._drop_first()

    def release(self, index: int) -> None:
        """Evict entries up to `index`, oldest first, until the cache has shrunk to REST_BYTES."""
        while self.cost > REST_BYTES and self._frames[0].index <= index:
            self._drop_first()

    def truncate_from(self, index: int) -> None:
        """Forget the entries from `index` on."""
        while self._frames and self._frames[-1].index >= index:
            self.cost -= cost_of(self._frames.pop())

    def clear(self) -> None:
        """Evict all cached log entries."""
        self._frames.clear()
        self.cost = 0

    def _drop_first(self) -> None:
        self.cost -= cost_of(self._frames.popleft())


# Called with an entry's results once it is applied, or with None if another entry took its index.
AppliedCallback = Callable[[Sequence[object] | None], None]


@dataclass(slots=True)
class Accepted:
    """A passed AppendEntries consistency check: which entries to truncate, and which to append."""

    frames: Sequence[Frame]  # the entries that this log lacks
    truncate_from: int | None  # the first conflicting entry, which must be deleted with all after it
    verified_index: int  # after the append, this log matches the leader's up to here


@dataclass(slots=True)
class Rejected:
    """A failed AppendEntries consistency check. `hint` is the index from which the leader should resend."""

    hint: int


@dataclass(slots=True, eq=False)
class Draft:
    """The payload of an entry that a leader is about to append, before it gets an index and a checksum."""

    kind: int
    parts: Sequence[Buffer]
    size: int  # of the parts together
    rolls: bool = False  # it asks for a new segment, even if the active one is not full


class RaftLog:
    """One node's log, and how far it is committed and applied.

    - applied_index <= commit_index <= last_index, and committed entries are never truncated.
    - An entry is written to its file before it becomes visible here, so the next fsync always covers it.
    - A membership entry takes effect in `members` when it is appended, and is undone if it is truncated (§6).
    """

    def __init__(self, log: Log, members: Members, recent_bytes: int) -> None:
        self.log = log
        self.members = members
        self.commit_index = self.applied_index = 0
        self._callbacks: dict[int, list[tuple[int, AppliedCallback]]] = {}  # by index, with the entry's term
        self._recent = RecentFrames(recent_bytes)
        self._follow_log()

    def start_at(self, base: int) -> None:
        """Take the commit and applied indexes from a snapshot that covers the entries before `base`."""
        self.commit_index = self.applied_index = base - 1
        self._callbacks = {index: each for index, each in self._callbacks.items() if index >= base}

    def read_memberships(self, base: int) -> dict[int, bytes]:
        """Return all membership entries from `base` on, committed or not, by index. Raises Corrupt."""
        indexes = self.log.indexes_of_kind(base, layout.KIND_MEMBERSHIP)
        return {index: bytes(self.log.read(index).payload()) for index in indexes}

    def load_members(self, base: int, state: bytes, memberships: dict[int, bytes]) -> None:
        """Load the snapshot's membership, then the membership entries after it."""
        self.members.restore(base, state)
        for index, payload in memberships.items():
            self.members.appended(index, payload)

    def reset(self, base: int, membership: bytes) -> None:
        """Reset the indexes, the cache and the membership to a snapshot of the entries before `base`."""
        self._recent.clear()
        self._follow_log()
        self.start_at(base)
        self.load_members(base, membership, self.read_memberships(base))

    @property
    def first_index(self) -> int:
        return self.log.first_index

    @property
    def durable_index(self) -> int:
        return self.log.durable_index

    def term_at(self, index: int) -> int | None:
        """Return the term of an entry, or of the one before the log's start; None beyond either end."""
        if index >= self.last_index:
            return self.last_term if index == self.last_index else None
        frame = self._recent.at(index)
        return frame.term if frame is not None else self.log.term_at(index)

    def term_or_none(self, index: int) -> int | None:
        """Like `term_at`, but return None if corruption has made the term unreadable."""
        try:
            return self.term_at(index)
        except Corrupt:
            return None

    def first_index_of_term_at(self, index: int) -> int:
        """Return the first index with the same term as `index`, by binary search."""
        term = self.term_at(index)
        assert term is not None
        low, high = self.first_index, index
        while low < high:
            middle = (low + high) // 2
            if self._term_or_fail(middle) < term:
                low = middle + 1
            else:
                high = middle
        return low

    def frame_at(self, index: int) -> Frame:
        """Return an entry from the cache, or else read it from its segment and verify its checksums."""
        return self._recent.at(index) or self.log.read(index)

    def is_in_memory(self, index: int) -> bool:
        """Return whether an entry is cached in memory."""
        return self._recent.at(index) is not None

    def run_from(self, index: int, max_bytes: int) -> tuple[list[Buffer], int, int]:
        """Return (buffers, count, size) of entries from `index` on: up to `max_bytes`, but at least one."""
        if self._recent.at(index) is None:
            raw, count = self.log.read_raw(index, max_bytes)
            return [raw], count, len(raw)
        buffers: list[Buffer] = []
        size = count = 0
        for frame in self._recent.starting_at(index):
            if count and (size + frame.size > max_bytes or frame.starts_segment):
                break  # at most one new segment per message: the receiver reserves space for one
            buffers.append(frame.header)
            buffers.extend(frame.parts)
            size += frame.size
            count += 1
        return buffers, count, size

    def release(self, index: int) -> None:
        """Let the entry cache evict entries up to `index`, which are applied and replicated."""
        self._recent.release(index)

    def check_append(
        self, previous_index: int, previous_term: int, frames: Sequence[Frame]
    ) -> Accepted | Rejected:
        """Run the AppendEntries consistency check (§5.3) and find the new entries, without writing any.

        Committed entries always match the leader's (§5.4.3). Only a conflict causes a truncation, so a
        delayed message never removes the local entries that follow its last one.
        """
        verified = previous_index + len(frames)
        if previous_index == self.last_index and previous_term == self.last_term:
            return Accepted(frames, None, verified)
        if previous_index < self.commit_index:
            committed = self.commit_index - previous_index
            for frame in frames[:committed]:
                known = self.term_or_none(frame.index)
                assert known is None or known == frame.term, (
                    f"committed entry {frame.index} must not change, but has term {known} here and "
                    f"{frame.term} at the "
                    "leader: a majority lost the entry in a power loss while log.sync was not `always`"
                )
            frames, verified = frames[committed:], max(verified, self.commit_index)
        elif previous_index > self.last_index:
            return Rejected(self.last_index + 1)
        elif self.term_at(previous_index) != previous_term:
            return Rejected(max(self.first_index_of_term_at(previous_index), self.commit_index + 1))
        for number, frame in enumerate(frames):
            if frame.index > self.last_index:
                return Accepted(frames[number:], None, verified)
            if self.term_at(frame.index) != frame.term:
                return Accepted(frames[number:], frame.index, verified)
        return Accepted((), None, verified)

    def truncate_from(self, index: int) -> None:
        """Delete a conflicting entry and all that follow it (§5.3). The files follow in `log.change`."""
        assert index > self.commit_index, (
            f"cannot truncate entry {index}: the log up to entry {self.commit_index} is committed"
        )
        self.log.begin_truncate(index)
        self._recent.truncate_from(index)
        self.members.truncated_from(index)
        self._follow_log()

    def append(self, frames: Sequence[Frame]) -> None:
        """Append entries to the active segment. Raises storage's NoSpace or SyncFailed, as Log.write."""
        self.log.write(frames)  # it asserts that they continue the log
        for frame in frames:
            if frame.kind == layout.KIND_MEMBERSHIP:
                self.members.appended(frame.index, bytes(frame.payload()))
            self.last_index, self.last_term, self._last_chain = frame.index, frame.term, frame.chain
            self._recent.add(frame)

    def append_new(self, draft: Draft, term: int, on_applied: AppliedCallback | None = None) -> Frame:
        """Create an entry from `draft` on the leader, and append it. Raises NoSpace or SyncFailed."""
        flags = layout.STARTS_SEGMENT if self.log.is_segment_empty else 0
        frame = Frame.build(self.last_index + 1, term, draft.kind, draft.parts, flags, self._last_chain)
        self.append((frame,))
        if on_applied is not None:
            self._callbacks.setdefault(frame.index, []).append((term, on_applied))
        return frame

    def commit_to(self, index: int) -> None:
        """Raise the commit index; it never falls."""
        if index > self.commit_index:
            assert index <= self.last_index, f"cannot commit entry {index}: it is beyond the end of the log"
            self.commit_index = index

    def follow_commit(self, leader_commit: int, verified_index: int) -> None:
        """Adopt the leader's commit index, as far as this log is known to match the leader's (Figure 2)."""
        self.commit_to(min(leader_commit, verified_index))

    def advance_applied(self, index: int) -> Sequence[tuple[int, AppliedCallback]]:
        """Mark entry `index` as applied. Return (term, callback) for each proposal made at that index."""
        applied, committed = self.applied_index, self.commit_index
        assert index == applied + 1 <= committed, (index, applied, committed)
        self.applied_index = index
        return self._callbacks.pop(index, ())

    def _term_or_fail(self, index: int) -> int:
        term = self.term_at(index)
        assert term is not None, f"entry {index} is outside the log ({self.first_index}..{self.last_index})"
        return term

    def _follow_log(self) -> None:
        log = self.log
        self.last_index, self.last_term, self._last_chain = log.last_index, log.last_term, log.last_chain
