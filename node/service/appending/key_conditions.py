"""KeyConditions: proposes a write only if some keys' newest records are still those that its writer has read.

The leader decides this, and the log entry has no guard, because the state machine knows no keys. That is safe
because the leader knows everything that can precede the write:

1. The key index gives the newest record as of an applied entry.
2. The later entries of the log are searched for the key, and so are the proposals at the head of the queue.
3. Without another wait, and in the same term, the write joins that head, where nothing overtakes it.

So only a write of the same key makes a condition fail, and other writes neither wait nor have to be hashed.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import count
from typing import Final, NamedTuple, TypeAlias

from quorumlog.node.base.conversion_budget import INLINE_US
from quorumlog.node.base.decoding import COPIED_BYTES_PER_US
from quorumlog.node.base.leadership import Leadership
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.keys.topic_index import Ranges
from quorumlog.node.machine.topics import Topic
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.freshness import LINEARIZABLE_READ
from quorumlog.node.reading.selection import DEFAULT_BYTES, Isolation
from quorumlog.node.service.appending.key_writes import KeyWrites
from quorumlog.node.service.key_search import KeySearch, Limits, readable_ranges
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.reason import Reason
from quorumlog.proto.records_pb2 import ConsumeRecordsResponse, Record
from quorumlog.proto.service_pb2 import NewestRecord
from quorumlog.raft.base.proposal import Committed, Proposal
from quorumlog.storage.format.frame import Frame

Begin: TypeAlias = Callable[[Proposal, float], Awaitable[Committed]]

_HEAD_BYTES_MAX: Final = 128 << 10  # half an entry, so that conditional writes starve no others
_CHASES_MAX: Final = 3  # then the entries that have arrived meanwhile are searched without a pause
_ENTRY_US: Final = 50
_UNCACHED_US: Final = INLINE_US + 1  # so a thread reads it
_PAUSE_S: Final = 0.05  # for a queued proposal or an open transaction, whose end nothing announces
_INDEXING_S: Final = 3.0  # then the writer retries, and the index is completed in the background


class KeyCondition(NamedTuple):
    topic: Topic
    key: bytes
    newest: NewestRecord

    def holds_for(self, record: Record | None) -> bool:
        expected = self.newest
        if not expected.HasField("offset"):
            return record is None or (expected.or_tombstone and not record.HasField("value"))
        return (
            record is not None
            and (record.partition, record.offset) == (expected.partition, expected.offset)
            and expected.append_time_ms in (0, record.append_time_ms)
        )


class _Undecided(Exception):
    """Something that is in flight may change a key. `index` is its entry, or 0 if it has none."""

    def __init__(self, why: str, index: int = 0) -> None:
        super().__init__(why)
        self.index = index


class KeyConditions:
    """Checks the conditions of writes on the leader. It keeps no state."""

    def __init__(self, raft_group: RaftGroup) -> None:
        self._raft_group = raft_group
        self._consensus = raft_group.consensus
        self._queue = raft_group.conversions.writes

    async def submit(
        self, conditions: Sequence[KeyCondition], proposal: Proposal, deadline: Deadline, begin: Begin
    ) -> Committed:
        """Call `begin`, which must propose without waiting, at a moment when all conditions hold.

        Raises Refusal (GUARD_FAILED) if one does not, even if an earlier attempt of this write is the cause.
        """
        leadership, is_confirmed = Leadership(self._consensus), False
        await self._build_indexes(conditions, deadline)
        while True:
            try:
                failure = await self._check(conditions)
            except _Undecided as undecided:
                await self._wait(undecided, deadline)
                leadership.check()
                continue
            leadership.check()
            if failure is None:
                return await begin(replace(proposal, owner=""), deadline.left_s)
            if is_confirmed:
                raise failure
            # A new or a deposed leader may not have applied the record that the writer has read.
            await self._raft_group.freshness.admit(LINEARIZABLE_READ, deadline)
            is_confirmed = True

    async def _build_indexes(self, conditions: Sequence[KeyCondition], deadline: Deadline) -> None:
        """Scan at the pace of reads. What is written meanwhile is scanned at full speed, to catch up."""
        limit = Deadline.after(deadline.within(_INDEXING_S), deadline.clock)
        for topic in {each.topic.topic_id: each.topic for each in conditions}.values():
            index, ranges = (
                await self._raft_group.keys.of(topic),
                readable_ranges(topic, Isolation.UNCOMMITTED),
            )
            if not await index.cover(ranges, self._raft_group.conversions.reads, limit):
                raise Refusal(
                    Reason.BUSY, f"{topic.name}: the leader is still building the topic's key index; retry"
                )

    async def _wait(self, undecided: _Undecided, deadline: Deadline) -> None:
        if deadline.is_over:
            raise Refusal(Reason.BUSY, f"cannot check the condition on a key yet: {undecided}; retry")
        with suppress(TimeoutError):
            index = undecided.index or self._consensus.applied_index + 1
            await self._consensus.wait_applied(index, deadline.within(_PAUSE_S))

    async def _check(self, conditions: Sequence[KeyCondition]) -> Refusal | None:
        """Return the refusal if a condition fails. If all hold, they do until the caller's next wait."""
        applied_index = self._raft_group.machine.applied_index
        writes = KeyWrites(self._raft_group.encryption)
        for condition in conditions:
            newest = await self._newest(condition)
            if not condition.holds_for(newest):
                return _failed(condition, newest)
            writes.watch(condition.topic.topic_id, condition.key, newest)
        await self._check_in_flight(writes, applied_index)
        return None

    async def _newest(self, condition: KeyCondition) -> Record | None:
        topic = condition.topic
        self._raft_group.reader.check_topic(topic)
        committed = readable_ranges(topic, Isolation.COMMITTED)
        if topic.has_transactions:
            held_back = {
                number: range(each.stable_offset, each.next_offset)
                for number, each in enumerate(topic.partitions)
                if each.first_open is not None
            }
            if (unreadable := await self._last_in(condition, held_back, Isolation.UNCOMMITTED)) is not None:
                raise _Undecided(
                    f"its record at offset {unreadable.offset} waits for an open Kafka transaction"
                )
        return await self._last_in(condition, committed, Isolation.COMMITTED)

    async def _last_in(self, condition: KeyCondition, ranges: Ranges, isolation: Isolation) -> Record | None:
        index = await self._raft_group.keys.of(condition.topic)
        search = KeySearch(
            self._raft_group,
            index,
            condition.key,
            ranges,
            reverse=True,
            isolation=isolation,
            queue=self._queue,
        )
        response = ConsumeRecordsResponse()
        await search.fill(response, Limits(1, DEFAULT_BYTES))
        return response.records[0] if response.records else None

    async def _check_in_flight(self, writes: KeyWrites, checked: int) -> None:
        """Raise _Undecided if a key is changed by an entry after `checked`, or by the head of the queue."""
        for chases in count():
            frames = self._consensus.entries_after(checked)
            work_us = sum(_UNCACHED_US if each is None else _work_us(each.size) for each in frames)
            if chases == _CHASES_MAX or self._queue.allowance.take(work_us):
                break
            for frame in frames:
                checked += 1
                async with self._queue.permit(
                    work_us := _work_us(frame.size) if frame else _UNCACHED_US
                ) as permit:
                    await permit.run(partial(self._check_entry, writes, checked, frame), work_us)
        for index, frame in enumerate(frames, checked + 1):
            self._check_entry(writes, index, frame)
        head = self._consensus.queue_head()
        if sum(each.size for each in head) > _HEAD_BYTES_MAX or any(map(writes.is_in_proposal, head)):
            raise _Undecided("other conditional writes are queued")

    def _check_entry(self, writes: KeyWrites, index: int, cached: Frame | None) -> None:
        if writes.is_in_entry(cached or self._raft_group.log.read(index)):
            raise _Undecided("a write of the key is being replicated", index)


def _work_us(size: int) -> int:
    return _ENTRY_US + size // COPIED_BYTES_PER_US


def _failed(condition: KeyCondition, newest: Record | None) -> Refusal:
    expected, name = condition.newest, condition.topic.name
    wanted = f"the one at {expected.partition}/{expected.offset}" if expected.HasField("offset") else "none"
    actual = "it has none" if newest is None else f"it is at {newest.partition}/{newest.offset}"
    place = {} if newest is None else {"partition": newest.partition, "offset": newest.offset}
    problem = f"{name}: the key has changed: expected its newest record to be {wanted}, but {actual}"
    return Refusal(Reason.GUARD_FAILED, problem, guard="newest", topic=name, **place)
