"""Handles Kafka's Produce requests.

Every write is fsynced by a majority, whatever its `acks`; acks=0 only suppresses the response.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, TypeAlias, TypeGuard

from quorumlog.node.base.leadership import depends_on_state, not_leader
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.yield_budget import YieldBudget
from quorumlog.node.kafka.brokers import Broker
from quorumlog.node.kafka.call import KafkaCall
from quorumlog.node.kafka.codec import writer
from quorumlog.node.kafka.codec.errors import PARTITIONS, TRANSACTIONS, ErrorCode, KafkaError, failure
from quorumlog.node.kafka.codec.reader import BadRequest
from quorumlog.node.kafka.codec.schema import Fields
from quorumlog.node.machine.result import Appended, Refused
from quorumlog.node.machine.topics import MAX_PARTITIONS, Topic
from quorumlog.node.raft_group.proposals import results_of
from quorumlog.node.requests.admission import Route
from quorumlog.node.requests.throttle import WRITING
from quorumlog.node.service.appending.append_request import (
    AppendRequest,
    MissingKeys,
    writable_topic,
)
from quorumlog.proto.features import Feature
from quorumlog.proto.kafka.records import MAGIC
from quorumlog.proto.reason import Reason
from quorumlog.raft.base.errors import NotConfirmed, NotLeader
from quorumlog.raft.base.proposal import Committed

OLD_FORMATS: Final = "message formats 0 and 1 are not supported; configure the client for Kafka 0.11 or later"
_MAGIC_AT: Final = 16  # in every message format
_CHECK_US: Final = 60
_RECORD_ERRORS_MAX: Final = 1_000  # per response
_RESULT: Final = struct.Struct(">ihqq")  # partition, error, base offset, log append time
_INT32, _INT64, _PAIR = struct.Struct(">i"), struct.Struct(">q"), struct.Struct(">ii")

_Result: TypeAlias = tuple[int, int] | Fields  # the base offset and log append time, or the error's fields
_PENDING: Final = -1, -1
_TRANSACTIONAL: Final = {**PARTITIONS, Reason.UNKNOWN_PRODUCER: TRANSACTIONS[Reason.UNKNOWN_PRODUCER]}


def check_partition_count(count: int) -> None:
    """Raise BadRequest if a request has more partitions than a cluster can have."""
    if count > MAX_PARTITIONS:  # even their errors would stall the event loop
        raise BadRequest(f"expected at most {MAX_PARTITIONS} partitions per request, got {count}")


class ProduceHandler:
    """Handles one Produce request.

    It calls `respond` once: with the response. For `acks=0` that is empty, or the text of the first error.
    """

    def __init__(
        self, call: KafkaCall, request: Fields, respond: Callable[[list[bytes] | str], None]
    ) -> None:
        self._call = call
        self._raft_group = call.context.raft_group
        self._admission = call.context.services.admission
        self._request = request
        self._respond = respond
        # Cleared after use: these memoryviews would keep the whole frame in memory, outside any limit.
        self._given = [
            (topic["name"], each["index"], each.pop("records"))
            for topic in request["topic_data"]
            for each in topic["partition_data"]
        ]
        check_partition_count(len(self._given))
        self._results: list[_Result] = []
        self._left = 1  # batches in flight, and one for the end of the request
        self._budget = YieldBudget()
        self._is_confirmed: bool | None = None
        self._guarded_records = self._record_errors = 0

    async def begin(self) -> None:
        """Validate and propose the batches, waiting for an election, buffer space or decoding if needed."""
        for each in self._given:
            await self.append(*each)
        self.end()

    async def append(self, name: str, partition: int, batch: memoryview) -> None:
        """Validate and propose the request's next batch."""
        call = self._call
        await self._budget.spend(_CHECK_US)
        try:
            append = await self._validated(name, partition, batch)
        except Exception as error:  # noqa: BLE001 - each batch has its own outcome
            self._admission.owe(call, len(batch))
            if len(batch) > _MAGIC_AT and batch[_MAGIC_AT] < MAGIC:
                call.context.unserved.report(call.client_id, call.client.peer, OLD_FORMATS)
            self._results.append(self._failure(error))
            return
        await call.client.forwarder.wait_for_capacity()
        await self._admission.admit_write(call, len(batch), Route.KAFKA)
        self._propose(append, batch)

    def end(self) -> None:
        """Respond as soon as every batch has its outcome."""
        self._given.clear()
        self._call.charge(WRITING, 0)
        self._count_down()

    async def _validated(self, name: str, partition: int, batch: memoryview) -> AppendRequest:
        caller = self._call.caller
        if self._must_redirect():
            await self._confirm()  # so that the response names the winner of an election in progress
        try:
            append = self._checked(name, partition, batch)
        except Refusal as refusal:
            if not depends_on_state(refusal):
                raise
            if not await self._confirm():
                raise NotConfirmed("no leader is known") from None
            append = self._checked(name, partition, batch)
        if append.needs_contents(caller):
            self._guarded_records += append.header.count if append.topic.settings.key_guards else 0
            await append.check_contents(caller, self._raft_group, self._guarded_records)
        return append

    async def _confirm(self) -> bool:
        if self._is_confirmed is None:
            self._is_confirmed = await self._call.context.brokers.confirm()
        return self._is_confirmed

    def _must_redirect(self) -> bool:
        return not self._raft_group.consensus.is_leader and self._request["acks"] != 0

    def _checked(self, name: str, partition: int, batch: memoryview) -> AppendRequest:
        context = self._call.context
        if self._request["acks"] not in (-1, 0, 1):
            raise KafkaError(ErrorCode.invalid_required_acks)
        if transactional_id := self._request["transactional_id"] or "":
            self._call.require_transactional_id(transactional_id)
        if self._must_redirect():
            raise not_leader(self._raft_group.consensus)
        topic = writable_topic(self._call.caller, self._raft_group, name, partition)
        return AppendRequest.of_kafka(
            topic,
            partition,
            batch,
            context.config.limits,
            validates=context.kafka.validate_records,
            transactional_id=transactional_id,
        )

    def _propose(self, append: AppendRequest, batch: memoryview) -> None:
        call, timeout_ms = self._call, self._request["timeout"]
        timeout_s = timeout_ms / 1000 if timeout_ms > 0 else call.context.config.limits.produce_timeout_s
        resolve = partial(self._resolve, len(self._results), append.append_time_ms)
        if self._request["acks"] == 0:
            # The list is emptied after use, because Raft keeps the callback until its deadline.
            original = [(append.topic.name, append.partition, bytes(batch))]
            resolve = partial(self._resolve_or_forward, len(self._results), original)
        self._results.append(_PENDING)
        self._left += 1
        try:
            if call.client.forwarder.is_busy:
                raise not_leader(self._raft_group.consensus)
            proposal = append.proposal(self._raft_group, call.owner)
            proposal.feature_level = max(proposal.feature_level, Feature.KAFKA.level)
            self._raft_group.consensus.submit(proposal, timeout_s, resolve)
        except Exception as error:  # noqa: BLE001 - as above
            resolve(error)

    def _resolve_or_forward(
        self, position: int, original: list[tuple[str, int, bytes]], outcome: Committed | Exception
    ) -> None:
        def forwarded(problem: str | None) -> None:
            if problem is None:
                self._count_down()
            else:
                self._resolve(position, -1, KafkaError(ErrorCode.not_leader_or_follower, problem))

        batch = original.pop()
        if isinstance(outcome, NotLeader):
            self._call.client.forwarder.add(self._call, *batch, forwarded)
        else:
            self._resolve(position, -1, outcome)

    def _resolve(self, position: int, append_time_ms: int, outcome: Committed | Exception) -> None:
        if isinstance(outcome, Exception):
            self._results[position] = self._failure(outcome)
        elif isinstance(outcome.result, Refused):
            self._results[position] = self._failure(Refusal.of(outcome.result))
        else:
            (appended,) = results_of(outcome.result)
            assert isinstance(appended, Appended), f"an append must return Appended, got {appended!r}"
            is_retry = appended.duplicate and append_time_ms >= 0
            self._results[position] = appended.base_offset, appended.time_ms if is_retry else append_time_ms
        self._count_down()

    def _failure(self, error: Exception) -> Fields:
        fields = failure(error, _TRANSACTIONAL if self._request["transactional_id"] else PARTITIONS)
        if isinstance(error, MissingKeys):
            fields["invalid"] = error.positions[: _RECORD_ERRORS_MAX - self._record_errors]
            self._record_errors += len(fields["invalid"])
        return fields

    def _count_down(self) -> None:
        self._left -= 1
        if self._left:
            return
        if self._request["acks"] == 0:
            error = next((each for each in self._results if isinstance(each, dict)), None)
            self._respond([] if error is None else error["error_message"] or error["error_code"].name)
        else:
            self._respond([self._response(self._results)])

    def _response(self, results: list[_Result]) -> bytes:
        call, topics = self._call, self._request["topic_data"]
        version, is_flexible = call.version, call.response_class.__flexible__
        end = b"\x00" if is_flexible else b""
        remaining, view = iter(results), None
        pieces = [writer.length(len(topics), is_flexible)]
        for topic in topics:
            known = self._raft_group.machine.topics.named(topic["name"])
            pieces += (
                writer.string(topic["name"], is_flexible),
                writer.length(len(topic["partition_data"]), is_flexible),
            )
            for each, result in zip(topic["partition_data"], remaining, strict=False):
                code, offset, time_ms, start, message, tags = 0, -1, -1, -1, None, end
                invalid: Sequence[int] = ()
                if isinstance(result, tuple):
                    offset, time_ms = result
                    start = known.partitions[each["index"]].start_offset if _has(known, each["index"]) else 0
                else:
                    code, message, invalid = (
                        result["error_code"],
                        result["error_message"],
                        result.get("invalid", ()),
                    )
                    if code == ErrorCode.not_leader_or_follower and version >= 10:
                        view = view or call.view
                        tags = writer.tags({0: _PAIR.pack(view.leader.node_id, view.epoch) + end})
                pieces.append(_RESULT.pack(each["index"], code, offset, time_ms))
                if version >= 5:
                    pieces.append(_INT64.pack(start))
                if version >= 8:
                    pieces.append(writer.length(len(invalid), is_flexible))
                    pieces += [_INT32.pack(at) + writer.string(message, is_flexible) + end for at in invalid]
                    pieces += writer.string(message, is_flexible), tags
            pieces.append(end)
        pieces += _INT32.pack(call.throttled_ms), end if view is None else endpoint_tags(view.leader)
        return b"".join(pieces)


def endpoint_tags(leader: Broker) -> bytes:
    """Encode the leader's address as a tagged field (KIP-951), to redirect a Kafka client to the leader."""
    endpoint = _INT32.pack(leader.node_id) + writer.string(leader.host, True) + _INT32.pack(leader.port)
    return writer.tags({0: writer.length(1, True) + endpoint + writer.string(leader.rack, True) + b"\x00"})


def _has(topic: Topic | None, partition: int) -> TypeGuard[Topic]:
    return topic is not None and partition < len(topic.partitions)
