"""Handles Kafka's Produce and InitProducerId requests.

Every write is fsynced by a majority, whatever its `acks`; acks=0 only suppresses the response. For speed, a
Produce request that can be proposed immediately is handled by callbacks instead of an asyncio task.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, TypeAlias, TypeGuard

from quorumlog.node.kafka import batches
from quorumlog.node.kafka.brokers import Broker
from quorumlog.node.kafka.call import KafkaCall
from quorumlog.node.kafka.codec import writer
from quorumlog.node.kafka.codec.errors import CLUSTER, PARTITIONS, ErrorCode, KafkaError, failure
from quorumlog.node.kafka.codec.reader import BadRequest
from quorumlog.node.kafka.codec.schema import Fields
from quorumlog.node.kafka.topic_configs import BATCH_BYTES
from quorumlog.node.machine.feature_level import KAFKA_LEVEL
from quorumlog.node.machine.result import Appended
from quorumlog.node.machine.topics import MAX_PARTITIONS, Topic
from quorumlog.node.raft_group.leadership import depends_on_state, not_leader
from quorumlog.node.raft_group.proposals import results_of
from quorumlog.node.raft_group.refusal import Refusal
from quorumlog.node.raft_group.yield_budget import YieldBudget
from quorumlog.node.service.appending.append_request import (
    AppendRequest,
    MissingKeys,
    check_all_contents,
    writable_topic,
)
from quorumlog.node.service.throttle import WRITING
from quorumlog.proto import service_pb2
from quorumlog.proto.delays import PREFIX
from quorumlog.proto.methods import Method
from quorumlog.proto.protocol import PRODUCE_BATCHES_MAX
from quorumlog.raft.base.errors import NotConfirmed
from quorumlog.raft.base.proposal import Committed

NO_TRANSACTIONS: Final = "quorumlog does not support Kafka transactions: do not set transactional.id"

_QUICK_BATCHES: Final = 64  # at most this many are validated without yielding to the event loop
_CHECK_US: Final = 30
_RESULT: Final = struct.Struct(">ihqq")  # partition, error, base offset, log append time
_INT32, _INT64, _PAIR = struct.Struct(">i"), struct.Struct(">q"), struct.Struct(">ii")

_Outcome: TypeAlias = AppendRequest | Committed | Exception  # an AppendRequest has not been proposed yet


class ProduceHandler:
    """Handles one Produce request.

    It calls `respond` once: with the response or, for `acks=0`, with whether the write succeeded.
    """

    def __init__(
        self, call: KafkaCall, request: Fields, respond: Callable[[list[bytes] | bool], None]
    ) -> None:
        self._call = call
        self._raft_group = call.context.raft_group
        self._request = request
        self._respond = respond
        self._given = [
            (topic["name"], each) for topic in request["topic_data"] for each in topic["partition_data"]
        ]
        if len(self._given) > MAX_PARTITIONS:  # even their errors would stall the event loop
            raise BadRequest(
                f"expected at most {MAX_PARTITIONS} partitions per request, got {len(self._given)}"
            )
        self._size = sum(len(each["records"]) for _, each in self._given)
        self._outcomes: list[_Outcome] = []
        self._left = 0

    def begin_now(self) -> bool:
        """Validate and propose the batches synchronously. Return False if the caller must await `begin`."""
        consensus = self._raft_group.consensus
        if len(self._given) > _QUICK_BATCHES or not consensus.is_leader:
            return False
        if not consensus.has_capacity(self._call.owner, self._size):
            return False
        self._outcomes = [self._checked(name, each) for name, each in self._given]
        for each in self._outcomes:
            if not isinstance(each, AppendRequest) or each.needs_contents(self._call.caller):
                return False
        self._propose()
        return True

    async def begin(self) -> None:
        """Validate and propose the batches, waiting for an election, buffer space or decoding if needed."""
        call, budget = self._call, YieldBudget()
        is_confirmed = not self._raft_group.consensus.is_leader and await call.context.brokers.confirm()
        checked = []
        for name, each in self._given:
            outcome = self._checked(name, each)
            if isinstance(outcome, Exception) and depends_on_state(outcome) and not is_confirmed:
                is_confirmed = await call.context.brokers.confirm()
                outcome = self._checked(name, each) if is_confirmed else NotConfirmed("no leader is known")
            checked.append(outcome)
            await budget.spend(_CHECK_US)
        await check_all_contents(checked, call.caller, self._raft_group, budget)
        self._outcomes = [*checked]
        if self._raft_group.consensus.is_leader:
            await call.context.services.produce.wait_for_capacity(call.owner, self._size)
        self._propose()

    def _checked(self, name: str, given: Fields) -> AppendRequest | Exception:
        call, consensus = self._call, self._raft_group.consensus
        try:
            if self._request["acks"] not in (-1, 0, 1):
                raise KafkaError(ErrorCode.invalid_required_acks)
            if self._request["transactional_id"]:
                raise KafkaError(ErrorCode.transactional_id_authorization_failed, NO_TRANSACTIONS)
            if len(self._given) > PRODUCE_BATCHES_MAX:
                raise KafkaError(
                    ErrorCode.invalid_request, f"a request may have at most {PRODUCE_BATCHES_MAX} batches"
                )
            if not consensus.is_leader:
                raise not_leader(consensus)
            if name.startswith(PREFIX):
                call.topic(name)  # hides the topics of delayed jobs from Kafka clients
            topic = writable_topic(call.caller, self._raft_group, name, given["index"])
            limits, settings = call.context.config.limits, topic.settings
            max_bytes = min(settings.kafka_batch_bytes or BATCH_BYTES, limits.batch_bytes)
            header, body = batches.checked(given["records"], max_bytes)
            return AppendRequest.checked(
                topic,
                given["index"],
                header,
                body,
                limits,
                is_compressed=batches.is_compressed(body),
                requires_keys=settings.is_compacted,  # as in Kafka; native producers may omit the key
            )
        except Exception as error:  # noqa: BLE001 - each batch has its own outcome
            return error

    def _propose(self) -> None:
        call = self._call
        timeout_ms = self._request["timeout"]
        timeout_s = timeout_ms / 1000 if timeout_ms > 0 else call.context.config.limits.produce_timeout_s
        call.charge(WRITING, self._size)
        for _, each in self._given:
            # These memoryviews would keep the whole frame in memory, outside any limit.
            del each["records"]
        self._left = len(self._outcomes) + 1
        for position, append in enumerate(self._outcomes):
            if not isinstance(append, AppendRequest):
                self._left -= 1
                continue
            try:
                proposal = append.proposal(self._raft_group, call.owner)
                proposal.feature_level = KAFKA_LEVEL
                self._raft_group.consensus.submit(proposal, timeout_s, partial(self._resolve, position))
            except Exception as error:  # noqa: BLE001 - as above
                self._resolve(position, error)
        self._count_down()

    def _resolve(self, position: int, outcome: Committed | Exception) -> None:
        self._outcomes[position] = outcome
        self._count_down()

    def _count_down(self) -> None:
        self._left -= 1
        if self._left:
            return
        results = [_result(each) for each in self._outcomes]
        if self._request["acks"] == 0:
            self._respond(all(isinstance(each, int) for each in results))
        else:
            self._respond([self._response(results)])

    def _response(self, results: list[int | Fields]) -> bytes:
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
                code, offset, start, message, tags = 0, -1, -1, None, end
                invalid: Sequence[int] = ()
                if isinstance(result, int):
                    offset = result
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
                pieces.append(_RESULT.pack(each["index"], code, offset, -1))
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


def _result(outcome: _Outcome) -> int | Fields:
    """Return the base offset of an appended batch, or the Kafka error fields if the append failed."""
    if isinstance(outcome, Committed):
        try:
            (appended,) = results_of(outcome.result)
        except Refusal as refusal:
            return failure(refusal, PARTITIONS)
        assert isinstance(appended, Appended), f"an append must return Appended, got {appended!r}"
        return appended.base_offset
    assert isinstance(outcome, Exception), "a batch that was not committed must have an error"
    return failure(outcome, PARTITIONS) | {
        "invalid": outcome.positions if isinstance(outcome, MissingKeys) else ()
    }


async def init_producer_id(call: KafkaCall, request: Fields) -> Fields:
    """Allocate a new producer id. As in Kafka, it is new even if the producer sends an existing id."""
    refused = {"producer_id": -1, "producer_epoch": -1}
    if request["transactional_id"] is not None:
        return refused | {"error_code": ErrorCode.transactional_id_authorization_failed}
    try:
        opening = service_pb2.OpenProducerRequest(kafka=True)
        opened = await call.native(Method.OPEN_PRODUCER, opening, service_pb2.OpenProducerResponse)
    except Exception as error:  # noqa: BLE001 - the table knows it
        code = failure(error, CLUSTER)["error_code"]
        return refused | {"error_code": ErrorCode.coordinator_load_in_progress if code.retriable else code}
    return {"producer_id": opened.producer_id, "producer_epoch": opened.epoch}
