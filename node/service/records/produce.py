"""Records/Produce and Records/ProduceStream: each request is one atomic command."""

from __future__ import annotations

import asyncio
import itertools
import time
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

from quorumlog.node.base.conversion_budget import Permit
from quorumlog.node.base.leadership import Leadership
from quorumlog.node.base.refusal import Refusal, shutting_down
from quorumlog.node.base.session_tokens import token_at
from quorumlog.node.config.node_config import Limits
from quorumlog.node.machine.result import NO_OFFSET, Appended
from quorumlog.node.machine.topics import Topic
from quorumlog.node.raft_group.proposals import proposal_of, results_of
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.requests.admission import Admission, Route
from quorumlog.node.requests.call import Call, StreamCall, WriteRouter, deadline_of, handles, parse
from quorumlog.node.requests.refusal_table import drop_frames
from quorumlog.node.requests.runner import ListenerCall
from quorumlog.node.service.appending.append_request import AppendRequest, writable_topic
from quorumlog.node.service.appending.producers import ProducerService
from quorumlog.node.service.appending.transact import check_command_size
from quorumlog.node.service.authorization import require_topic
from quorumlog.node.service.records.packing import STEP_RECORDS, Packer
from quorumlog.node.service.records.sequencing import SequencedRequest, producer_id_of, topic_deleted
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.batch import BatchError
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.methods import Method
from quorumlog.proto.reason import Reason
from quorumlog.proto.records_pb2 import ProduceRecordsRequest, ProduceRecordsResponse
from quorumlog.raft.base.errors import Busy, NotLeader, RaftError
from quorumlog.raft.base.proposal import Proposal
from quorumlog.storage.errors import StorageError

_REQUEST_US: Final = 50
_BYTES_PER_US: Final = 8  # to convert a request that consists of keys or headers
_POSITION_US: Final = 1
_BUSY_PAUSE_S: Final = 0.5  # each attempt sends the whole request again
_UNSAFE_RETRY: Final = (
    "an earlier attempt of this call failed, and may have been stored; "
    "set producer_id and sequence to make gRPC's retries safe"
)


@dataclass(slots=True)
class _Attempt:
    """What a request keeps while it is replicated. Its parsed records are held only under a permit."""

    sequenced: SequencedRequest | None = None
    partitions: Sequence[int] = ()  # of each record
    batch_partitions: Sequence[int] = ()


