"""Converts a group of Records requests to one proposal on the leader, and its result to responses."""

from __future__ import annotations

import asyncio
import itertools
import time
from collections.abc import Awaitable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from quorumlog.node.base.conversion_budget import Permit
from quorumlog.node.base.leadership import Leadership
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.session_tokens import token_at
from quorumlog.node.config.node_config import Limits
from quorumlog.node.machine.producer.producer import StreamKey
from quorumlog.node.machine.result import NO_OFFSET, Appended
from quorumlog.node.raft_group.proposals import proposal_of, results_of
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.requests.call import Call, parse
from quorumlog.node.requests.refusal_table import drop_frames
from quorumlog.node.service.appending.append_request import AppendRequest, writable_topic
from quorumlog.node.service.appending.key_conditions import KeyCondition, KeyConditions
from quorumlog.node.service.appending.producers import ProducerService
from quorumlog.node.service.appending.transact import check_command_size
from quorumlog.node.service.authorization import require_topic
from quorumlog.node.service.records.chains import Chains
from quorumlog.node.service.records.conditional import condition_of, records_of
from quorumlog.node.service.records.grouping import groups_of
from quorumlog.node.service.records.packing import Packer
from quorumlog.node.service.records.positions import Placement, responses_to, responses_us
from quorumlog.node.service.records.sequencing import (
    Layout,
    Sequences,
    digest_of,
    producer_id_of,
    topic_deleted,
)
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.batch import BatchError
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.reason import Reason
from quorumlog.proto.records_pb2 import ProduceRecordsRequest, ProduceRecordsResponse
from quorumlog.raft.base.errors import Busy
from quorumlog.raft.base.proposal import Committed, Proposal

_GROUP_US: Final = 40
_REQUEST_US: Final = 10
_BYTES_PER_US: Final = 8  # to convert a request that consists of keys or headers


@dataclass(slots=True)
class _Attempt:
    """What a group keeps while it is replicated."""

    sequences: Sequences | None = None
    placements: list[Placement] = field(default_factory=list)  # of each request
    records: int = 0
    batches: Sequence[StreamKey] = ()
    condition: KeyCondition | None = None


