"""Backlog: decides which partitions a read of many serves next, and selects their batches.

All partitions share one log, so the cheapest order is that of the log. A *window* is a stretch of one segment
with the batches that the read's partitions have in it, and is read from the file once:

    segment     | a0 b0 x  c0 a1 | x  b1 a2 x  c1 | a3 ...      x: other readers' batches
    windows     '--- first ------'--- second -----'
    runs         a0 a1, b0, c0    a2, b1, c1

Only the offset index is searched, so a sparse reader pays for its own batches and not for the log between
them. A partition to which a rule of reader.py applies is selected *alone*, as for a fetch.

Log order alone would make a new record wait for the whole backlog. So three kinds of partitions take turns:
those that were caught up, new ones, and those that are behind. One that several windows have passed over gets
a turn alone.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, field
from heapq import heapify, heappop, heappush
from itertools import accumulate, islice
from typing import Final, NamedTuple, TypeAlias

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.yield_budget import YieldBudget
from quorumlog.node.reading.reader import Reader
from quorumlog.node.reading.remote_cache import StillDownloading
from quorumlog.node.reading.selection import MAX_BATCHES, Isolation, Selection, TopicPartition
from quorumlog.proto.batch import ENCODING_KAFKA
from quorumlog.storage.errors import StorageError
from quorumlog.storage.format.offset_index import PackedRows

NO_END: Final = 2**64  # beyond every offset that a request can name

# A turn has no more partitions that were new or caught up. A new consumer of a thousand then gets its first
# records sooner, and decodes them while the node selects the next.
_FRESH_MAX: Final = 200
_PASSED_OVER_MAX: Final = 4  # windows
# A sparse reader's window has at most this many stretches, each of which may need a read from a cold disk.
_STRETCHES_MAX: Final = 128
# A partition first looks up its share of the batches of this size that would fill the turn.
_SMALL_BATCH_BYTES: Final = 256
_AHEAD_ROWS_MIN: Final = 16
_RUN_ROWS_MAX: Final = 8 * MAX_BATCHES
_LOOKUP_US: Final = 15
_SELECT_US: Final = 50
_RUN_US: Final = 20

_LogPosition: TypeAlias = tuple[int, int]  # a segment's base, and a position in its file


@dataclass(slots=True, eq=False)
class Position:
    """How far a read has come in one partition. The read advances `offset`."""

    place: TopicPartition
    offset: int
    end: int = NO_END  # the read needs no batch that begins here or later
    is_new: bool = True  # it has neither had a turn nor been caught up
    is_behind: bool = False  # its last turn left batches unread
    is_alone: bool = False  # its next turn must not be part of a window
    next_at: _LogPosition | None = None  # of its next batch. It only orders the partitions, so it may be old

    @property
    def has_unread(self) -> bool:
        return self.offset < min(self.end, self.place.partition.stable_offset)


class SelectedRun(NamedTuple):
    """Consecutive batches of one partition in a window."""

    position: Position
    rows: PackedRows
    next_offset: int


class Limits(NamedTuple):
    """The size of a turn. It has at least one batch, and may exceed `turn_bytes` by its last."""

    turn_bytes: int
    partition_bytes: int  # of the bodies of each partition
    batch_bytes: int  # what a batch counts besides its body
    run_bytes: int  # what a partition counts besides its batches


@dataclass(slots=True)
class Turn:
    """The batches for one response. Its partitions have left the backlog, until they are added again."""

    base: int = 0  # the segment of the runs
    runs: list[SelectedRun] = field(default_factory=list)
    alone: dict[Position, Selection] = field(default_factory=dict)
    failed: dict[Position, Exception] = field(default_factory=dict)
    downloading: dict[Position, StillDownloading] = field(default_factory=dict)
    size: int = 0  # as the limits count it


def turn_us(partitions: int) -> int:
    """Estimate the work of selecting and sending a turn, when so many partitions have unread batches."""
    return _RUN_US * min(partitions, _FRESH_MAX) + partitions


class Backlog:
    """The partitions of one read that have unread batches. Nothing may change it during `next_turn`."""

    def __init__(self, reader: Reader, *, converts_kafka: bool = False, waits: bool = False) -> None:
        """`converts_kafka`: Kafka batches are selected alone. `waits`: a turn waits for downloads."""
        self._reader = reader
        self._converts_kafka = converts_kafka
        self._waits = waits
        # Each with the number of turns when it was added, so the first has waited longest.
        self._live: dict[Position, int] = {}  # they were caught up
        self._new: dict[Position, int] = {}  # they have had no turn yet
        self._behind: dict[Position, int] = {}
        self._rotation = deque((self._live, self._new, self._behind))
        self._turns = 0  # of the partitions that are behind

    def __len__(self) -> int:
        return len(self._live) + len(self._new) + len(self._behind)

    def __contains__(self, position: Position) -> bool:
        return position in self._live or position in self._new or position in self._behind

    @property
    def has_fresh(self) -> bool:
        """Whether a partition that was new or caught up has batches."""
        return bool(self._live or self._new)

    def add(self, position: Position) -> None:
        """Queue a partition for a turn, unless it is queued."""
        if position in self:
            return
        if position.is_behind:
            self._behind[position] = self._turns
        else:
            (self._new if position.is_new else self._live)[position] = self._turns

    def discard(self, position: Position) -> None:
        for queue in self._rotation:
            queue.pop(position, None)

    def _next_queue(self, *, only_fresh: bool) -> dict[Position, int]:
        for _ in range(len(self._rotation)):
            queue = self._rotation[0]
            self._rotation.rotate(-1)
            if queue and not (only_fresh and queue is self._behind):
                return queue
        return {}

    async def next_turn(self, limits: Limits, *, only_fresh: bool = False) -> Turn:
        """Select the next batches. The turn is empty if the partitions only had to be put in order."""
        queue = self._next_queue(only_fresh=only_fresh)
        is_behind = queue is self._behind
        self._turns += is_behind
        if (oldest := next(iter(queue), None)) is None:
            return Turn()
        is_passed_over = is_behind and self._turns - queue[oldest] > _PASSED_OVER_MAX
        if is_passed_over or len(queue) == 1:  # a single partition has no read to share
            oldest.is_alone = True
        due = list(queue if is_behind else islice(queue, _FRESH_MAX))
        window = _Window(self._reader, limits, len(due), self._converts_kafka)
        await window.locate(due)
        turn = Turn()
        alone = [each for each in due if each.is_alone]
        await self._select_alone(turn, alone, limits, limits.turn_bytes // (2 if window else 1))
        if turn.size < limits.turn_bytes:
            await window.fill(turn)
        for position in (*turn.alone, *turn.failed, *turn.downloading, *(run.position for run in turn.runs)):
            del queue[position]
            position.is_new = False
        return turn

    async def _select_alone(self, turn: Turn, alone: Iterable[Position], limits: Limits, size: int) -> None:
        budget = YieldBudget()
        for position in alone:
            max_bytes = min(limits.partition_bytes, size - turn.size)
            try:
                selected = await self._reader.select(
                    position.place, position.offset, max_bytes, Isolation.COMMITTED, waits=self._waits
                )
            except StillDownloading as missed:
                turn.downloading[position] = missed.with_traceback(None)
            except (Refusal, StorageError) as error:
                turn.failed[position] = error.with_traceback(None)
            else:
                turn.alone[position] = selected
                turn.size += selected.body_bytes + limits.batch_bytes * len(selected.located)
                turn.size += limits.run_bytes
                position.is_behind = selected.next_offset < position.place.partition.stable_offset
            position.is_alone, position.next_at = False, None
            if turn.size >= size:
                return
            await budget.spend(_SELECT_US)


class _Ahead:
    """The next batches of one partition in one segment, and how many of them the window has taken."""

    __slots__ = ("base", "body_bytes", "count", "file_positions", "is_complete", "rows")

    def __init__(self, base: int, rows: PackedRows, *, is_complete: bool) -> None:
        self.base = base
        self.rows = rows
        self.file_positions = rows.column("position")
        self.is_complete = is_complete  # it is not worth looking for more rows
        self.count = 0
        self.body_bytes = 0

    @property
    def next_at(self) -> _LogPosition | None:
        """Where the first batch that is not taken lies, if it is known."""
        return (self.base, self.file_positions[self.count]) if self.count < len(self.file_positions) else None


class _Window:
    """Selects one window: the oldest batches of the plain partitions."""

    def __init__(self, reader: Reader, limits: Limits, partitions: int, converts_kafka: bool) -> None:
        self._reader = reader
        self._limits = limits
        self._converts_kafka = converts_kafka
        each_rows = limits.turn_bytes // _SMALL_BATCH_BYTES // partitions
        self._max_rows = min(max(each_rows, _AHEAD_ROWS_MIN), MAX_BATCHES)
        self._ahead: dict[Position, _Ahead] = {}
        self._heap: list[tuple[_LogPosition, int, Position]] = []  # the number only breaks ties
        self._budget = YieldBudget()
        self._applied_index = reader.applied_index

    def __bool__(self) -> bool:
        return bool(self._heap)

    async def locate(self, positions: Iterable[Position]) -> None:
        """Order the partitions by their next batch, and mark those that have to be selected alone."""
        for number, position in enumerate(positions):
            if position.next_at is None and not position.is_alone:
                ahead = await self._look_ahead(position)
                position.next_at = None if ahead is None else ahead.next_at
            if position.next_at is not None and not position.is_alone:
                self._heap.append((position.next_at, number, position))
        heapify(self._heap)

    async def fill(self, turn: Turn) -> None:
        """Add the window's runs to the turn."""
        if not self._heap:
            return
        (turn.base, _), _, _ = self._heap[0]
        enough = (turn.size + self._limits.turn_bytes + 1) // 2
        unpaid_bytes = min(len(self._heap) * self._limits.run_bytes, self._limits.turn_bytes // 4)
        for _ in range(_STRETCHES_MAX):
            if not self._heap or turn.size >= enough:
                break
            (base, start), _, _ = self._heap[0]
            if base != turn.base:
                break
            # A small batch counts more than its size in the log. A stretch should fit all the same.
            size = (self._limits.turn_bytes - turn.size - unpaid_bytes) * 2 // 5
            await self._take_stretch(turn, start + max(1, size))
            unpaid_bytes = 0
        for position, ahead in self._ahead.items():
            if ahead.count:
                self._finish(turn, position, ahead)

    async def _take_stretch(self, turn: Turn, end: int) -> None:
        """Take the batches that begin before the position `end` in the turn's segment, while they fit."""
        heap, until = self._heap, (turn.base, end)
        while heap and heap[0][0] < until and turn.size < self._limits.turn_bytes:
            _, number, position = heappop(heap)
            if (ahead := self._ahead.get(position) or await self._look_ahead(position)) is None:
                continue
            may_take_more = True
            if ahead.base == turn.base:
                while not ahead.is_complete and ahead.file_positions[-1] < end:
                    await self._look_further(position, ahead)
                may_take_more = self._take(turn, ahead, bisect_left(ahead.file_positions, end))
            position.next_at = ahead.next_at
            if may_take_more and position.next_at is not None:
                heappush(heap, (position.next_at, number, position))

    def _take(self, turn: Turn, ahead: _Ahead, count: int) -> bool:
        """Take a partition's first `count` batches. Return False if a limit has cut them short."""
        limits = self._limits
        if count <= ahead.count:
            return True
        sizes = ahead.rows.column("body_size")[ahead.count : count]
        wanted = len(sizes)
        partition_left = limits.partition_bytes - ahead.body_bytes
        turn_left = limits.turn_bytes - turn.size
        body_bytes = sum(sizes)
        if body_bytes > partition_left or body_bytes + wanted * limits.batch_bytes > turn_left:
            for_partition = bisect_right(list(accumulate(sizes)), partition_left)
            for_turn = bisect_right(list(accumulate(each + limits.batch_bytes for each in sizes)), turn_left)
            sizes = sizes[: max(min(for_partition, for_turn), 0 if ahead.count else 1)]
            body_bytes = sum(sizes)
        turn.size += body_bytes + len(sizes) * limits.batch_bytes + (0 if ahead.count else limits.run_bytes)
        ahead.count += len(sizes)
        ahead.body_bytes += body_bytes
        return len(sizes) == wanted

    def _finish(self, turn: Turn, position: Position, ahead: _Ahead) -> None:
        has_changed = self._reader.applied_index != self._applied_index  # the selection may have yielded
        if has_changed and not self._reader.is_plain(position.place, position.offset):
            position.is_alone = True
            return
        rows = ahead.rows.first(ahead.count)
        next_offset = rows.next_offset
        position.is_behind = next_offset < position.place.partition.next_offset
        turn.runs.append(tuple.__new__(SelectedRun, (position, rows, next_offset)))

    async def _look_ahead(self, position: Position) -> _Ahead | None:
        if (found := await self._rows(position, position.offset)) is None:
            position.is_alone = True
            return None
        base, rows = found
        ahead = self._ahead[position] = _Ahead(base, rows, is_complete=len(rows) < self._max_rows)
        return ahead

    async def _look_further(self, position: Position, ahead: _Ahead) -> None:
        ahead.is_complete = True
        if len(ahead.rows) >= _RUN_ROWS_MAX or (offset := ahead.rows.next_offset) >= position.end:
            return
        if (found := await self._rows(position, offset)) is None:
            return
        base, rows = found
        if base == ahead.base:
            ahead.rows = PackedRows.joined([ahead.rows, rows])
            ahead.file_positions += rows.column("position")
            ahead.is_complete = len(rows) < self._max_rows

    async def _rows(self, position: Position, offset: int) -> tuple[int, PackedRows] | None:
        await self._budget.spend(_LOOKUP_US)
        max_rows = min(self._max_rows, position.end - offset)  # each batch has at least one offset
        if (found := await self._reader.plain_rows(position.place, offset, max_rows)) is None:
            return None
        _, rows = found
        return None if self._converts_kafka and ENCODING_KAFKA in rows.column("encoding") else found
