"""Handles Kafka's Produce requests.

Every write is fsynced by a majority, whatever its `acks`; acks=0 only suppresses the response.

librdkafka sends a request for each partition, so keyed records arrive at nearly one request each. The
requests that wait on a connection therefore share one handler, and their batches share proposals. Each batch
remains a command of its own, so a refused one fails no other.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from quorumlog.node.base.leadership import depends_on_state, not_leader
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.yield_budget import YieldBudget, yield_now
from quorumlog.node.kafka.call import KafkaCall
from quorumlog.node.kafka.codec.errors import PARTITIONS, TRANSACTIONS, ErrorCode, KafkaError, failure
from quorumlog.node.kafka.codec.schema import Fields
from quorumlog.node.kafka.produce_request import NO_DATA, ProducedBatch, ProduceHead, ProduceRequest
from quorumlog.node.kafka.produce_response import ProduceResponses
from quorumlog.node.machine.result import Appended, Refused
from quorumlog.node.machine.topics import Topic
from quorumlog.node.raft_group.proposals import results_of
from quorumlog.node.requests.admission import Route
from quorumlog.node.requests.throttle import WRITING
from quorumlog.node.service.appending.append_request import (
    AppendRequest,
    MissingKeys,
    writable_topic,
)
from quorumlog.proto.kafka.records import EMPTY_BYTES, MAGIC, PREFIX
from quorumlog.proto.reason import Reason
from quorumlog.raft.base.errors import NotConfirmed, NotLeader
from quorumlog.raft.base.proposal import Committed, Proposal

OLD_FORMATS: Final = "message formats 0 and 1 are not supported; configure the client for Kafka 0.11 or later"
BATCH_US: Final = 30  # to read, validate and propose a small batch
_MAGIC_AT: Final = 16  # in every message format
_RECORD_ERRORS_MAX: Final = 1_000  # per response
# Of a proposal with several batches, including their commands. It is a client's turn in Raft's queue, and
# less than the space that admission keeps for commands.
_PROPOSAL_BYTES: Final = 64 * 1024
_COMMAND_BYTES: Final = 128  # the most that a batch's command takes, without its id and key hashes
_TRANSACTIONAL: Final = {**PARTITIONS, Reason.UNKNOWN_PRODUCER: TRANSACTIONS[Reason.UNKNOWN_PRODUCER]}


@dataclass(slots=True)
class _Validated:
    """A batch that waits to be proposed."""

    batch: ProducedBatch
    append: AppendRequest


@dataclass(slots=True)
class _Original:
    """A batch with acks=0 as it has arrived, in case it has to be forwarded."""

    topic: str
    data: bytes


class ProduceHandler:
    """Handles consecutive Produce requests of one connection that have the same version and head.

    It calls `respond` once: with a response for each request. For `acks=0` there are none, and it may pass
    the text of the first error instead.
    """

    def __init__(
        self, call: KafkaCall, head: ProduceHead, respond: Callable[[list[bytes] | str], None]
    ) -> None:
        self._call = call
        self._raft_group = call.context.raft_group
        self._admission = call.context.services.admission
        self._head = head
        self._respond = respond
        self._requests: list[ProduceRequest] = []
        self._unproposed: list[_Validated] = []
        self._unproposed_bytes = 0
        self._left = 1  # batches in flight, and one for the end of the requests
        self._first_error: Fields | None = None
        self._budget = YieldBudget()
        self._has_task = True  # except during `start`
        self._is_confirmed: bool | None = None
        self._writable: dict[str, Topic] = {}  # the topics that have passed their checks
        self._writable_at = 0  # the applied index at which they did

    def add(self, request: ProduceRequest) -> None:
        """Take the first request, and charge its bytes to the quota. That may mute the connection."""
        self._requests.append(request)
        if self._raft_group.machine.quotas:
            self._admission.owe(self._call, request.batch_bytes)
            self._call.charge(WRITING, 0)
            request.throttled_ms = self._call.throttled_ms

    def join(self, request: ProduceRequest) -> None:
        """Take a further request. The caller charges it, and has made sure that it is within the quotas."""
        self._requests.append(request)

    def start(self) -> Coroutine[Any, Any, None] | None:
        """Do `run` up to its first wait. Return the rest, which needs a task, or None if there is none.

        Most calls never wait, and a task would add a turn of the event loop to the latency of a lone write.
        """
        work, self._has_task = self.run(), False
        try:
            awaited = work.send(None)
        except StopIteration:
            return None
        finally:
            self._has_task = True
        assert awaited is None, "every wait must be preceded by _enter_task"
        return work

    async def _enter_task(self) -> None:
        """Return from `start`, and continue in a task. Futures and timeouts work only there."""
        if not self._has_task:
            await yield_now()

    async def run(self) -> None:
        """Validate and propose all batches, waiting for an election, buffer space or decoding if needed."""
        for request in self._requests:
            for topic in request.topics:
                for batch in topic.batches:
                    await self._append(request, topic.name, batch)
            if self._head.acks == 0 and self._first_error is not None:
                # The error closes the connection. That happens at once, so that no later request is stored.
                await self._propose()
                self._finish()
                return
        await self._propose()
        self._count_down(1)

    async def append_streamed(self, request: ProduceRequest, name: str, batch: ProducedBatch) -> None:
        """Charge, validate and propose a batch of a request that is still arriving."""
        self._admission.owe(self._call, len(batch.data))
        await self._append(request, name, batch)
        await self._propose()

    def end_streamed(self, request: ProduceRequest) -> None:
        """Respond to the streamed request as soon as every batch has its outcome."""
        self.add(request)
        self._count_down(1)

    async def _append(self, request: ProduceRequest, name: str, batch: ProducedBatch) -> None:
        await self._budget.spend(BATCH_US)
        batch.head = bytes(batch.data[PREFIX.size : EMPTY_BYTES])
        try:
            append = await self._validated(name, batch)
        except Exception as error:  # noqa: BLE001 - each batch has its own outcome
            self._refuse(request, batch, error)
            return
        size = len(batch.data) + _COMMAND_BYTES + len(append.transactional_id)
        if self._unproposed_bytes + size > _PROPOSAL_BYTES:
            await self._propose()
        self._unproposed.append(_Validated(batch, append))
        self._unproposed_bytes += size
        if size >= _PROPOSAL_BYTES:  # it need not wait for the validation of the next one
            await self._propose()

    def _refuse(self, request: ProduceRequest, batch: ProducedBatch, error: Exception) -> None:
        call, data, batch.data = self._call, batch.data, NO_DATA
        if len(data) > _MAGIC_AT and data[_MAGIC_AT] < MAGIC:
            call.context.unserved.report(call.client_id, call.client.peer, OLD_FORMATS)
        batch.error = self._failure(error)
        if isinstance(error, MissingKeys):
            batch.error["invalid"] = error.positions[: _RECORD_ERRORS_MAX - request.record_errors]
            request.record_errors += len(batch.error["invalid"])

    async def _validated(self, name: str, batch: ProducedBatch) -> AppendRequest:
        if self._must_redirect():
            await self._confirm()  # so that the response names the winner of an election in progress
        try:
            append = self._checked(name, batch)
        except Refusal as refusal:
            if not depends_on_state(refusal):
                raise
            if not await self._confirm():
                raise NotConfirmed("no leader is known") from None
            append = self._checked(name, batch)
        append.scan_now(self._raft_group)
        if append.needs_contents(self._call.caller):
            await self._enter_task()
            await append.check_contents(self._call.caller, self._raft_group)
        return append

    async def _confirm(self) -> bool:
        if self._is_confirmed is None:
            await self._enter_task()
            self._is_confirmed = await self._call.context.brokers.confirm()
        return self._is_confirmed

    def _must_redirect(self) -> bool:
        return not self._raft_group.consensus.is_leader and self._head.acks != 0

    def _checked(self, name: str, batch: ProducedBatch) -> AppendRequest:
        context, applied_index = self._call.context, self._raft_group.machine.applied_index
        if applied_index != self._writable_at:  # a topic or a permission may have changed
            self._writable, self._writable_at = {}, applied_index
        topic = self._writable.get(name)
        if topic is None or not 0 <= batch.partition < len(topic.partitions):
            topic = self._writable[name] = self._writable_topic(name, batch.partition)
        return AppendRequest.of_kafka(
            topic,
            batch.partition,
            batch.data,
            context.config.limits,
            validates=context.kafka.validate_records,
            transactional_id=self._head.transactional_id,
        )

    def _writable_topic(self, name: str, partition: int) -> Topic:
        if self._head.acks not in (-1, 0, 1):
            raise KafkaError(ErrorCode.invalid_required_acks)
        if self._head.transactional_id:
            self._call.require_transactional_id(self._head.transactional_id)
        if self._must_redirect():
            raise not_leader(self._raft_group.consensus)
        return writable_topic(self._call.caller, self._raft_group, name, partition)

    async def _propose(self) -> None:
        """Propose the validated batches together, as soon as Raft's queue has space for them."""
        call, validated, size = self._call, self._unproposed, self._unproposed_bytes
        if not validated:
            return
        self._unproposed, self._unproposed_bytes = [], 0
        if call.client.forwarder.is_busy or not self._admission.try_write(call, size, Route.KAFKA):
            await self._enter_task()
            await call.client.forwarder.wait_for_capacity()
            await self._admission.admit_write(call, size, Route.KAFKA)
        batches, originals, proposals = [], [], []
        for each in validated:
            batch, append = each.batch, each.append
            data, batch.data = batch.data, NO_DATA
            try:
                if not call.client.forwarder.is_busy:
                    proposals.append(append.proposal(self._raft_group, call.owner))
            except Exception as error:  # noqa: BLE001 - as above
                batch.error = self._failure(error)
                continue
            batch.append_time_ms = append.append_time_ms
            batches.append(batch)
            if self._head.acks == 0:
                originals.append(_Original(append.topic.name, bytes(data)))
        if batches:
            self._left += len(batches)
            self._submit(proposals, partial(self._resolve, batches, originals))

    def _submit(self, proposals: list[Proposal], resolve: Callable[[Committed | Exception], None]) -> None:
        call, consensus, timeout_ms = self._call, self._raft_group.consensus, self._head.timeout_ms
        timeout_s = timeout_ms / 1000 if timeout_ms > 0 else call.context.config.limits.produce_timeout_s
        try:
            if call.client.forwarder.is_busy:
                raise not_leader(consensus)
            consensus.submit(_joined(proposals), timeout_s, resolve)
        except Exception as error:  # noqa: BLE001 - it is the outcome of these batches
            resolve(error)

    def _resolve(
        self, batches: list[ProducedBatch], originals: list[_Original], outcome: Committed | Exception
    ) -> None:
        if isinstance(outcome, NotLeader) and originals:
            for batch, original in zip(batches, originals, strict=True):
                done = partial(self._forwarded, batch)
                self._call.client.forwarder.add(
                    self._call, original.topic, batch.partition, original.data, done
                )
            originals.clear()
            return
        originals.clear()  # Raft keeps this callback until its deadline
        if isinstance(outcome, Exception):
            error = self._failure(outcome)
            for batch in batches:
                batch.error = error
        else:
            assert isinstance(outcome.result, Sequence), "each command must have its result"
            for batch, result in zip(batches, outcome.result, strict=True):
                self._note_result(batch, result)
        self._count_down(len(batches))

    def _note_result(self, batch: ProducedBatch, result: object) -> None:
        if isinstance(result, Refused):
            batch.error = self._failure(Refusal.of(result))
            return
        (appended,) = results_of(result)
        assert isinstance(appended, Appended), f"an append must return Appended, got {appended!r}"
        batch.base_offset = appended.base_offset
        if appended.duplicate and batch.append_time_ms >= 0:
            batch.append_time_ms = appended.time_ms

    def _forwarded(self, batch: ProducedBatch, problem: str | None) -> None:
        if problem is not None:
            batch.error = self._failure(KafkaError(ErrorCode.not_leader_or_follower, problem))
        self._count_down(1)

    def _failure(self, error: Exception) -> Fields:
        fields = failure(error, _TRANSACTIONAL if self._head.transactional_id else PARTITIONS)
        self._first_error = self._first_error or fields
        return fields

    def _count_down(self, count: int) -> None:
        self._left -= count
        if not self._left:
            self._finish()

    def _finish(self) -> None:
        requests, self._requests = self._requests, []
        if self._head.acks != 0:
            if self._first_error is not None:
                self._note_refusals(requests)
            self._respond(list(map(ProduceResponses(self._call).encode, requests)))
        elif (error := self._first_error) is not None:
            self._respond(error["error_message"] or error["error_code"].name)
        else:
            self._respond([])

    def _note_refusals(self, requests: list[ProduceRequest]) -> None:
        for request in requests:
            for topic in request.topics:
                for batch in topic.batches:
                    self._call.client.refused_sequences.note(topic.name, batch)


def _joined(proposals: list[Proposal]) -> Proposal:
    """Return one proposal with the commands of these, which have one batch each and the same owner."""
    return Proposal(
        b"".join([each.fragment for each in proposals]),
        tuple([each.bodies[0] for each in proposals]),
        owner=proposals[0].owner,
        feature_level=max([each.feature_level for each in proposals]),
        may_notify_late=all([each.may_notify_late for each in proposals]),  # noqa: C419 - a list is faster
        command_count=len(proposals),
        reports_each=True,
    )
