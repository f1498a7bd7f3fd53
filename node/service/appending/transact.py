"""The Transact RPC: appends batches to several partitions atomically, if its guards hold."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from typing import Final

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.session_tokens import token_at
from quorumlog.node.base.yield_budget import YieldBudget
from quorumlog.node.config.node_config import Limits
from quorumlog.node.machine.group.settled import Settled
from quorumlog.node.machine.producer.producer import RECENT_BATCHES
from quorumlog.node.machine.result import NO_OFFSET, Appended, Transacted
from quorumlog.node.raft_group.proposals import proposal_of, results_of
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.requests.admission import Admission, Route
from quorumlog.node.requests.call import Call, WriteRouter, handles, parse
from quorumlog.node.service.appending.append_request import BATCH_US, AppendRequest
from quorumlog.node.service.appending.first_results import stored_batches, stored_transaction
from quorumlog.node.service.appending.key_conditions import KeyCondition, KeyConditions
from quorumlog.node.service.authorization import hiding_names, require_topic
from quorumlog.node.service.group.manager import group_of
from quorumlog.node.service.group.queue.ack_batcher import AckTarget
from quorumlog.node.service.group.requests import offsets_of
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.deadline import Deadline
from quorumlog.proto.methods import Method
from quorumlog.proto.protocol import TRANSACTION_BATCHES_MAX, TRANSACTION_BYTES_MAX
from quorumlog.proto.reason import Reason
from quorumlog.raft.base.proposal import Committed, Proposal

_MIB: Final = 1 << 20


class TransactService:
    """Validates a transaction and proposes it as one command."""

    def __init__(
        self, raft_group: RaftGroup, router: WriteRouter, limits: Limits, admission: Admission
    ) -> None:
        self._raft_group = raft_group
        self._router = router
        self._limits = limits
        self._admission = admission
        self._key_conditions = KeyConditions(raft_group)

    @handles(Method.TRANSACT)
    async def transact(self, raw: bytes, call: Call) -> bytes:
        """Append all batches, or none. Only the leader parses the request."""

        async def apply(left_s: float) -> bytes:
            request = await parse(service_pb2.TransactRequest, raw)
            if request.timeout_ms:
                left_s = min(left_s, request.timeout_ms / 1000)
            return await self._apply(request, len(raw), left_s, call)

        return await self._router.submit(Method.TRANSACT, raw, call, apply)

    async def _apply(
        self, request: service_pb2.TransactRequest, size: int, left_s: float, call: Call
    ) -> bytes:
        _check_size(request)
        find_first = partial(self._first_response, request, call)
        admitted = await self._admission.admit_write(call, size, Route.CALL, find_first)
        if admitted.first is not None:
            return admitted.first
        budget = YieldBudget()
        appends = [await self._append(request, batch, call, budget) for batch in request.batches]
        guards = [self._guard(guard, call) for guard in request.guards]
        conditions = [self._condition(guard) for guard in request.guards if guard.HasField("newest")]
        transaction = entry_pb2.Transaction(
            producer_id=request.producer_id,
            epoch=request.epoch,
            number=request.number,
            digest=request.digest,
            mark=request.mark,
        )
        operations = [
            *(entry_pb2.Operation(guard=guard) for guard in guards),
            entry_pb2.Operation(transaction=transaction),
            *(append.operation(self._raft_group) for append in appends),
        ]
        if request.HasField("commit"):
            operations.append(self._commit(request.commit, call))
        operations += self._settles(request.settles, call)
        bodies = tuple(append.body for append in appends)
        proposal = proposal_of(self._raft_group, operations, bodies, owner=call.owner)
        tracer = self._raft_group.tracer
        spans = None if tracer is None else tracer.transact(request)

        async def propose(proposal: Proposal, left_s: float) -> Committed:
            proposing = self._raft_group.consensus.begin(proposal, left_s)
            return await call.writes.follow(proposing if spans is None else spans.follow(0, proposing))

        try:
            if conditions:
                deadline = Deadline.after(left_s, asyncio.get_running_loop().time)
                committed = await self._key_conditions.submit(conditions, proposal, deadline, propose)
            else:
                committed = await propose(proposal, left_s)
        except Refusal:
            # The state machine recognizes a retry before it checks guards, but this one was not proposed.
            if conditions and (first := await find_first()) is not None:
                return first
            raise
        return self._response(committed, len(guards), len(appends)).SerializeToString()

    def _condition(self, guard: service_pb2.TransactGuard) -> KeyCondition:
        if not guard.HasField("key") or guard.HasField("partition"):
            raise Refusal(Reason.BAD_REQUEST, "guards: `newest` needs a key, and no partition")
        return KeyCondition(
            self._raft_group.reader.topic(guard.topic, guard.topic_id), guard.key, guard.newest
        )

    async def _first_response(self, request: service_pb2.TransactRequest, call: Call) -> bytes | None:
        transacted = stored_transaction(self._raft_group, request)
        appended = transacted and await stored_batches(self._raft_group, call.caller, request.batches)
        if transacted is None or not appended:
            return None
        term, policy = self._raft_group.consensus.term, self._raft_group.machine.sync_policy
        committed = Committed(transacted.raft_index, term, (transacted, *appended), policy)
        return self._response(committed, 0, len(appended)).SerializeToString()

    async def _append(
        self,
        request: service_pb2.TransactRequest,
        batch: service_pb2.TopicBatch,
        call: Call,
        budget: YieldBudget,
    ) -> AppendRequest:
        header = batch.header
        if (header.producer_id, header.producer_epoch) != (request.producer_id, request.epoch):
            raise Refusal(
                Reason.BAD_REQUEST,
                "batches: the producer id and epoch of each batch must match the transaction",
            )
        if batch.HasField("expected_end"):
            raise Refusal(
                Reason.BAD_REQUEST, "batches: expected_end is not allowed in a transaction; use a guard"
            )
        append = AppendRequest.of_native(batch, call.caller, self._raft_group, self._limits)
        await budget.spend(BATCH_US)
        await append.check_contents(call.caller, self._raft_group)
        return append

    def _guard(self, guard: service_pb2.TransactGuard, call: Call) -> entry_pb2.Guard:
        call.caller.require(guard.topic)
        place = self._raft_group.reader.place(guard.topic, guard.partition, guard.topic_id)
        if guard.partition_count or (guard.HasField("key") and not guard.HasField("newest")):
            problem = "a guard on a key in one partition, as of expect_unchanged(), is not supported"
            advice = "use `if_unchanged` or expect_newest(), which send the guard `newest`"
            raise Refusal(Reason.BAD_REQUEST, f"guards: {problem}: {advice}")
        if not guard.HasField("partition"):
            return entry_pb2.Guard(topic_id=place.topic.topic_id)
        end = entry_pb2.EndGuard(
            topic_id=place.topic.topic_id, partition=place.number, next_offset=guard.next_offset
        )
        return entry_pb2.Guard(end=end)

    def _commit(self, commit: service_pb2.GroupCommit, call: Call) -> entry_pb2.Operation:
        group = group_of(self._raft_group.machine.groups.find(commit.group_id))
        caller = call.caller.calling(Method.COMMIT_OFFSETS)
        with hiding_names(f"group {commit.group_id}"):
            caller.require_group(group.name)
        for topic_id in {offset.topic_id for offset in commit.offsets}:
            topic = self._raft_group.machine.topics.with_id(topic_id)
            if topic is not None:  # else the state machine refuses it
                with hiding_names(f"topic {topic_id}"):
                    caller.require(topic.name)
        offsets = entry_pb2.CommitOffsets(
            group_id=commit.group_id, member_id=commit.member_id, topics=offsets_of(commit.offsets)
        )
        return entry_pb2.Operation(commit_offsets=offsets)

    def _settles(self, settles: Iterable[service_pb2.JobSettle], call: Call) -> Iterator[entry_pb2.Operation]:
        """Yield the operations that acknowledge a transaction's queue jobs, one per queue and partition."""
        offsets: dict[AckTarget, Settled] = {}
        for each in settles:
            group = group_of(self._raft_group.machine.groups.find(each.group_id))
            caller = call.caller.calling(Method.COMMIT_OFFSETS)
            topic = self._raft_group.machine.topics.with_id(each.topic_id)
            with hiding_names(f"topic {each.topic_id} for group {each.group_id}"):
                caller.require_group(group.name)
                if topic is not None:  # else the state machine refuses it
                    require_topic(caller, self._raft_group.machine, topic.name)
            where = AckTarget(each.group_id, (each.topic_id, each.partition), each.granted_at)
            offsets.setdefault(where, Settled()).add((each.offset, each.offset + 1))
        for where, settled in offsets.items():
            settle = where.settle_runs(settled.runs)
            settle.require_open = True  # if two workers hold the job, only one writes results
            yield entry_pb2.Operation(settle=settle)

    def _response(self, committed: Committed, guards: int, appends: int) -> service_pb2.TransactResponse:
        transacted, *appended = results_of(committed.result)[guards : guards + 1 + appends]
        assert isinstance(transacted, Transacted), f"unexpected result of a transaction: {transacted!r}"
        return service_pb2.TransactResponse(
            results=[_result(each) for each in appended],
            token=token_at(self._raft_group.machine, transacted.raft_index),
            raft_term=committed.term,
            append_time_ms=transacted.time_ms,
            duplicate=transacted.duplicate,
            sync_policy=entry_pb2.SyncPolicy.Name(committed.sync_policy),
        )