class Appender:
    """Stores Records requests. Their parsed records are held only under a permit."""

    def __init__(
        self, raft_group: RaftGroup, producers: ProducerService, conditions: KeyConditions, limits: Limits
    ) -> None:
        self._raft_group = raft_group
        self._consensus = raft_group.consensus
        self._machine = raft_group.machine
        self._producers = producers
        self._conditions = conditions
        self._limits = limits
        self._chains = Chains(raft_group)
        self._conversions = raft_group.conversions.writes
        self._request_numbers = itertools.count()  # spread the records without a key

    async def append(self, raws: Sequence[bytes], call: Call, left_s: float) -> list[bytes]:
        """Store a prefix of the requests, at least one and usually all, and return their responses.

        A refusal means that none was stored, and does not say which one caused it. If the first request is a
        retry, it gets its first result, whatever has changed since.
        """
        deadline = Deadline.after(left_s, asyncio.get_running_loop().time)
        leadership = Leadership(self._consensus)
        attempt = _Attempt()
        try:
            return await self._append(raws, call, deadline, attempt)
        except (Refusal, BatchError) as error:
            if attempt.sequences is None:
                raise
            drop_frames(error)  # they hold the parsed requests
            # A deposed leader may not know the producer's latest requests.
            await leadership.confirm(deadline.within(self._raft_group.leader_wait_s))
            if not (responses := await self.first_responses(raws[:1], call)):
                raise
            return responses

    async def first_responses(self, raws: Sequence[bytes], call: Call) -> list[bytes]:
        """Return the responses to a group's stored prefix, if its producer has stored nothing since.

        Any node can answer. Only the last of those requests is compared with what was stored. Raises Refusal.
        """
        async with self._conversions.permit(work_us(raws)) as permit:
            requests = [await parse(ProduceRecordsRequest, raw) for raw in raws]
            sequences = self._sequences(requests[0], call)
            if sequences is None or (first := sequences.first_result(requests)) is None:
                return []
            packer, placements = Packer(self._limits, permit), []
            for request in requests[: first.count]:
                topic_id, count = first.layouts[request.topic]
                partitions = await packer.partitions(request, count, sequences.default_key(request))
                placements.append(Placement(topic_id, partitions))
            if (offsets := first.base_offsets(placements)) is None:
                return []
            call.writes.begin()
            common = ProduceRecordsResponse(token=token_at(self._machine, first.raft_index), duplicate=True)
            return await responses_to(placements, offsets, common, permit)

    async def _append(
        self, raws: Sequence[bytes], call: Call, deadline: Deadline, attempt: _Attempt
    ) -> list[bytes]:
        # Leaving a permit does not yield, so the proposal is still prepared from the current state.
        async with self._conversions.permit(work_us(raws)) as permit:
            proposal = await self._convert(raws, call, attempt, permit)
        if proposal is None:
            return [await self._open_producer(call)]
        begin = partial(self._begin, attempt, call)
        if attempt.condition is None:
            committed = await begin(proposal, deadline.left_s)
        else:
            committed = await self._conditions.submit([attempt.condition], proposal, deadline, begin=begin)
        return await self._responses(attempt, committed)

    def _begin(
        self, attempt: _Attempt, call: Call, proposal: Proposal, timeout_s: float
    ) -> Awaitable[Committed]:
        if attempt.sequences is None:
            return call.writes.follow(self._consensus.begin(proposal, timeout_s))
        producer = attempt.sequences.producer
        # A condition holds only at the head of the queue, from where it must not overtake a chain.
        if attempt.condition is not None and self._chains.is_in_flight(producer):
            raise Busy("another attempt of this producer is in flight")
        return call.writes.follow(self._chains.begin(producer, proposal, timeout_s))

    async def _open_producer(self, call: Call) -> bytes:
        if not self._machine.membership:  # it follows the first election at once, and the router retries
            raise Refusal(Reason.NO_LEADER, "the cluster does not have its id yet; retry")
        opened = service_pb2.OpenProducerResponse.FromString(await self._producers.open(b"", call))
        producer_id = producer_id_of(opened.producer_id, self._machine.birth_id)
        return ProduceRecordsResponse(producer_id=producer_id).SerializeToString()

    async def _convert(
        self, raws: Sequence[bytes], call: Call, attempt: _Attempt, permit: Permit
    ) -> Proposal | None:
        """Return the first group's proposal, and fill in `attempt`. None: the request opens a producer."""
        requests = [await parse(ProduceRecordsRequest, raw) for raw in raws]
        first = requests[0]
        _check_purpose(first)
        if first.open_producer:
            return None
        sequences = attempt.sequences = self._sequences(first, call)
        if len(requests) > 1:
            may_group = sequences is None or self._chains.may_start(sequences.producer)
            requests = next(groups_of(requests)) if may_group else [first]
        packer = Packer(self._limits, permit)
        layouts = await self._add_records(requests, call, attempt, packer)
        guards = _guards(first, layouts[first.topic])
        if first.HasField("conditional"):
            topic = self._raft_group.reader.topic(first.topic, layouts[first.topic].topic_id)
            attempt.condition = await condition_of(topic, first.conditional, permit)
        await permit.spend(len(requests) * _REQUEST_US)
        appends = await packer.batches()
        attempt.batches = [(append.topic.topic_id, append.partition) for append in appends]
        await self._check_batches(appends, call, permit)
        if sequences is None:
            return self._proposal(guards, appends, call)
        digest = digest_of(requests, layouts)
        proposal = self._proposal([*guards, sequences.transaction(appends, digest)], appends, call)
        return proposal if len(requests) == 1 else sequences.chained(proposal, len(requests), digest)

    def _sequences(self, first: ProduceRecordsRequest, call: Call) -> Sequences | None:
        if not (first.producer_id or first.sequence):
            return None
        require_topic(call.caller, self._machine, first.topic)
        return Sequences(self._raft_group, first)

    async def _add_records(
        self, requests: Sequence[ProduceRecordsRequest], call: Call, attempt: _Attempt, packer: Packer
    ) -> dict[str, Layout]:
        """Authorize and partition the requests. Return the layouts that all of them have used, by topic."""
        targets = dict.fromkeys([(each.topic, each.partition) for each in requests])
        topics = {name: writable_topic(call.caller, self._raft_group, name, at) for name, at in targets}
        layouts = {name: Layout(topic.topic_id, len(topic.partitions)) for name, topic in topics.items()}
        now_ms = self._consensus.cluster_time_ms or int(time.time() * 1000)
        for request in requests:
            name = request.topic
            if attempt.sequences is None:
                default_key = b"%d" % next(self._request_numbers)
            else:
                default_key = attempt.sequences.default_key(request)
            topic_id, count = layouts[name]
            partitions = await packer.partitions(request, count, default_key)
            await packer.add(topics[name], records_of(request), partitions, now_ms)
            attempt.placements.append(Placement(topic_id, partitions))
            attempt.records += len(partitions)
        return layouts

    async def _check_batches(self, appends: Sequence[AppendRequest], call: Call, permit: Permit) -> None:
        check_command_size("records", len(appends), sum(len(append.body) for append in appends))
        for append in appends:
            if append.needs_contents(call.caller):
                await append.check_contents_with(permit, call.caller, self._raft_group)

    def _proposal(
        self, conditions: Sequence[entry_pb2.Operation], appends: Sequence[AppendRequest], call: Call
    ) -> Proposal:
        if len(appends) == 1 and not conditions:
            return appends[0].proposal(self._raft_group, call.owner)
        operations = [*conditions, *(append.operation(self._raft_group) for append in appends)]
        bodies = tuple(append.body for append in appends)
        return proposal_of(self._raft_group, operations, bodies, owner=call.owner)

    async def _responses(self, attempt: _Attempt, committed: Committed) -> list[bytes]:
        results = [each for each in results_of(committed.result) if isinstance(each, Appended)]
        first, placements = results[0], attempt.placements
        assert len(placements) == 1 or not first.duplicate, "a chain must not meet another attempt"
        if first.base_offset == NO_OFFSET:
            raise topic_deleted()
        offsets = {key: each.base_offset for key, each in zip(attempt.batches, results, strict=True)}
        token = token_at(self._machine, first.raft_index)
        common = ProduceRecordsResponse(token=token, duplicate=first.duplicate)
        async with self._conversions.permit(responses_us(len(placements), attempt.records)) as permit:
            return await responses_to(placements, offsets, common, permit)


