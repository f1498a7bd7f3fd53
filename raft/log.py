"""RecentFrames: the end of the log in memory, for the peers in step and for applying.

Their bound is the memory that they take, not their bytes on disk: an entry of 100 bytes takes five times as
much here. Frames that every peer in step has, and that are applied here, go soon, down to a rest.

Admission: which part of a leader's message reaches the engine. No I/O.

As shipped the engine truncates everything after the message's previous entry, matching or not, and commits up
to its own last entry. Admission makes both impossible: it advances the previous entry over the entries that
are here already, names the one place where a real conflict begins, and clamps the commit index to what the
message verified.

RaftLog: storage.Log as the engine, the leader and the applier use it. There is no second copy of the log.

pysyncobj sees a list of (command, index, term) that begins with a stub: the entry before the first one that
is kept (index 0 and term 0 if nothing was dropped). It needs indexes and terms only, so it never sees a
command. Recent frames stay in memory (recent_frames.py), for the peers in step and for applying; older ones
are read from their segment.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Final, Protocol

from quorumlog.proto.checksum import Buffer
from quorumlog.raft.engine import ENGINE_NO_OP
from quorumlog.raft.hard_state import HardState
from quorumlog.raft.membership import Members
from quorumlog.storage import format as layout
from quorumlog.storage.errors import Damaged
from quorumlog.storage.frame import Frame
from quorumlog.storage.log import Log

BYTES_MAX: Final = 32 << 20  # the peers' windows and the entries not applied yet, with room to spare
# Stays if no peer in step needs more: a peer that was away for a moment, or has a new leader, needs no file.
REST_BYTES: Final = 1 << 20
# Memory for the objects of a frame beside its bytes: measured with CPython 3.11 and glibc.
FRAME_COST: Final = 336
PART_COST: Final = 48


def cost_of(frame: Frame) -> int:
    """Return the bytes of memory that a frame takes."""
    return frame.size + FRAME_COST + len(frame.parts) * PART_COST


class RecentFrames:
    """Frames of consecutive entries, up to the log's last.

    - `cost` is the sum of all frames here: at most BYTES_MAX, unless there is only one.
    """

    def __init__(self) -> None:
        self._frames: deque[Frame] = deque()
        self.cost = 0

    def __len__(self) -> int:
        return len(self._frames)

    def at(self, index: int) -> Frame | None:
        """Return an entry's frame, or None if it is not here."""
        frames = self._frames
        if not frames or index < frames[0].index or index > frames[-1].index:
            return None
        return frames[index - frames[0].index]

    def starting_at(self, index: int) -> Iterator[Frame]:
        """Yield the frames from that of entry `index`, which is here, to the last."""
        first = index - self._frames[0].index
        for number in range(first, len(self._frames)):
            yield self._frames[number]

    def add(self, frame: Frame) -> None:
        """Take the next entry; the oldest give way."""
        self._frames.append(frame)
        self.cost += cost_of(frame)
        while self.cost > BYTES_MAX and len(self._frames) > 1:
            self._drop_first()

    def release(self, index: int) -> None:
        """Drop entries up to `index`, oldest first, while there is more than the rest."""
        while self.cost > REST_BYTES and self._frames[0].index <= index:
            self._drop_first()

    def truncate_from(self, index: int) -> None:
        """Forget the entries from `index` on."""
        while self._frames and self._frames[-1].index >= index:
            self.cost -= cost_of(self._frames.pop())

    def clear(self) -> None:
        """Forget all."""
        self._frames.clear()
        self.cost = 0

    def _drop_first(self) -> None:
        self.cost -= cost_of(self._frames.popleft())


class LogView(Protocol):
    """Admission's view of the raft_log."""

    @property
    def last_index(self) -> int: ...

    def term_at(self, index: int) -> int | None:
        """Term of an entry that is here, or of the stub before the first; None elsewhere."""

    def first_index_of_term_at(self, index: int) -> int:
        """First index of the run of equal terms that `index` stands in."""


@dataclass(frozen=True, slots=True)
class Accepted:
    """The message may be delivered in this form."""

    previous_index: int
    previous_term: int
    frames: Sequence[Frame]  # those that are new here
    truncate_from: int | None  # a conflict: delete from here first
    commit_index: int  # never beyond what this message verified

    @property
    def verified_index(self) -> int:
        """Up to here this log is the leader's."""
        return self.previous_index + len(self.frames)