def _result(appended: object) -> service_pb2.TransactResult:
    assert isinstance(appended, Appended), f"unexpected result of an append: {appended!r}"
    if appended.base_offset == NO_OFFSET:
        return service_pb2.TransactResult()
    return service_pb2.TransactResult(base_offset=appended.base_offset)


def check_command_size(what: str, operations: int, body_bytes: int) -> None:
    """Raise Refusal if an atomic write is too large for one log entry."""
    if operations > TRANSACTION_BATCHES_MAX:
        problem = f"expected at most {TRANSACTION_BATCHES_MAX} batches, guards, offsets and job acks in total"
        raise Refusal(Reason.TRANSACTION_TOO_LARGE, f"{what}: {problem}, got {operations}")
    if body_bytes > TRANSACTION_BYTES_MAX:
        problem = f"expected at most {TRANSACTION_BYTES_MAX // _MIB} MiB of batches, got {body_bytes} bytes"
        raise Refusal(Reason.TRANSACTION_TOO_LARGE, f"{what}: {problem}")


def _check_size(request: service_pb2.TransactRequest) -> None:
    """Raise Refusal if a transaction is incomplete, or exceeds a limit on its batch count or size."""
    batches: Sequence[service_pb2.TopicBatch] = request.batches
    if not request.producer_id or not request.number:
        raise Refusal(Reason.BAD_REQUEST, "a transaction's `producer_id` and `number` must both be nonzero")
    if not batches:
        raise Refusal(Reason.BAD_REQUEST, "a transaction must contain at least one batch")
    others = len(request.guards) + len(request.commit.offsets) + len(request.settles)
    check_command_size("transaction", len(batches) + others, sum(each.header.body_size for each in batches))
    ((topic, partition), most), *_ = Counter((each.topic, each.partition) for each in batches).most_common(1)
    if most > RECENT_BATCHES:
        problem = (
            f"it has {most} batches for {topic}/{partition}, but the limit per partition is {RECENT_BATCHES}"
        )
        raise Refusal(Reason.TRANSACTION_TOO_LARGE, f"transaction: {problem}")
