"""Records/Consume and Records/ConsumeStream: a fetch whose batches are unpacked."""

from __future__ import annotations

from typing import Final

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.session_tokens import token_at
from quorumlog.node.base.yield_budget import yield_now
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.selection import TopicPartition
from quorumlog.node.requests.call import Call, StreamCall, deadline_of, handles, parse
from quorumlog.node.service.records.cursor import Cursor
from quorumlog.node.service.records.immediate import select_immediately
from quorumlog.node.service.records.key_pager import still_searching
from quorumlog.node.service.records.log_order import LogOrder
from quorumlog.node.service.records.pager import RECORDS_MAX, Draft, Pager, max_records
from quorumlog.node.service.records.start import (
    check_partition_choice,
    is_linearizable,
    start_read,
    wants_cursor,
)
from quorumlog.node.service.topic_read import MAX_WAIT_S, Reads, TopicRead
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.methods import Method
from quorumlog.proto.reason import Reason
from quorumlog.proto.records_pb2 import ConsumeRecordsRequest, ConsumeRecordsResponse

_SKIPPING_S: Final = 1.0  # how long a read passes offsets without records before it reports its progress
_PROGRESS_S: Final = 5.0  # how often a stream that waits for its key reports that it has skipped records


class RecordConsumeService:
    """Serves the records of a topic from this node's state."""

    def __init__(self, raft_group: RaftGroup, reads: Reads) -> None:
        self.pager = Pager(raft_group)
        self._raft_group = raft_group
        self._machine = raft_group.machine
        self._reads = reads

    @handles(Method.RECORDS_CONSUME)
    async def consume(self, raw: bytes, call: Call) -> bytes:
        """Return the next records. If there are none, wait up to max_wait_ms for new ones."""
        request = await parse(ConsumeRecordsRequest, raw)
        if request.until_end:
            raise Refusal(
                Reason.BAD_REQUEST, "until_end: only a stream has an end; check `caught_up` instead"
            )
        if (message := await self._one_record(request, call)) is not None:
            return message
        read = await start_read(self._reads, request, call, is_stream=False)
        await read.quota.allow()
        if read.must_confirm_end and _may_reach_end(read, request):  # first, so that the page is complete
            await read.confirm_end()
        return await self._next(read, request, call.time_left_s(_wait_s(request)))

    @handles(Method.RECORDS_CONSUME_STREAM)
    async def consume_stream(self, raw: bytes, call: StreamCall) -> None:
        """Stream records, without end unless `until_end`. The consistency applies to the first response."""
        request = await parse(ConsumeRecordsRequest, raw)
        check_streamable(request)
        read = await start_read(self._reads, request, call, is_stream=True)
        if read.is_reverse and not request.until_end:
            raise Refusal(
                Reason.BAD_REQUEST, "reverse: it ends at the oldest record, so a stream needs `until_end`"
            )
        # Small pages cover too little of the log to share a read.
        if read.partition is not None or read.key is not None or max_records(request) < RECORDS_MAX:
            await self._stream(read, request, call, None)
            return
        order = LogOrder(self._reads, read)
        try:
            await self._stream(read, request, call, order)
        finally:
            order.release()

    async def _stream(
        self, read: TopicRead, request: ConsumeRecordsRequest, call: StreamCall, order: LogOrder | None
    ) -> None:
        while True:
            await read.quota.wait()
            # A slow reader holds only the bytes, which the response budget counts.
            await call.write(await self._next(read, request, 0.0, order))
            if request.until_end and read.is_caught_up:
                return
            read.check_running()
            if request.max_wait_ms:
                if not await read.wait_for_records(_wait_s(request)):
                    read.check_idle()
            elif read.key is None:
                await read.follow()
            else:
                await _follow_key(read)

    async def _one_record(self, request: ConsumeRecordsRequest, call: Call) -> bytes | None:
        """Return the response to a read of one record by its offset, if it has nothing to wait for."""
        if max_records(request) > 1 or not request.HasField("offset") or is_linearizable(request):
            return None
        if (request.single_partition and request.partition) or wants_cursor(request):
            return None
        self._reads.authorize(call.caller, request.topic)
        partition = (
            request.partition if request.HasField("partition") and not request.single_partition else None
        )
        selected = select_immediately(
            self._raft_group, request.topic, partition, request.topic_id, request.offset, 1, request.after
        )
        if selected is None:
            return None
        is_last = request.offset + 1 >= selected.place.partition.stable_offset
        if is_last and request.require_current and not request.exact:
            return None  # the leader has to confirm the end
        read = TopicRead(self._reads, call, selected.place, request.offset)
        draft = await self.pager.unpack(read, request, [selected])
        if not draft.response.records:
            return None
        read.offsets.update(draft.reached)
        self._describe(read, request, draft.response)
        return await self.pager.finish(read, draft)

    async def _next(
        self, read: TopicRead, request: ConsumeRecordsRequest, wait_s: float, order: LogOrder | None = None
    ) -> bytes:
        """Return the read's next response. If it has caught up, wait up to `wait_s` for records."""
        skipping = deadline_of(read.call, _SKIPPING_S)
        waiting = Deadline.after(wait_s, skipping.clock)
        while True:
            draft = await self._draft(read, request, order, waiting, skipping)
            if (message := await self.pager.finish(read, draft)) is not None:
                return message

    async def _draft(
        self,
        read: TopicRead,
        request: ConsumeRecordsRequest,
        order: LogOrder | None,
        waiting: Deadline,
        skipping: Deadline,
    ) -> Draft:
        draft = Draft()
        while await read.wait_for_records(waiting.left_s):
            draft = await self.pager.next(read, request, order)
            if request.exact and not draft.response.records:
                raise _no_record(read.place(request.partition), request.offset)
            if draft.response.records or (skipping.is_over and waiting.is_over):
                break
            await read.call.reserve(0)  # frees the space of these batches, because the read may wait now
            await yield_now()
        if read.is_reverse and not (draft.response.records or read.is_caught_up or request.until_end):
            raise still_searching(read)
        if order is not None and read.is_caught_up:
            order.release()
        if request.exact and not draft.response.records:
            raise self._not_readable_yet(read.place(request.partition), request.offset)
        if read.must_confirm_end and read.is_caught_up:  # there were fewer records than offsets
            await read.confirm_end()
        self._describe(read, request, draft.response)
        return draft

    def _describe(
        self, read: TopicRead, request: ConsumeRecordsRequest, response: ConsumeRecordsResponse
    ) -> None:
        """Set the fields of a response that describe the read's position, the topic and this node."""
        topic = read.topic
        check_partition_choice(request, topic)  # it may have gained partitions
        if read.partition is not None or len(topic.partitions) == 1:
            partition = topic.partitions[read.partition or 0]
            response.next_offset = read.offsets[read.partition or 0]
            response.start_offset = partition.start_offset
            response.end_offset = partition.stable_offset
            if request.offset > partition.start_offset and not (request.cursor or request.exact):
                response.deletes_since = self._raft_group.encoder.deletes_since(
                    read.place(read.partition or 0), request.offset
                )
        if wants_cursor(request):
            response.caught_up = read.is_caught_up
            response.cursor = str(Cursor.of(self._machine.birth_id, read))
        if read.key is not None:
            response.key, response.in_log_order = read.key, True
        response.token = token_at(self._machine, self._machine.applied_index)
        response.topic_id = topic.topic_id
        response.partition_count = len(topic.partitions)

    def _not_readable_yet(self, place: TopicPartition, offset: int) -> Refusal:
        partition = place.partition
        is_held_back = offset < partition.next_offset
        cause = "a transaction is still open before or at it" if is_held_back else "the partition ends there"
        return Refusal(
            Reason.OFFSET_OUT_OF_RANGE,
            f"{place.topic.name}/{place.number}: offset {offset} is not readable yet: {cause}",
            earliest=partition.start_offset,
            latest=partition.stable_offset,
        )


def check_streamable(request: ConsumeRecordsRequest) -> None:
    """Raise Refusal if the request is only valid for a unary call."""
    if request.exact:
        raise Refusal(Reason.BAD_REQUEST, "exact: it reads a single record, so it cannot be set for a stream")


async def _follow_key(read: TopicRead) -> None:
    """Wait until the read may have records, or has progress to report."""
    reported = dict(read.offsets)
    while not await read.wait_for_records(_PROGRESS_S):
        read.check_idle()
        if read.offsets != reported:
            return


def _may_reach_end(read: TopicRead, request: ConsumeRecordsRequest) -> bool:
    return read.key is not None or sum(map(len, read.unread_ranges().values())) <= max_records(request)


def _wait_s(request: ConsumeRecordsRequest) -> float:
    return min(request.max_wait_ms / 1000, MAX_WAIT_S)


def _no_record(place: TopicPartition, offset: int) -> Refusal:
    problem = (
        f"{place.topic.name}/{place.number} has no record at offset {offset}: it was redacted, compacted "
        "or aborted, it is a queue's private job, or the offset marks the end of a Kafka transaction"
    )
    return Refusal(Reason.NO_RECORD, problem)