@dataclass(frozen=True, slots=True)
class Rejected:
    """The previous entry is not here: the leader should go on from `hint`."""

    hint: int


def check_append(
    log: LogView,
    commit_index: int,
    previous_index: int,
    previous_term: int,
    leader_commit: int,
    frames: Sequence[Frame],
) -> Accepted | Rejected:
    """Decide about an append of the current term's leader.

    Everything committed here is in that leader's log too (leader completeness). So of a message that begins
    at or below the commit index only the part behind it counts: nothing below can be truncated.
    """
    verified = previous_index + len(frames)
    if previous_index < commit_index:
        kept = frames[commit_index - previous_index :]
        for frame in frames[: commit_index - previous_index]:
            known = term_or_none(log, frame.index)
            assert known is None or known == frame.term, (
                f"committed entry {frame.index} is of term {known} here and of {frame.term} at the leader: "
                "a power loss under a weak sync policy took it from a majority"
            )
        previous_index, previous_term, frames = commit_index, _present(log, commit_index), kept
        verified = max(verified, commit_index)
    elif previous_index > log.last_index:
        return Rejected(max(log.last_index, commit_index) + 1)
    elif not matches(log, previous_index, previous_term):
        return Rejected(max(log.first_index_of_term_at(previous_index), commit_index + 1))
    known_count = _count_known(log, frames)
    if known_count:
        previous_index, previous_term = frames[known_count - 1].index, frames[known_count - 1].term
        frames = frames[known_count:]
    conflict = frames[0].index if frames and frames[0].index <= log.last_index else None
    assert conflict is None or conflict > commit_index, f"would truncate committed entry {conflict}"
    return Accepted(previous_index, previous_term, frames, conflict, min(leader_commit, verified))


def matches(log: LogView, previous_index: int, previous_term: int) -> bool:
    """Raft's consistency check: does this log have the entry that a message continues?"""
    return log.term_at(previous_index) == previous_term


def term_or_none(log: LogView, index: int) -> int | None:
    """Return the entry's term; None if it is not here, or lost with the index of a damaged segment."""
    try:
        return log.term_at(index)
    except Damaged:
        return None


def _present(log: LogView, index: int) -> int:
    term = log.term_at(index)
    assert term is not None, f"committed entry {index} is not here"
    return term


def _count_known(log: LogView, frames: Sequence[Frame]) -> int:
    count = 0
    for frame in frames:
        if log.term_at(frame.index) != frame.term:
            break
        count += 1
    return count


@dataclass(slots=True, eq=False)
class Draft:
    """An entry that a leader is about to append. The journal adds index, chain and segment bit."""

    kind: int
    parts: Sequence[Buffer]
    size: int  # of the parts together
    rolls: bool = False  # it starts a segment, even if the active one has room


