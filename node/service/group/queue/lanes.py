"""The delayed jobs that were sent below feature level 8, or by a client of 0.8.0, and where to send new ones.

Such a job itself waits in the lanes of a hidden topic, as proto/delays.py describes. It is moved by one
atomic command that appends a copy and acknowledges the original, so it is never lost or duplicated.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.session_tokens import token_at
from quorumlog.node.machine.topics import Topic
from quorumlog.node.raft_group.proposals import PROPOSAL_S, proposal_of, results_of
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.selection import DEFAULT_BYTES, Isolation, TopicPartition
from quorumlog.node.requests.call import Call, WriteRouter, handles, parse
from quorumlog.node.service.group.queue.ack_batcher import AckBatcher, AckTarget
from quorumlog.node.service.group.queue.dispatcher import Dispatcher
from quorumlog.node.service.group.queue.gaps import report_lost_jobs
from quorumlog.node.service.group.queue.timer_lanes import create_lanes
from quorumlog.node.service.group.requests import group_named, settings_of
from quorumlog.proto import batch_pb2, entry_pb2, service_pb2
from quorumlog.proto.delays import PARTITIONS, lane_of, stay_ms, topic_of
from quorumlog.proto.features import Feature
from quorumlog.proto.methods import Method
from quorumlog.proto.reason import Reason
from quorumlog.storage.errors import Corrupt, NotReplicated
from quorumlog.storage.format.offset_index import BatchRow

logger = logging.getLogger(__name__)
pb = service_pb2


class Lanes:
    """Moves due jobs out of the lanes: the internal partitions in which delayed jobs wait."""

    def __init__(
        self,
        raft_group: RaftGroup,
        ack_batcher: AckBatcher,
        spawn: Callable[[Coroutine[Any, Any, None]], asyncio.Task[None]],
    ) -> None:
        """Create the mover of delayed jobs. `spawn` runs a background task and logs its errors."""
        self._raft_group = raft_group
        self._machine = raft_group.machine
        self._ack_batcher = ack_batcher
        self._spawn = spawn
        self._moving: dict[AckTarget, asyncio.Task[None]] = {}

    def forward_due(self, dispatcher: Dispatcher) -> None:
        """Move delayed jobs that have waited long enough to a partition for shorter delays or due jobs."""
        topic = self._machine.topics.named(topic_of(dispatcher.group.group_id))
        if topic is None:
            return
        for lane in range(1, PARTITIONS):
            try:
                self._check_lane(dispatcher, topic, lane)
            except (Corrupt, NotReplicated) as error:
                logger.warning("%s/%d: cannot read delayed jobs: %s", topic.name, lane, error)

    async def flush(self) -> None:
        """Wait for the jobs that are being moved. They may be copies of records that are now redacted."""
        if self._moving:
            await asyncio.wait(self._moving.values())

    def _check_lane(self, dispatcher: Dispatcher, topic: Topic, lane: int) -> None:
        granted_at = dispatcher.granted_at((topic.topic_id, lane))
        if granted_at is None:  # the queue has no position there yet
            return
        where = AckTarget(dispatcher.group.group_id, (topic.topic_id, lane), granted_at)
        offset = dispatcher.group.topics[topic.topic_id].offset(lane) or 0
        if where in self._moving or offset >= topic.partitions[lane].next_offset:
            return
        offset_indexes = self._machine.offset_indexes
        head = self._raft_group.reader.look_up_now(
            lambda: offset_indexes.rows(topic.topic_id, lane, offset, 0, 1)
        )
        if not head or self._left_ms(where, head[0][1]) is not None:
            task = self._moving[where] = self._spawn(self._move(dispatcher.group.name, where, topic, offset))
            task.add_done_callback(lambda _: self._moving.pop(where))

    def _left_ms(self, where: AckTarget, row: BatchRow) -> int | None:
        """Return a delayed job's remaining delay, or None if it is not yet due to leave its partition."""
        waited_ms = self._raft_group.stopwatch.since_entry_ms(row.raft_index, row.append_time_ms)
        wait_ms = row.last_timestamp_ms - row.first_timestamp_ms
        if waited_ms < stay_ms(where.place[1], wait_ms):
            return None
        return max(0, wait_ms - waited_ms)

    async def _move(self, queue: str, where: AckTarget, topic: Topic, offset: int) -> None:
        """Move delayed jobs to the partition for their remaining delay, or for ready jobs if they are due.

        Raises Refusal, Corrupt, raft.errors.
        """
        reader = self._raft_group.reader
        on_lost = partial(report_lost_jobs, queue)
        selected = await reader.select(
            TopicPartition(topic, where.place[1]), offset, DEFAULT_BYTES, Isolation.COMMITTED, on_lost=on_lost
        )
        message = await self._raft_group.encoder.message(selected)
        fetched = {each.base_offset: each for each in service_pb2.FetchResponse.FromString(message).batches}
        moves, gaps = [], [(offset, selected.gap_end)]  # gaps: of redacted jobs
        for _, row in selected.located:
            left_ms = self._left_ms(where, row)
            if left_ms is None:
                break
            if row.base_offset in fetched:
                moves.append(self._move_one(where, topic, fetched[row.base_offset], left_ms))
            gaps.append((offset, row.base_offset if row.base_offset in fetched else row.next_offset))
            offset = row.next_offset
        if gaps := [(first, end) for first, end in gaps if first < end]:
            moves.append(self._ack_batcher.settle(where, gaps))
        for result in await asyncio.gather(*moves, return_exceptions=True):
            if isinstance(result, BaseException):
                raise result

    async def _move_one(
        self, where: AckTarget, topic: Topic, fetched: service_pb2.FetchedBatch, left_ms: int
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
        results_of((await self._raft_group.consensus.propose(proposal, PROPOSAL_S)).result)


class DelayService:
    """Tells senders where a queue's delayed jobs wait."""

    def __init__(self, raft_group: RaftGroup, router: WriteRouter) -> None:
        self._raft_group = raft_group
        self._router = router

    @handles(Method.OPEN_DELAYS)
    async def open(self, raw: bytes, call: Call) -> bytes:
        """Return the hidden topic for delayed jobs if one is needed. Create what is missing."""
        request = await parse(pb.OpenDelaysRequest, raw)
        call.caller.require_group(request.group)
        return await self._router.submit(Method.OPEN_DELAYS, raw, call, partial(self._open, request, call))

    async def _open(self, request: service_pb2.OpenDelaysRequest, call: Call, left_s: float) -> bytes:
        machine = self._raft_group.machine
        settings = settings_of(request.settings, request.dead_letters, self._raft_group, call.caller)
        wanted = entry_pb2.CreateGroup(name=request.group, kind=entry_pb2.GROUP_QUEUE, settings=settings)
        group = await group_named(self._raft_group, wanted, call.caller, left_s)
        if group.kind != entry_pb2.GROUP_QUEUE:
            raise Refusal(Reason.BAD_REQUEST, f"group {group.name} is not a queue")
        name = "" if request.in_own_topic and machine.has(Feature.JOB_TIMERS) else topic_of(group.group_id)
        if name and machine.topics.named(name) is None:
            await create_lanes(self._raft_group, name, left_s)
        return pb.OpenDelaysResponse(
            topic=name,
            token=token_at(machine, machine.applied_index),
            time_ms=self._raft_group.consensus.cluster_time_ms,
        ).SerializeToString()
