"""Records/Consume and Records/ConsumeStream: a fetch whose batches are unpacked."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.session_tokens import token_at
from quorumlog.node.base.yield_budget import yield_now
from quorumlog.node.machine.topics import Topic
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.freshness import LINEARIZABLE_READ, WAIT_S
from quorumlog.node.reading.selection import DEFAULT_BYTES, Isolation, Selection, TopicPartition
from quorumlog.node.requests.call import Call, StreamCall, deadline_of, handles, parse
from quorumlog.node.requests.throttle import READING, Throttle
from quorumlog.node.service.authorization import is_restricted_in, require_topic
from quorumlog.node.service.fetch import MAX_WAIT_S, STALE_STREAM_S, FetchService
from quorumlog.node.service.records.immediate import select_immediately
from quorumlog.node.service.records.unpacking import Page, Unpacker
from quorumlog.proto import service_pb2
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.methods import Method
from quorumlog.proto.reason import Reason
from quorumlog.proto.records_pb2 import ConsumeRecordsRequest, ConsumeRecordsResponse

RECORDS_MAX: Final = 10_000  # in a response: about 30 ms of conversion
# Records take more space than their batches. This allows 2 MiB, well within gRPC's default limit of 4 MiB.
_GROWTH: Final = 2
_SHARED_BYTES_MAX: Final = 16 << 10  # any response may be this large, however low the buffer space is
_SKIPPING_S: Final = 1.0  # how long a read passes offsets without records before it reports its progress


@dataclass(frozen=True, slots=True)
class _Cursor:
    """An admitted read. `fetch.offset` is its position."""

    call: Call
    place: TopicPartition
    fetch: service_pb2.FetchRequest
    max_records: int
    request: ConsumeRecordsRequest


class RecordConsumeService:
    """Serves the records of a partition from this node's state."""

    def __init__(self, raft_group: RaftGroup, fetches: FetchService, throttle: Throttle) -> None:
        self._raft_group = raft_group
        self._machine = raft_group.machine
        self._reader = raft_group.reader
        self._encoder = raft_group.encoder
        self._excerpts = raft_group.excerpts
        self._fetches = fetches
        self._throttle = throttle
        self._unpacker = Unpacker(raft_group.conversions.reads)
        # The last small page, which all readers at a partition's end request. The next entry outdates it.
        self._shared_key: tuple[int, ...] = ()
        self._shared = ConsumeRecordsResponse()

    @handles(Method.RECORDS_CONSUME)
    async def consume(self, raw: bytes, call: Call) -> bytes:
        """Return the next records. At the partition's end, wait up to max_wait_ms for new ones."""
        request = await parse(ConsumeRecordsRequest, raw)
        if (message := await self._one_record(request, call)) is not None:
            return message
        cursor = await self._open(request, call)
        if self._throttle.is_active:
            await self._throttle.allow(call.owner, READING, 0)
        wait_s = min(cursor.fetch.max_wait_ms / 1000, MAX_WAIT_S)
        return await self._charged(call, await self._next(cursor, call.time_left_s(wait_s)))

    @handles(Method.RECORDS_CONSUME_STREAM)
    async def consume_stream(self, raw: bytes, call: StreamCall) -> None:
        """Stream records until the caller ends the call. The consistency applies to the first response."""
        request = await parse(ConsumeRecordsRequest, raw)
        cursor = await self._open_stream(request, call)
        wait_s = 0.0  # the first response tells the caller where to resume
        while True:
            if self._throttle.is_active:
                await self._throttle.wait(call.owner, READING, 0)
            await self._send_next(cursor, call, wait_s)
            self._fetches.check_running()
            wait_s = min(request.max_wait_ms / 1000, MAX_WAIT_S) or STALE_STREAM_S

    async def locate(self, request: ConsumeRecordsRequest, call: Call) -> tuple[TopicPartition, int]:
        """Return where a read would start. Raises as the read would, also for a trimmed or lost offset."""
        cursor = await self._open_stream(request, call)
        self._reader.select_now(cursor.place, cursor.fetch.offset, 1, Isolation.COMMITTED)
        return cursor.place, cursor.fetch.offset

    async def read(self, request: ConsumeRecordsRequest, call: Call) -> bytes:
        """Return one response for a listener's own stream. It waits for the quota, but not for records."""
        if self._throttle.is_active:
            await self._throttle.wait(call.owner, READING, 0)
        cursor = await self._open(request, call)
        return await self._charged(call, await self._next(cursor, 0.0))

    async def _one_record(self, request: ConsumeRecordsRequest, call: Call) -> bytes | None:
        """Return the response to a read of one record by its offset, if it has nothing to wait for."""
        if _max_records(request) > 1 or not request.HasField("offset") or _is_linearizable(request):
            return None
        if request.single_partition and request.partition:
            return None
        require_topic(call.caller, self._machine, request.topic)
        partition = None if request.single_partition else request.partition
        selected = select_immediately(
            self._raft_group, request.topic, partition, request.topic_id, request.offset, 1, request.after
        )
        if selected is None:
            return None
        response = ConsumeRecordsResponse()
        await self._unpack(request, call, selected, response)
        if not response.records:
            return None
        self._describe(request, selected.place, response)
        return await self._charged(call, response)

    async def _send_next(self, cursor: _Cursor, call: StreamCall, wait_s: float) -> None:
        offset = cursor.fetch.offset
        response = await self._next(cursor, wait_s)
        if wait_s and response.next_offset == offset:
            self._fetches.check_idle_stream()
            if not cursor.fetch.max_wait_ms:
                return
        message = await self._charged(call, response)
        del response  # a slow reader holds only the bytes, which the response budget counts
        await call.write(message)

    async def _open_stream(self, request: ConsumeRecordsRequest, call: Call) -> _Cursor:
        if request.exact:
            raise Refusal(
                Reason.BAD_REQUEST, "exact: it reads a single record, so it cannot be set for a stream"
            )
        return await self._open(request, call)

    async def _open(self, request: ConsumeRecordsRequest, call: Call) -> _Cursor:
        """Wait until this node meets the request's consistency, and find its first offset."""
        require_topic(call.caller, self._machine, request.topic)
        if request.exact and not request.HasField("offset"):
            raise Refusal(Reason.BAD_REQUEST, "exact: set `offset` too")
        fetch = service_pb2.FetchRequest(
            topic=request.topic,
            topic_id=request.topic_id,
            partition=request.partition,
            max_wait_ms=request.max_wait_ms,
            after=request.after,
            require_current=request.require_current,
        )
        if _is_linearizable(request):
            fetch.consistency = service_pb2.CONSISTENCY_LINEARIZABLE
        is_default = not request.HasField("require_current")
        if is_default:
            # If a slow cluster has made even its leader stale, there is no better node for the caller.
            fetch.require_current = not (request.allow_stale or self._raft_group.consensus.is_leader)
        deadline = deadline_of(call, WAIT_S)
        place = await self._fetches.admit(fetch, deadline)
        if request.single_partition:
            _require_single_partition(place.topic)
        fetch.offset = await self._first_offset(request, place)
        if _may_lag_behind(request, place):
            await self._raft_group.freshness.admit(LINEARIZABLE_READ if is_default else fetch, deadline)
        if is_default:
            fetch.require_current = not request.allow_stale  # for the waits at the end of the partition
        return _Cursor(call, place, fetch, _max_records(request), request)

    async def _first_offset(self, request: ConsumeRecordsRequest, place: TopicPartition) -> int:
        if request.HasField("offset"):
            return request.offset
        if request.HasField("from_time_ms"):
            offset, _ = await self._raft_group.lookups.position_at_time(place, request.from_time_ms)
            return offset
        if request.from_end:
            return place.partition.next_offset
        return place.partition.start_offset

    async def _next(self, cursor: _Cursor, wait_s: float) -> ConsumeRecordsResponse:
        """Read the records at the cursor, and advance it. At the partition's end, wait up to `wait_s`."""
        call = cursor.call
        skipping = deadline_of(call, _SKIPPING_S)
        waiting = Deadline.after(wait_s, skipping.clock)
        response = ConsumeRecordsResponse()
        while selected := await self._fetches.poll(
            cursor.fetch, cursor.place, call, waiting.left_s, cursor.max_records
        ):
            if not cursor.request.exact or selected.begins_at_offset:
                await self._read(cursor, selected.first_records(cursor.max_records), response)
            if cursor.request.exact and not response.records:
                raise _no_record(cursor.place, selected.offset)
            if response.records or (skipping.is_over and waiting.is_over):
                break
            await call.reserve(0)  # frees the space of these batches, because the next poll may wait
            await yield_now()
        if cursor.request.exact and not response.records:
            raise self._not_readable_yet(cursor.place, cursor.fetch.offset)
        response.next_offset = cursor.fetch.offset
        self._describe(cursor.request, cursor.place, response)
        return response

    def _describe(
        self, request: ConsumeRecordsRequest, place: TopicPartition, response: ConsumeRecordsResponse
    ) -> None:
        """Set the fields of a response that describe the partition and this node."""
        topic, partition = place.topic, place.partition
        response.start_offset = partition.start_offset
        response.end_offset = partition.stable_offset
        response.token = token_at(self._machine, self._machine.applied_index)
        response.topic_id = topic.topic_id
        response.partition_count = len(topic.partitions)
        response.has_append_times = request.with_append_times

    def _not_readable_yet(self, place: TopicPartition, offset: int) -> Refusal:
        partition = place.partition
        is_held_back = offset < partition.next_offset
        cause = "a transaction is still open before or at it" if is_held_back else "the partition ends there"
        return Refusal(
            Reason.OFFSET_OUT_OF_RANGE,
            f"{place.topic.name}/{place.number}: offset {offset} is not readable yet: {cause}",
            earliest=partition.start_offset,
            latest=partition.stable_offset,
            token=token_at(self._machine, self._machine.applied_index),
        )

    async def _read(self, cursor: _Cursor, selected: Selection, response: ConsumeRecordsResponse) -> None:
        """Add the records of the selected batches to the response, and advance the cursor."""
        call = cursor.call
        require_topic(call.caller, self._machine, cursor.fetch.topic)  # the permission may have been revoked
        form = cursor.max_records, cursor.request.exact, cursor.request.with_append_times
        key = *cursor.place.key, selected.offset, selected.applied_index, *form
        if key == self._shared_key and not is_restricted_in(call.caller, cursor.place.topic):
            response.CopyFrom(self._shared)
        else:
            await self._unpack(cursor.request, call, await self._narrowed(cursor, selected), response)
            if selected.size <= _SHARED_BYTES_MAX and response.ByteSize() <= _SHARED_BYTES_MAX:
                self._shared_key = key
                self._shared = ConsumeRecordsResponse()  # a reused message would never free its memory
                self._shared.CopyFrom(response)
        cursor.fetch.offset = response.next_offset

    async def _narrowed(self, cursor: _Cursor, selected: Selection) -> Selection:
        if (narrowed := self._excerpts.narrow_now(selected, cursor.max_records)) is not None:
            return narrowed
        await cursor.call.reserve(selected.size)  # indexing loads whole batches
        return await self._excerpts.narrow(selected, cursor.max_records)

    async def _unpack(
        self,
        request: ConsumeRecordsRequest,
        call: Call,
        selected: Selection,
        response: ConsumeRecordsResponse,
    ) -> None:
        max_bytes = min(_GROWTH * DEFAULT_BYTES, call.share())
        await call.reserve(selected.size)
        batches = await self._encoder.batches(selected, merges=True)
        if is_restricted_in(call.caller, selected.place.topic):
            jobs = [service_pb2.FetchedBatch(header=row.header(), body=body) for row, body in batches]
            await self._fetches.require_jobs(call, jobs)
        end = selected.offset + 1 if request.exact else max(selected.offset, selected.next_offset)
        offsets, count = range(selected.offset, end), _max_records(request)
        page = Page(selected.place.number, offsets, count, max_bytes, response, request.with_append_times)
        response.next_offset = await self._unpacker.fill(page, batches)

    async def _charged(self, call: Call, response: ConsumeRecordsResponse) -> bytes:
        """Serialize a response, and count it against the buffer space, the quota and the topic's traffic."""
        message = response.SerializeToString()
        if count := len(response.records):
            await call.reserve(len(message))
            if self._throttle.is_active:
                self._throttle.owe(call.owner, READING, len(message))
            traffic = self._reader.traffic.of(response.topic_id)
            traffic.bytes_out += len(message)
            traffic.records_out += count
        return message


def _max_records(request: ConsumeRecordsRequest) -> int:
    return 1 if request.exact else min(request.max_records, RECORDS_MAX) or RECORDS_MAX


def _is_linearizable(request: ConsumeRecordsRequest) -> bool:
    return request.linearizable or not (request.allow_stale or any(request.after))


def _may_lag_behind(request: ConsumeRecordsRequest, place: TopicPartition) -> bool:
    """Return whether this node would refuse the offset, which may come from a node that is ahead of it."""
    if request.exact and not request.max_wait_ms:
        return request.offset >= place.partition.stable_offset
    return request.offset > place.partition.next_offset


def _require_single_partition(topic: Topic) -> None:
    if (count := len(topic.partitions)) > 1:
        problem = f"partition: topic {topic.name} has {count} partitions; choose one from 0 to {count - 1}"
        raise Refusal(Reason.BAD_REQUEST, problem, partitions=count)


def _no_record(place: TopicPartition, offset: int) -> Refusal:
    problem = (
        f"{place.topic.name}/{place.number} has no record at offset {offset}: it was redacted, compacted "
        "or aborted, or the offset marks the end of a Kafka transaction"
    )
    return Refusal(Reason.NO_RECORD, problem)