class RaftLog:
    """See the module.

    - Memory changes only after the file has: every entry that can be read here is in the file, and durable
      after a sync.
    - The recent frames are always a suffix of the log.
    - Term and vote are saved before any message speaks of them (HardState).
    - `members` follows the log: a configuration holds from its append until its truncation.
    """

    def __init__(self, log: Log, hard_state: HardState, members: Members) -> None:
        self.log = log
        self.members = members
        self._hard_state = hard_state
        self._recent = RecentFrames()
        self._follow_log()

    def find_members(self, base: int, state: bytes) -> None:
        """Take the configurations of the log from `base` on, committed or not; `state`: the one before."""
        self.members.restore(base, state)
        for index in self.log.indexes_of_kind(base, layout.KIND_MEMBERSHIP):
            self.members.appended(index, bytes(self.log.read(index).payload()))

    def reset(self, base: int, membership: bytes) -> None:
        """The log or its state was replaced: that configuration holds before entry `base`."""
        self._recent.clear()
        self._follow_log()
        self.find_members(base, membership)

    # For the sender and the applier ----------------------------------------------------------

    @property
    def first_index(self) -> int:
        return self.log.first_index

    @property
    def durable_index(self) -> int:
        return self.log.durable_index

    def term_at(self, index: int) -> int | None:
        """Term of the stub or of an entry; None beyond either end. Never reads an entry."""
        if index >= self.last_index:
            return self.last_term if index == self.last_index else None
        frame = self._recent.at(index)
        return frame.term if frame is not None else self.log.term_at(index)

    def first_index_of_term_at(self, index: int) -> int:
        """First index of the run of equal terms around `index` (bisection: terms never fall)."""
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
        """An entry, from memory or verified from its segment."""
        return self._recent.at(index) or self.log.read(index)

    def is_in_memory(self, index: int) -> bool:
        """Return whether an entry is among the recent frames."""
        return self._recent.at(index) is not None

    def run_from(self, index: int, max_bytes: int) -> tuple[list[Buffer], int, int]:
        """Return (buffers, count, bytes) of whole consecutive frames from `index` on: at least one."""
        if self._recent.at(index) is None:
            raw, count = self.log.read_raw(index, max_bytes)
            return [raw], count, len(raw)
        buffers: list[Buffer] = []
        size = count = 0
        for frame in self._recent.starting_at(index):
            if count and (size + frame.size > max_bytes or frame.starts_segment):
                break  # one segment's start per message: the receiver asks for room for one
            buffers.append(frame.header)
            buffers.extend(frame.parts)
            size += frame.size
            count += 1
        return buffers, count, size

    def release(self, index: int) -> None:
        """Drop recent frames: entries up to `index` are applied here, and the peers in step have them."""
        self._recent.release(index)

    def next_rolls(self, payload_size: int) -> bool:
        """Would an entry that this node appends as a leader start a segment?"""
        return self.log.should_roll(payload_size)

    def truncate_from(self, index: int, commit_index: int) -> None:
        """Delete a conflicting tail. Only admission calls it, and never at or below the commit index."""
        assert index > commit_index, f"truncating {index}, but {commit_index} is committed"
        self.log.truncate_from(index)
        self._recent.truncate_from(index)
        self.members.truncated_from(index)
        self._follow_log()

    def append(self, frames: Sequence[Frame]) -> None:
        """Append entries in one write. Raises storage's NoSpace with nothing changed, or SyncFailed."""
        self.log.append(frames)  # it asserts that they continue the log
        for frame in frames:
            if frame.kind == layout.KIND_MEMBERSHIP:
                self.members.appended(frame.index, bytes(frame.payload()))
            self.last_index, self.last_term, self._last_chain = frame.index, frame.term, frame.chain
            self._recent.add(frame)

    # For the engine --------------------------------------------------------------------------

    def __len__(self) -> int:
        return self.last_index - self.first_index + 2  # with the stub

    def __getitem__(self, item: int) -> tuple[None, int, int]:
        if item == -1:
            return None, self.last_index, self.last_term
        index = self.first_index - 1 + item
        return None, index, self._term_or_fail(index)

    def add(self, command: Any, idx: int, term: int) -> Frame:
        """Frame and append this leader's own entry: a Draft, or the engine's no-op. Raises as `append`."""
        draft: Draft = Draft(layout.KIND_NO_OP, (), 0) if command == ENGINE_NO_OP else command
        flags = layout.STARTS_SEGMENT if draft.rolls or self.log.should_roll(draft.size) else 0
        frame = Frame.build(idx, term, draft.kind, draft.parts, flags, self._last_chain)
        self.append((frame,))
        return frame

    def setCurrentTerm(self, term: int, votedForNodeId: str | None) -> None:
        self._hard_state.save(term, votedForNodeId)

    def getCurrentTerm(self) -> int:
        return self._hard_state.term

    def getVotedForNodeId(self) -> str | None:
        return self._hard_state.vote

    def getRaftCommitIndex(self) -> int:
        return self.first_index - 1  # overwritten at start by the index of the loaded state

    def setRaftCommitIndex(self, raftCommitIndex: int) -> None:
        """Not kept: a persisted commit index lets a node that lost its tail commit entries of its own."""

    def onOneSecondTimer(self) -> None:
        pass

    def _destroy(self) -> None:
        pass

    # Inside ----------------------------------------------------------------------------------

    def _term_or_fail(self, index: int) -> int:
        term = self.term_at(index)
        assert term is not None, f"no term for index {index} in {self.first_index}..{self.last_index}"
        return term

    def _follow_log(self) -> None:
        log = self.log
        self.last_index, self.last_term, self._last_chain = log.last_index, log.last_term, log.last_chain


def total_size(frames: Sequence[Frame]) -> int:
    """Bytes that they take in a segment."""
    return sum(frame.size for frame in frames)
