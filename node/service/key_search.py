"""KeySearch: reads a key's records in the order of the log, by verifying the candidates of the key index.

Each partition is read in the order of its offsets. If several have candidates, the next record is the one
with the lowest append time, Raft index and partition. The time comes first because it is the only one that
backups keep.
"""

from __future__ import annotations

import itertools
from bisect import bisect_right, insort
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass
from heapq import heappop, heappush
from typing import Final, TypeAlias

from quorumlog.node.base.conversion_budget import ConversionQueue
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.yield_budget import YieldBudget, yield_now
from quorumlog.node.keys.topic_index import Candidates, Ranges, TopicIndex
from quorumlog.node.machine.topics import Topic
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.selection import DEFAULT_BYTES, Isolation, Selection, TopicPartition
from quorumlog.node.service.records.unpacking import RECORD_BYTES, Page, Unpacker
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.records_pb2 import ConsumeRecordsResponse, Record
from quorumlog.storage.errors import StorageError
from quorumlog.storage.record_index import may_be_indexed

_CANDIDATES_MAX: Final = 512  # of one partition, from one lookup
_CANDIDATES_MIN: Final = 8  # even for one record, because some may be of deleted records
_INTERLEAVED_MAX: Final = 16  # candidates at a time, while another partition may have the next record
_EXCERPT_BYTES: Final = 100 << 10  # loading so much of a batch takes as long as an excerpt for one record
_PAGE_BYTES: Final = 2 * DEFAULT_BYTES
_UNRESERVED_BYTES: Final = 16 << 10
_WINDOW_US: Final = 100

_Order: TypeAlias = tuple[int, ...]  # ascending in the direction of the search; () if it is unknown
_ALONE: Final = (0,)  # the order of the only partition that is left
OnUnreadable: TypeAlias = Callable[[TopicPartition, range], None]


@dataclass(slots=True)
class Limits:
    """What a page may still take."""

    records: int
    size: int
    deadline: Deadline | None = None  # many candidates in a row can be of deleted records
    reserve: Callable[[int], Awaitable[None]] | None = None  # buffer space, for the batches that are loaded


