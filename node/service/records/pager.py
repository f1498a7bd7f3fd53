"""Pager: fills a response with the next records of a read, from one partition or from several in turn.

All batches of a page are selected before any is loaded. So a page reserves its buffer space once, and holds
none while it waits for the object store.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass, field
from typing import Final

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.yield_budget import YieldBudget
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.selection import DEFAULT_BYTES, MAX_BATCHES, Selection
from quorumlog.node.requests.call import deadline_of
from quorumlog.node.service.records.key_pager import fill_with_key
from quorumlog.node.service.records.log_order import LogOrder
from quorumlog.node.service.records.unpacking import Page, Unpacker
from quorumlog.node.service.topic_read import TopicRead
from quorumlog.proto.records_pb2 import ConsumeRecordsRequest, ConsumeRecordsResponse
from quorumlog.storage.errors import StorageError

RECORDS_MAX: Final = 10_000  # in a response: about 30 ms of conversion
# Records take more space than their batches. This allows 2 MiB, well within gRPC's default limit of 4 MiB.
_GROWTH: Final = 2
_SHARED_BYTES_MAX: Final = 16 << 10  # any response may be this large, however low the buffer space is
_SELECTING_S: Final = 0.5  # after this, a page takes no further partition: each may need a download
_PARTITION_US: Final = 100  # to select or load the batches of one partition


@dataclass(slots=True)
class Draft:
    """A response whose records have not been authorized and charged yet."""

    response: ConsumeRecordsResponse = field(default_factory=ConsumeRecordsResponse)
    reached: dict[int, int] = field(default_factory=dict)  # the new offsets, in the order of reading
    chosen: Sequence[Selection] = ()  # what it was made of
    begun: Set[int] = frozenset()  # the partitions that it has removed from the read's `unbegun`
    before: Mapping[int, int] | None = None  # the read's offsets, if they are not those of `chosen`


class Pager:
    """Builds the pages of all reads of one node."""

    def __init__(self, raft_group: RaftGroup) -> None:
        self._raft_group = raft_group
        self._reader = raft_group.reader
        self._encoder = raft_group.encoder
        self._excerpts = raft_group.excerpts
        self._unpacker = Unpacker(raft_group.conversions.reads)
        # The last small page, which all readers at a topic's end request. The next entry outdates it.
        self._shared_key: object = None
        self._shared = Draft()

    async def next(
        self, read: TopicRead, request: ConsumeRecordsRequest, order: LogOrder | None = None
    ) -> Draft:
        """Return the records at the read's position, and advance it. This never waits for appends.

        The partitions take turns, unless a stream passes its `order` and the node has memory for that.
        """
        await read.pace()
        read.skip_deleted_starts()
        while True:
            try:
                return await (
                    self._next(read, request, order) if read.key is None else self._next_of_key(read, request)
                )
            except (Refusal, StorageError):
                if not read.skip_deleted_starts():  # retention may have passed one while the page was loading
                    raise

    async def _next_of_key(self, read: TopicRead, request: ConsumeRecordsRequest) -> Draft:
        draft, unbegun = Draft(before=dict(read.offsets)), set(read.unbegun)
        size = min(_GROWTH * DEFAULT_BYTES, read.call.share())
        draft.chosen = await fill_with_key(self._raft_group, read, draft.response, max_records(request), size)
        draft.begun = unbegun - read.unbegun
        for record in () if request.with_append_times else draft.response.records:
            record.append_time_ms = 0
        return draft

    async def _next(self, read: TopicRead, request: ConsumeRecordsRequest, order: LogOrder | None) -> Draft:
        count = max_records(request)
        chosen = await (
            order.select(count) if order is not None and order.reserve() else _select(read, count)
        )
        if request.exact and not any(each.begins_at_offset for each in chosen):
            return Draft()
        parts = [(each.place.key, each.offset, _end(read, each), each.applied_index) for each in chosen]
        key = parts, max_records(request), request.exact, request.with_append_times
        if key == self._shared_key:
            draft = _copy(self._shared)
        else:
            draft = await self.unpack(read, request, await self._narrowed(read, chosen, count))
            is_small = _size(chosen) <= _SHARED_BYTES_MAX and draft.response.ByteSize() <= _SHARED_BYTES_MAX
            if is_small:
                self._shared_key, self._shared = key, _copy(draft)
        draft.chosen = chosen
        _advance(read, draft)
        return draft

    async def unpack(
        self, read: TopicRead, request: ConsumeRecordsRequest, chosen: Sequence[Selection]
    ) -> Draft:
        """Convert the selected batches until the page is full."""
        draft, budget = Draft(chosen=chosen), YieldBudget()
        max_bytes = min(_GROWTH * DEFAULT_BYTES, read.call.share())
        page = Page(0, range(0), max_records(request), max_bytes, draft.response, request.with_append_times)
        await read.call.reserve(_size(chosen))
        together = await self._encoder.batches_together(chosen, lambda _: True) if len(chosen) > 1 else [None]
        for selected, loaded in zip(chosen, together, strict=False):
            batches = loaded or await self._encoder.batches(selected, merges=True)
            end = selected.offset + 1 if request.exact else _end(read, selected)
            page.partition, page.offsets = selected.place.number, range(selected.offset, end)
            reached = max(selected.offset, await self._unpacker.fill(page, batches))
            draft.reached[page.partition] = min(reached, end)
            if reached < end:
                break
            await budget.spend(_PARTITION_US)
        return draft

    async def finish(self, read: TopicRead, draft: Draft) -> bytes | None:
        """Serialize and authorize a response. Count it against buffer space, quota and traffic.

        If any of its records were deleted meanwhile, move the read back to before the page, and return None.
        """
        message = draft.response.SerializeToString()
        if count := len(draft.response.records):
            await read.call.reserve(len(message))
        read.authorize()
        before = draft.before or {each.place.number: each.offset for each in draft.chosen}
        read.check_deletes(before)
        if count and any(map(self._reader.is_outdated, draft.chosen)):
            read.rewind(before, draft.begun)
            await read.call.reserve(0)  # the next page may wait for records
            return None
        read.count_sent(count, len(message))
        return message

    async def _narrowed(self, read: TopicRead, chosen: list[Selection], count: int) -> list[Selection]:
        """Narrow the last selection down to the records that fit the page. The others fit whole."""
        if not chosen:
            return chosen
        *others, last = chosen
        count -= sum(_count(read, each) for each in others)
        narrowed = self._excerpts.narrow_now(last, count)
        if narrowed is None:
            await read.call.reserve(last.size)  # indexing loads whole batches
            narrowed = await self._excerpts.narrow(last, count)
        return [*others, narrowed]


def max_records(request: ConsumeRecordsRequest) -> int:
    return 1 if request.exact else min(request.max_records, RECORDS_MAX) or RECORDS_MAX


async def _select(read: TopicRead, records_left: int) -> list[Selection]:
    """Select batches from the unread partitions in turn, until they fill a page."""
    chosen: list[Selection] = []
    bytes_left, batches_left = min(DEFAULT_BYTES, read.call.share()), MAX_BATCHES
    budget, deadline = YieldBudget(), deadline_of(read.call, _SELECTING_S)
    for number in read.unread():
        try:
            selected = await read.select(number, bytes_left, min(records_left, batches_left))
        except (Refusal, StorageError):
            if not chosen:
                raise
            break  # the error ends the read when this partition is the first of a page
        selected = selected.first_records(records_left)
        if chosen and selected.body_bytes > bytes_left:  # only a page's first batch may have any size
            break
        chosen.append(selected)
        records_left -= _count(read, selected)
        bytes_left -= selected.size
        batches_left -= len(selected.located) or 1
        if min(records_left, bytes_left, batches_left) <= 0 or deadline.is_over:
            break
        await budget.spend(_PARTITION_US)
    return chosen


def _advance(read: TopicRead, draft: Draft) -> None:
    """Move the read past a page, and pass the turn on, so that no partition starves."""
    reached = draft.reached
    if read.unbegun:
        draft.begun = {each for each in read.unbegun & reached.keys() if reached[each] > read.offsets[each]}
        read.unbegun -= draft.begun
    read.offsets.update(reached)
    if reached and read.partition is None:
        last = next(reversed(reached))
        # A partition that got only what the others left of this page begins the next one.
        keeps_turn = len(reached) > 1 and reached[last] < read.end_of(last)
        read.turn = last if keeps_turn else (last + 1) % len(read.offsets)


def _end(read: TopicRead, selected: Selection) -> int:
    return max(selected.offset, min(selected.next_offset, read.end_of(selected.place.number)))


def _count(read: TopicRead, selected: Selection) -> int:
    """Return the most records that a selection can add to a page."""
    return min(selected.records, _end(read, selected) - selected.offset)


def _size(chosen: Sequence[Selection]) -> int:
    return sum(each.size for each in chosen)


def _copy(draft: Draft) -> Draft:
    copy = Draft(reached=draft.reached)  # a reused message would never free its memory
    copy.response.CopyFrom(draft.response)
    return copy