def work_us(raws: Sequence[bytes]) -> int:
    """Return an estimate of the time to convert these requests."""
    return _GROUP_US + len(raws) * _REQUEST_US + sum(map(len, raws)) // _BYTES_PER_US


def _check_purpose(request: ProduceRecordsRequest) -> None:
    is_conditional = request.HasField("conditional")
    if request.open_producer and (request.records or is_conditional or request.producer_id):
        raise Refusal(Reason.BAD_REQUEST, "open_producer: send it without records and producer_id")
    if is_conditional and request.records:
        raise Refusal(Reason.BAD_REQUEST, "records, conditional: put all records into `conditional`")
    if not (request.open_producer or records_of(request)):
        name = "conditional.records" if is_conditional else "records"
        raise Refusal(Reason.BAD_REQUEST, f"{name}: expected at least one record")


def _guards(request: ProduceRecordsRequest, layout: Layout) -> list[entry_pb2.Operation]:
    if not request.HasField("expected_end_offset"):
        return []
    if layout.partition_count > 1 and not request.HasField("partition"):
        problem = f"set `partition` too, because {request.topic} has {layout.partition_count} partitions"
        raise Refusal(Reason.BAD_REQUEST, f"expected_end_offset: {problem}")
    end = entry_pb2.EndGuard(
        topic_id=layout.topic_id, partition=request.partition, next_offset=request.expected_end_offset
    )
    return [entry_pb2.Operation(guard=entry_pb2.Guard(end=end))]