class KeySearch:
    """A search within fixed ranges of offsets. It skips trimmed records, so its caller decides on those."""

    def __init__(
        self,
        raft_group: RaftGroup,
        index: TopicIndex,
        key: bytes,
        ranges: Ranges,
        *,
        reverse: bool = False,
        isolation: Isolation = Isolation.COMMITTED,
        queue: ConversionQueue | None = None,
    ) -> None:
        self.ranges = dict(ranges)  # what is left; a partition that is done has no item
        self.chosen: list[Selection] = []  # that the last page was made of
        self.on_unreadable: OnUnreadable | None = None  # if set, lost and malformed records are skipped
        self._raft_group = raft_group
        self._reader = raft_group.reader
        self._index = index
        self._key = key
        self._reverse = reverse
        self._isolation = isolation
        self._queue = queue or raft_group.conversions.reads
        self._unpacker = Unpacker(self._queue)
        self._candidates: Candidates = {}
        self._has_more: set[int] = set()  # partitions whose lookup has reached its limit
        self._width = _CANDIDATES_MAX  # candidates that are loaded together; it shrinks for large records

    async def fill(self, response: ConsumeRecordsResponse, limits: Limits) -> None:
        """Add the next records, with their append times. An error after the first one ends the page."""
        self.chosen = []
        await self._look_up(self.ranges, limits)
        turns: list[tuple[_Order, int]] = [((), number) for number in sorted(self.ranges)]
        budget = YieldBudget()
        while turns and limits.records > 0 and limits.size > 0:
            _, number = heappop(turns)
            try:
                order = await self._take_turn(number, turns[0][0] if turns else None, response, limits)
            except (Refusal, StorageError):
                if not response.records:
                    raise
                return
            if number in self.ranges:
                heappush(turns, (order, number))
            if limits.deadline is not None and limits.deadline.is_over and turns and turns[0][0]:
                return
            await budget.spend(_WINDOW_US)

    async def _look_up(self, ranges: Ranges, limits: Limits) -> None:
        ranges, limit = dict(ranges), min(limits.records + _CANDIDATES_MIN, _CANDIDATES_MAX)
        found = await self._index.find(self._key, ranges, limit, self._queue, reverse=self._reverse)
        lost, topic_id = self._raft_group.machine.lost_records, self._index.topic.topic_id
        for number, offsets in ranges.items():
            candidates = found.get(number, [])
            for gap in lost.between((topic_id, number), offsets.start, offsets.stop) if lost.gaps else ():
                if gap.start not in candidates:  # reading it reports the loss
                    insort(candidates, gap.start, key=self._signed)
            if not candidates:
                del self.ranges[number]
                continue
            (self._has_more.add if len(candidates) >= limit else self._has_more.discard)(number)
            self._candidates[number] = candidates[:limit]
            self._narrow(number, candidates[0])

    def _signed(self, number: int) -> int:
        return -number if self._reverse else number

    def _narrow(self, number: int, offset: int) -> None:
        """Make a partition continue with this offset."""
        left = self.ranges[number]
        self.ranges[number] = range(left.start, offset + 1) if self._reverse else range(offset, left.stop)

    def _pass(self, number: int, last: int) -> None:
        """Move a partition past an offset."""
        candidates = self._candidates[number]
        del candidates[: bisect_right(candidates, self._signed(last), key=self._signed)]
        self._narrow(number, candidates[0] if candidates else last + self._signed(1))
        if not (self.ranges[number] and (candidates or number in self._has_more)):
            del self.ranges[number]

    async def _take_turn(
        self, number: int, rival: _Order | None, response: ConsumeRecordsResponse, limits: Limits
    ) -> _Order:
        """Add a partition's next records that precede `rival`. Return a lower bound for those that follow."""
        if not self._candidates[number]:
            await self._look_up({number: self.ranges[number]}, limits)
            return ()
        place, head = TopicPartition(self._index.topic, number), self._candidates[number][0]
        width = min(self._width, limits.records, _CANDIDATES_MAX if rival is None else _INTERLEAVED_MAX)
        try:
            selected, page, last = await self._load(place, width, limits, is_ordered=rival is not None)
        except (Refusal, StorageError) as error:
            if (start := place.partition.start_offset) > head:
                self._pass(number, 0 if self._reverse else start - 1)
                return ()
            return await self._handle(error, place, rival)
        records = page.response.records[:: self._signed(1)]
        orders = self._orders(page)
        count = len(records) if rival is None else bisect_right(orders, rival)
        if count < len(records) or (size := _PAGE_BYTES - page.bytes_left) > limits.size:
            sizes = list(itertools.accumulate(RECORD_BYTES + each.ByteSize() for each in records[:count]))
            fitting = max(bisect_right(sizes, limits.size), 0 if response.records else min(1, count))
            size, count = sizes[-1] if sizes else 0, fitting  # if one does not fit, the page is full
        if count:
            self.chosen.append(selected)
            response.records.extend(records[:count])
        limits.records, limits.size = limits.records - count, limits.size - size
        self._pass(number, last if count == len(records) else records[count].offset - self._signed(1))
        return _ALONE if rival is None else orders[min(count, len(orders) - 1)] if orders else ()

    def _orders(self, page: Page) -> list[_Order]:
        """Return the order of each record, in the direction of the search, if the page has asked for it."""
        pairs = zip(page.response.records, page.raft_indexes or (), strict=False)
        orders = [(record.append_time_ms, raft_index, page.partition) for record, raft_index in pairs]
        return [tuple(map(self._signed, each)) for each in orders[:: self._signed(1)]]

    async def _handle(self, error: Exception, place: TopicPartition, rival: _Order | None) -> _Order:
        """Raise an error, unless it is about records whose turn has not come, or that are to be skipped."""
        head = self._candidates[place.number][0]
        gap = self._raft_group.machine.lost_records.next_gap(place.key, head)
        if gap is None or head not in gap:
            metadata = dict(error.refused.metadata) if isinstance(error, Refusal) else {}
            if "base_offset" not in metadata:  # it is not about a malformed batch
                raise error
            gap = range(int(metadata["base_offset"]), int(metadata["next_offset"]))
            known = gap.start
        else:
            known = gap.stop  # the lost records are not newer than the one after them
        if self.on_unreadable is not None:
            self.on_unreadable(place, gap)
            self._pass(place.number, gap.start if self._reverse else gap.stop - 1)
            return ()
        if rival is not None and known < place.partition.next_offset:
            window = range(max(known, place.partition.start_offset), place.partition.next_offset)
            for _, row in (await self._reader.select_window(place, window[:1])).located[:1]:
                order = tuple(map(self._signed, (row.append_time_ms, row.raft_index, place.number)))
                if order > rival:
                    return order
        raise error

    async def _load(
        self, place: TopicPartition, width: int, limits: Limits, *, is_ordered: bool
    ) -> tuple[Selection, Page, int]:
        """Verify up to `width` candidates. Return their batches, their records, and the last one's offset."""
        candidates, excerpts = self._candidates[place.number], self._raft_group.excerpts
        selected = await self._select(place, range(candidates[0], candidates[0] + 1))
        count = _together(candidates[:width], selected)
        for attempt in itertools.count():
            chosen = candidates[:count][:: self._signed(1)]
            offsets = range(chosen[0], chosen[-1] + 1)
            if count > 1 or attempt:
                selected = await self._select(place, offsets)
            if selected.next_offset >= offsets.stop:
                if limits.reserve is not None and selected.size > _UNRESERVED_BYTES:
                    await limits.reserve(selected.size)
                narrowed = excerpts.narrow_now(selected, len(offsets))
                selected = await excerpts.narrow(selected, len(offsets)) if narrowed is None else narrowed
                batches = await self._raft_group.encoder.batches(selected, merges=True)
                page = Page(place.number, offsets, count, _PAGE_BYTES, ConsumeRecordsResponse(), True)
                page.key, page.candidates, page.raft_indexes = self._key, chosen, [] if is_ordered else None
                if min(await self._unpacker.fill(page, batches), selected.next_offset) >= offsets.stop:
                    break
            self._width = count = max(1, count // 2)
        return selected, page, candidates[count - 1]

    async def _select(self, place: TopicPartition, offsets: range) -> Selection:
        return await self._reader.select(
            place, offsets.start, DEFAULT_BYTES, self._isolation, end=offsets.stop
        )


def _together(candidates: Sequence[int], first: Selection) -> int:
    """Return how many candidates to load with the first: those in its batch, and then consecutive ones."""
    count = 1
    for _, row in first.located:
        batch = range(row.base_offset, row.next_offset)
        count = max(1, sum(1 for _ in itertools.takewhile(batch.__contains__, candidates)))
        if may_be_indexed(row) and count * _EXCERPT_BYTES < row.body_size:
            count = 1
    while count < len(candidates) and abs(candidates[count] - candidates[count - 1]) == 1:
        count += 1
    return count


def readable_ranges(topic: Topic, isolation: Isolation) -> Ranges:
    """Return the offsets of all partitions that have any."""
    ranges = [range(each.start_offset, isolation.end_of(each)) for each in topic.partitions]
    return {number: offsets for number, offsets in enumerate(ranges) if offsets}


async def records_of_key(
    raft_group: RaftGroup,
    topic: Topic,
    key: bytes,
    isolation: Isolation,
    *,
    reverse: bool = False,
    on_unreadable: OnUnreadable | None = None,
) -> AsyncIterator[tuple[TopicPartition, Record]]:
    """Yield the records that a key has now, for the node's own use. It may first have to scan the topic."""
    index, ranges = await raft_group.keys.of(topic), readable_ranges(topic, isolation)
    search = KeySearch(raft_group, index, key, ranges, reverse=reverse, isolation=isolation)
    search.on_unreadable = on_unreadable
    while search.ranges:
        response = ConsumeRecordsResponse()
        await search.fill(response, Limits(_CANDIDATES_MAX, DEFAULT_BYTES))
        for record in response.records:
            yield TopicPartition(topic, record.partition), record
        await yield_now()