class RecordProduceService:
    """Converts the records of a request to batches, and proposes them together."""

    def __init__(
        self,
        raft_group: RaftGroup,
        router: WriteRouter,
        limits: Limits,
        admission: Admission,
    ) -> None:
        self._raft_group = raft_group
        self._consensus = raft_group.consensus
        self._machine = raft_group.machine
        self._router = router
        self._admission = admission
        self._timeout_s = limits.produce_timeout_s
        self._producers = ProducerService(raft_group, router)
        self._limits = limits
        self._conversions = raft_group.conversions.writes
        self._request_numbers = itertools.count()  # spread the records without a key
        self._idle_streams: set[asyncio.Timeout] = set()
        self._is_stopping = False

    def stop(self) -> None:
        """End all streams with SHUTTING_DOWN, each after the response to its request in flight."""
        self._is_stopping = True
        while self._idle_streams:
            self._idle_streams.pop().reschedule(0)

    @handles(Method.RECORDS_PRODUCE)
    async def produce(self, raw: bytes, call: ListenerCall) -> bytes:
        """Append all records, or none."""

        async def apply(left_s: float) -> bytes:
            return await self._admit(raw, call, Route.CALL) or await self._apply(raw, call, left_s)

        # A channel's retry policy applies to all calls, and cannot tell which are safe to repeat.
        try:
            if call.is_resent and not await self._is_repeatable(raw):
                raise Refusal(Reason.OUTCOME_UNKNOWN, _UNSAFE_RETRY)
            with _without_redirects(call):
                return await self._router.submit(Method.RECORDS_PRODUCE, raw, call, apply)
        except (Refusal, RaftError, StorageError):
            if not await self._is_repeatable(raw):
                call.end_retries()  # so that the caller sees this error, and not the one above
            raise

    @handles(Method.RECORDS_PRODUCE_STREAM)
    async def produce_stream(self, _raw: bytes, call: StreamCall) -> None:
        """Serve a stream's requests in turn. If they overlapped, one could be stored after a failed one."""
        await call.accept()
        with _without_redirects(call):
            while (raw := await self._next_request(call)) is not None:
                async with self._unless_stopping():
                    first = await self._admit(raw, call, Route.STREAM)
                await call.write(first or await self._submit_streamed(raw, call))
                call.writes.end_all()
                del raw  # the memory budget no longer counts it

    async def _submit_streamed(self, raw: bytes, call: Call) -> bytes:
        """Route a stream's request as a call of its own, and repeat it while the leader is busy.

        A relayed stream would end with its leader.
        """
        deadline = deadline_of(call, self._timeout_s)
        while True:
            try:
                return await self._router.submit(
                    Method.RECORDS_PRODUCE, raw, call, partial(self._apply, raw, call)
                )
            except (Refusal, Busy) as error:
                is_busy = isinstance(error, Busy) or error.refused.reason is Reason.BUSY
                if not is_busy or deadline.is_over or self._is_stopping:
                    raise
            await asyncio.sleep(_BUSY_PAUSE_S)

    async def _next_request(self, call: StreamCall) -> bytes | None:
        async with self._unless_stopping():
            return await call.read()

    @asynccontextmanager
    async def _unless_stopping(self) -> AsyncIterator[None]:
        """Interrupt a stream's wait with SHUTTING_DOWN if the node stops."""
        if self._is_stopping:
            raise shutting_down()
        idle = asyncio.timeout(None)
        try:
            async with idle:
                self._idle_streams.add(idle)
                yield
        except TimeoutError:
            raise shutting_down() from None
        finally:
            self._idle_streams.discard(idle)

    async def _admit(self, raw: bytes, call: Call, route: Route) -> bytes | None:
        """Wait until a request may be served. Return its response instead if it is a stored one's retry."""

        async def find_first() -> bytes | None:
            with suppress(Refusal):  # the request's own checks report it
                async with self._conversions.permit(_work_us(raw)):
                    sequenced = self._sequenced(await parse(ProduceRecordsRequest, raw), call)
                if sequenced is not None:
                    return await self._first_response(raw, sequenced, call)
            return None

        return (await self._admission.admit_write(call, len(raw), route, find_first)).first

    def _sequenced(self, request: ProduceRecordsRequest, call: Call) -> SequencedRequest | None:
        if not (request.producer_id or request.sequence):
            return None
        require_topic(call.caller, self._machine, request.topic)
        return SequencedRequest(self._raft_group, request)

    async def _is_repeatable(self, raw: bytes) -> bool:
        async with self._conversions.permit(_work_us(raw)):
            request = await parse(ProduceRecordsRequest, raw)
            return bool(request.producer_id) or not request.records

    async def _apply(self, raw: bytes, call: Call, left_s: float) -> bytes:
        """Serve a request on the leader. A retry gets its first result, whatever has changed since."""
        deadline = Deadline.after(left_s, asyncio.get_running_loop().time)
        leadership = Leadership(self._consensus)
        attempt = _Attempt()
        try:
            response = await self._serve(raw, call, deadline, attempt)
        except (Refusal, BatchError) as error:
            if attempt.sequenced is None:
                raise
            drop_frames(error)  # they hold the parsed request
            # A deposed leader may not know the producer's latest requests.
            await leadership.confirm(deadline.within(self._raft_group.leader_wait_s))
            if (first := await self._first_response(raw, attempt.sequenced, call)) is None:
                raise
            return first
        return response.SerializeToString()

    async def _first_response(self, raw: bytes, sequenced: SequencedRequest, call: Call) -> bytes | None:
        """Return the response to a retry of a stored request, or None. Raises Refusal."""
        if (first := sequenced.first_result()) is None:
            return None
        call.writes.begin()
        partitions = await self._partitions(raw, first.partition_count, sequenced.default_key)
        response = await self._response(partitions, first.base_offsets, first.raft_index, is_duplicate=True)
        return response.SerializeToString()

    async def _serve(
        self, raw: bytes, call: Call, deadline: Deadline, attempt: _Attempt
    ) -> ProduceRecordsResponse:
        async with self._conversions.permit(_work_us(raw)) as permit:
            proposal = await self._convert(raw, call, attempt, permit)
        if proposal is None:
            return await self._open_producer(call)
        committed = await call.writes.follow(self._consensus.propose(proposal, deadline.left_s))
        results = [each for each in results_of(committed.result) if isinstance(each, Appended)]
        first = results[0]
        if first.base_offset == NO_OFFSET:
            raise topic_deleted()
        offsets = {
            number: each.base_offset for number, each in zip(attempt.batch_partitions, results, strict=True)
        }
        return await self._response(
            attempt.partitions, offsets, first.raft_index, is_duplicate=first.duplicate
        )

    async def _open_producer(self, call: Call) -> ProduceRecordsResponse:
        if not self._machine.membership:  # it follows the first election at once, and the router retries
            raise Refusal(Reason.NO_LEADER, "the cluster does not have its id yet; retry")
        opened = service_pb2.OpenProducerResponse.FromString(await self._producers.open(b"", call))
        return ProduceRecordsResponse(producer_id=producer_id_of(opened.producer_id, self._machine.birth_id))

    async def _partitions(self, raw: bytes, count: int, default_key: bytes) -> list[int]:
        async with self._conversions.permit(_work_us(raw)) as permit:
            request = await parse(ProduceRecordsRequest, raw)
            return await Packer(self._limits, permit).partitions(request, count, default_key)

    async def _convert(self, raw: bytes, call: Call, attempt: _Attempt, permit: Permit) -> Proposal | None:
        """Return the request's command, and fill in `attempt`. None: the request opens a producer."""
        request = await parse(ProduceRecordsRequest, raw)
        _check_purpose(request)
        if request.open_producer:
            return None
        attempt.sequenced = self._sequenced(request, call)
        if attempt.sequenced is not None:
            default_key = attempt.sequenced.default_key
        else:
            default_key = b"%d" % next(self._request_numbers)
        topic = writable_topic(call.caller, self._raft_group, request.topic, request.partition)
        count = len(topic.partitions)
        operations = _guards(request, topic)
        packer = Packer(self._limits, permit)
        attempt.partitions = await packer.partitions(request, count, default_key)
        now_ms = self._consensus.cluster_time_ms or int(time.time() * 1000)
        appends = await packer.pack(topic, request.records, attempt.partitions, now_ms)
        attempt.batch_partitions = [append.partition for append in appends]
        await self._check_batches(appends, len(request.records), call, permit)
        if attempt.sequenced is not None:
            operations.append(attempt.sequenced.transaction(appends, count))
        return self._proposal(operations, appends, call)

    async def _check_batches(
        self, appends: Sequence[AppendRequest], records: int, call: Call, permit: Permit
    ) -> None:
        check_command_size("records", len(appends), sum(len(append.body) for append in appends))
        for append in appends:
            if append.needs_contents(call.caller):
                await append.check_contents_with(permit, call.caller, self._raft_group, records)

    def _proposal(
        self, conditions: Sequence[entry_pb2.Operation], appends: Sequence[AppendRequest], call: Call
    ) -> Proposal:
        if len(appends) == 1 and not conditions:
            return appends[0].proposal(self._raft_group, call.owner)
        operations = [*conditions, *(append.operation(self._raft_group) for append in appends)]
        bodies = tuple(append.body for append in appends)
        return proposal_of(self._raft_group, operations, bodies, owner=call.owner)

    async def _response(
        self,
        partitions: Sequence[int],
        base_offsets: Mapping[int, int],
        raft_index: int,
        *,
        is_duplicate: bool,
    ) -> ProduceRecordsResponse:
        response = ProduceRecordsResponse(token=token_at(self._machine, raft_index), duplicate=is_duplicate)
        offsets = dict(base_offsets)
        add = response.positions.add
        async with self._conversions.permit(len(partitions) * _POSITION_US) as permit:
            for number, partition in enumerate(partitions, 1):
                add(partition=partition, offset=offsets[partition])
                offsets[partition] += 1
                if not number % STEP_RECORDS:
                    await permit.spend(STEP_RECORDS * _POSITION_US)
        return response


