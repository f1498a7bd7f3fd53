"""Lanes: moves delayed jobs on when their time comes: see proto/delays.py.

The copy and the end of the job where it waited are one command, so it is in one place at any moment.

What counts is the retention clock, which follows most of the voters: one wrong clock makes no job come early.
Jobs that came while the leader's clock was ahead begin to wait when the first of them is at the head.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Coroutine
from typing import Any, Final, NamedTuple

from quorumlog.machine.topics import Topic
from quorumlog.node.coordinator.dispatcher import Dispatcher
from quorumlog.node.raft_group.proposals import proposal_of, results_of
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.raft_group.reader import DEFAULT_BYTES, Place
from quorumlog.node.service.queue.settler import Settler, Where
from quorumlog.proto import batch_pb2, entry_pb2, service_pb2
from quorumlog.proto.delays import PARTITIONS, lane_of, stay_ms, topic_of
from quorumlog.storage.errors import Damaged, NotHere
from quorumlog.storage.view import BatchRow

logger = logging.getLogger(__name__)

_PROPOSAL_S: Final = 10.0
_BEHIND_MS: Final = 5_000  # the retention clock may be: it is read once a second, and follows most voters


class _Anchor(NamedTuple):
    """What a clock that is ahead said when this leader first saw a job of that time at the head of a lane."""

    append_time_ms: int
    seen_ms: int

    def began_ms(self, append_time_ms: int) -> int:
        """Return when a later job of the same clock was appended."""
        return self.seen_ms + append_time_ms - self.append_time_ms


class Lanes:
    """See the module."""

    def __init__(
        self,
        raft_group: RaftGroup,
        settler: Settler,
        do: Callable[[Coroutine[Any, Any, None]], asyncio.Task[None]],
    ) -> None:
        """`do`: begin something that may fail."""
        self._raft_group = raft_group
        self._machine = raft_group.machine
        self._settler = settler
        self._do = do
        self._anchors: dict[Where, _Anchor] = {}
        self._moving: dict[Where, asyncio.Task[None]] = {}
        self._clock = 0, 0.0  # the retention clock, and when it was read

    def move_on(self, dispatcher: Dispatcher, now_s: float) -> None:
        """Begin to move the jobs of a queue whose time has come."""
        now_ms = self._now_ms(now_s)
        topic = self._machine.topics.named(topic_of(dispatcher.group.group_id))
        if topic is None or not now_ms:
            return
        for lane in range(1, PARTITIONS):
            try:
                self._look_at(dispatcher, topic, lane, now_ms)
            except (Damaged, NotHere) as error:
                logger.warning("%s/%d: jobs wait there: %s", topic.name, lane, error)

    def _now_ms(self, now_s: float) -> int:
        """Return the time; the retention clock is read once a second."""
        read_ms = self._raft_group.consensus.retention_time_ms
        if read_ms != self._clock[0]:
            self._clock = read_ms, now_s
        return read_ms + int((now_s - self._clock[1]) * 1000) if read_ms else 0

    def _look_at(self, dispatcher: Dispatcher, topic: Topic, lane: int, now_ms: int) -> None:
        partition = dispatcher.partitions.get((topic.topic_id, lane))
        if partition is None:  # the queue has no place there yet
            return
        where = Where(dispatcher.group.group_id, (topic.topic_id, lane), partition.granted_at)
        offset = dispatcher.group.topics[topic.topic_id].offset(lane) or 0
        if where in self._moving or offset >= topic.partitions[lane].next_offset:
            return
        head = self._machine.views.rows(topic.topic_id, lane, offset, 0, 1)
        if not head or self._left_ms(where, head[0][1], now_ms) is not None:
            task = self._moving[where] = self._do(self._move(where, topic, offset, now_ms))
            task.add_done_callback(lambda _: self._moving.pop(where))

    def _left_ms(self, where: Where, row: BatchRow, now_ms: int) -> int | None:
        """Return how long the job at the head has to wait after its stay; None: the stay is not over."""
        began_ms = row.append_time_ms
        if began_ms > now_ms + _BEHIND_MS:  # the clock of the leader of that time was ahead
            anchor = self._anchors.get(where)
            if anchor is None or anchor.began_ms(began_ms) > now_ms:
                anchor = self._anchors[where] = _Anchor(began_ms, now_ms)
            began_ms = anchor.began_ms(began_ms) + _BEHIND_MS  # rather late than early
        wait_ms = row.last_timestamp_ms - row.first_timestamp_ms
        if now_ms < began_ms + stay_ms(where.place[1], wait_ms):
            return None
        return max(0, began_ms + wait_ms - now_ms)

    async def _move(self, where: Where, topic: Topic, offset: int, now_ms: int) -> None:
        """Move the jobs at the head of a lane. Raises Refusal, Damaged, raft.errors."""
        reader = self._raft_group.reader
        selected = reader.select(Place(topic, where.place[1]), offset, DEFAULT_BYTES)
        message = await reader.message(selected)
        fetched = {each.base_offset: each for each in service_pb2.FetchResponse.FromString(message).batches}
        moves, gaps = [], [(offset, selected.gap_end)]  # gaps: of redacted jobs
        for _, row in selected.located:
            left_ms = self._left_ms(where, row, now_ms)
            if left_ms is None:
                break
            if row.base_offset in fetched:
                moves.append(self._move_one(where, topic, fetched[row.base_offset], left_ms))
            gaps.append((offset, row.base_offset if row.base_offset in fetched else row.next_offset))
            offset = row.next_offset
        if gaps := [(first, end) for first, end in gaps if first < end]:
            moves.append(self._settler.settle(where, gaps))
        for result in await asyncio.gather(*moves, return_exceptions=True):
            if isinstance(result, BaseException):
                raise result

    async def _move_one(
        self, where: Where, topic: Topic, fetched: service_pb2.FetchedBatch, left_ms: int
    ) -> None:
        header = batch_pb2.BatchHeader()
        header.CopyFrom(fetched.header)
        header.last_timestamp_ms = header.first_timestamp_ms + left_ms
        header.producer_id = header.producer_epoch = header.sequence = 0
        append = entry_pb2.Append(topic_id=topic.topic_id, partition=lane_of(left_ms), batch=header)
        settle = where.settle_runs([(fetched.base_offset, fetched.base_offset + header.span)])
        settle.require_open = True
        operations = [entry_pb2.Operation(append=append), entry_pb2.Operation(settle=settle)]
        proposal = proposal_of(self._raft_group, operations, (fetched.body,))
        results_of((await self._raft_group.consensus.propose(proposal, _PROPOSAL_S)).result)