def _work_us(raw: bytes) -> int:
    return _REQUEST_US + len(raw) // _BYTES_PER_US


def _check_purpose(request: ProduceRecordsRequest) -> None:
    if request.open_producer and (request.records or request.producer_id):
        raise Refusal(Reason.BAD_REQUEST, "open_producer: send it without records and producer_id")
    if not (request.open_producer or request.records):
        raise Refusal(Reason.BAD_REQUEST, "records: expected at least one record")


def _guards(request: ProduceRecordsRequest, topic: Topic) -> list[entry_pb2.Operation]:
    if not request.HasField("expected_end_offset"):
        return []
    if len(topic.partitions) > 1 and not request.HasField("partition"):
        problem = f"set `partition` too, because {topic.name} has {len(topic.partitions)} partitions"
        raise Refusal(Reason.BAD_REQUEST, f"expected_end_offset: {problem}")
    end = entry_pb2.EndGuard(
        topic_id=topic.topic_id, partition=request.partition, next_offset=request.expected_end_offset
    )
    return [entry_pb2.Operation(guard=entry_pb2.Guard(end=end))]


@contextmanager
def _without_redirects(call: Call) -> Iterator[None]:
    """Report a leader change as UNAVAILABLE, which gRPC clients retry, unless the caller routes by itself."""
    try:
        yield
    except (NotLeader, Refusal) as error:
        is_redirect = isinstance(error, NotLeader) or error.refused.reason is Reason.NOT_LEADER
        if is_redirect and call.may_forward:
            raise Refusal(Reason.NO_LEADER, "the leader has changed or cannot be reached; retry") from error
        raise
