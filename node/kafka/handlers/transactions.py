"""InitProducerId, AddPartitionsToTxn, AddOffsetsToTxn, TxnOffsetCommit and EndTxn.

Each request becomes one command, which the state machine checks. This is the original protocol, without
KIP-890: the cluster announces no `transaction.version`.
"""

from __future__ import annotations

import logging
from typing import Final

from quorumlog.node.base.leadership import not_leader
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.kafka.call import KafkaCall
from quorumlog.node.kafka.codec.errors import (
    CLUSTER,
    GROUPS,
    TRANSACTIONS,
    Area,
    ErrorCode,
    KafkaError,
    failure,
)
from quorumlog.node.kafka.codec.schema import Fields
from quorumlog.node.kafka.handlers.items import ReadBarrier, by_partition, existing_place, outcome
from quorumlog.node.kafka.handlers.membership import (
    coordinating,
    current_member,
    incremental_group,
    incremental_member,
)
from quorumlog.node.kafka.handlers.offsets import Commit, commit_offsets, commits_of, group_for_offsets
from quorumlog.node.kafka.referrals import NO_KNOWN_LEADER, closes_after_refused_producer_id
from quorumlog.node.machine.group.groups import MAX_NAME_BYTES
from quorumlog.node.machine.result import ProducerOpened, Refused
from quorumlog.node.raft_group.proposals import PROPOSAL_S, proposal_of, propose_one, results_of
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.methods import Method
from quorumlog.proto.reason import Reason

logger = logging.getLogger(__name__)

# Newer versions of the requests report a fenced producer with a code that clients never retry.
_FENCING: Final[Area] = {**TRANSACTIONS, Reason.FENCED_PRODUCER: ErrorCode.producer_fenced}
_OLD_PREFIX: Final = "v3_and_below_"  # of AddPartitionsToTxn's fields; later versions are for brokers


async def init_producer_id(call: KafkaCall, request: Fields) -> Fields:
    """Give a producer an id and an epoch. With a transactional id, this fences its earlier instances."""
    if request["transactional_id"] is None:
        work, area = _new_producer(call, request), CLUSTER
    else:
        work, area = _init_transactions(call, request), _FENCING if call.version >= 4 else TRANSACTIONS
    response = await outcome(work, area, producer_id=-1, producer_epoch=-1)
    if (code := response.get("error_code")) is not None and code.retriable and area is CLUSTER:
        response["error_code"] = ErrorCode.coordinator_load_in_progress
        if closes_after_refused_producer_id(call.view):
            call.why_closing = NO_KNOWN_LEADER
    elif code is not None and not code.retriable and response["error_message"]:
        # The client gets only the code.
        logger.info("refused InitProducerId from %s: %s", call.client.peer, response["error_message"])
    return response


async def _new_producer(call: KafkaCall, request: Fields) -> Fields:
    """Allocate a new producer id. As in Kafka, it is new even if the producer sends an existing id."""
    await _check_previous_id(call, request.get("producer_id", -1))
    opening = service_pb2.OpenProducerRequest(kafka=True)
    opened = await call.native(Method.OPEN_PRODUCER, opening, service_pb2.OpenProducerResponse)
    return {"producer_id": opened.producer_id, "producer_epoch": opened.epoch}


async def _check_previous_id(call: KafkaCall, producer_id: int) -> None:
    """Raise Refusal if a producer from before a restore asks to continue under a new id or epoch."""
    machine = call.context.raft_group.machine
    if producer_id <= 0:
        return
    if machine.producer_ids.why_fenced(producer_id):
        await ReadBarrier(call)()  # this node may not have applied the entry that issued the id
    fenced = machine.producer_ids.why_fenced(producer_id)
    if fenced is None:
        fenced = machine.producers.why_not_proposed(producer_id)
    if fenced is not None:
        raise Refusal.of(fenced)


async def _init_transactions(call: KafkaCall, request: Fields) -> Fields:
    name, timeout_ms = request["transactional_id"], request["transaction_timeout"]
    producer_id, epoch = request.get("producer_id", -1), request.get("producer_epoch", -1)
    is_granted, identity = call.require_transactional_id(name), call.caller.identity
    if not name or (producer_id <= 0) != (epoch < 0):
        raise KafkaError(
            ErrorCode.invalid_request,
            "the transactional id is empty, or the epoch does not match the producer id",
        )
    most_ms = round(call.context.kafka.max_transaction_timeout_s * 1000)
    if not 0 < timeout_ms <= most_ms:
        problem = f"transaction timeout: expected 1 to {most_ms} ms, got {timeout_ms}"
        raise KafkaError(
            ErrorCode.invalid_transaction_timeout, f"{problem}; see kafka.max_transaction_timeout"
        )
    await _check_previous_id(call, producer_id)
    init = entry_pb2.InitTransactions(
        name=name,
        identity=identity.name if identity is not None else "",
        granted=is_granted,
        timeout_ms=timeout_ms,
        producer_id=max(0, producer_id),
        epoch=max(0, epoch),
    )
    operation = entry_pb2.Operation(init_transactions=init)
    _, opened = await propose_one(call.context.raft_group, operation, PROPOSAL_S, owner=call.owner)
    assert isinstance(opened, ProducerOpened), f"unexpected result of InitTransactions: {opened!r}"
    return {"producer_id": opened.producer_id, "producer_epoch": opened.epoch}


async def add_partitions_to_txn(call: KafkaCall, request: Fields) -> Fields:
    """Add all the partitions to the producer's transaction, or none."""
    request = {name.removeprefix(_OLD_PREFIX): value for name, value in request.items()}
    barrier, addition, area = ReadBarrier(call), entry_pb2.AddToTransaction(), _area(call)
    asked = [
        {"name": topic["name"], "partitions": [{"partition_index": each} for each in topic["partitions"]]}
        for topic in request["topics"]
    ]

    async def admit() -> None:
        addition.sender.CopyFrom(_sender(call, request))

    async def check(name: str, each: Fields) -> None:
        if not result:
            place = await existing_place(call, barrier, name, each["partition_index"])
            addition.partitions.add(topic_id=place.topic.topic_id, partition=place.number)

    result = await outcome(admit(), area)
    topics = await by_partition(call, asked, area, check)
    if any("error_code" in each for topic in topics for each in topic["partitions"]):
        result = {"error_code": ErrorCode.operation_not_attempted}
    elif not result:
        result = await outcome(
            _propose(call, addition.sender, entry_pb2.Operation(add_to_transaction=addition)), area
        )
    for topic in topics:
        topic["results_by_partition"] = [
            each | {"partition_error_code": (result | each).get("error_code")} for each in topic["partitions"]
        ]
    return {"results_by_topic_v3_and_below": topics}


async def add_offsets_to_txn(call: KafkaCall, request: Fields) -> Fields:
    """Allow the producer's transaction to commit offsets of a group."""

    async def add() -> None:
        sender, group = _sender(call, request), request["group_id"]
        _require_group(call, group)
        if not 0 < len(group.encode()) <= MAX_NAME_BYTES:
            raise KafkaError(ErrorCode.invalid_group_id)
        addition = entry_pb2.AddToTransaction(sender=sender, groups=[group])
        await _propose(call, sender, entry_pb2.Operation(add_to_transaction=addition))

    return await outcome(add(), _area(call))


async def txn_offset_commit(call: KafkaCall, request: Fields) -> Fields:
    """Store offsets that take effect when the producer's transaction commits."""

    async def admit() -> None:
        _sender(call, request)
        _require_group(call, request["group_id"])
        await _committer(call, request)

    async def stage(commits: list[Commit]) -> None:
        group = await group_for_offsets(call, request["group_id"])
        member_id, generation = await _committer(call, request)
        sender = _sender(call, request, of_offsets=True)
        staging = entry_pb2.StageOffsets(
            sender=sender, commits=commits_of(group, member_id, generation, commits)
        )
        await _propose(call, sender, entry_pb2.Operation(stage_offsets=staging))

    return await commit_offsets(call, request, admit, stage, TRANSACTIONS)


async def _committer(call: KafkaCall, request: Fields) -> tuple[int, int]:
    """Return the replicated member id and generation of a TxnOffsetCommit; zeros if it names no member."""
    name = request["group_id"]
    generation = request["generation_id_or_member_epoch"] if call.version >= 3 else -1
    rebalancer = (await coordinating(call, name)).rebalancer(name)
    is_named = request.get("member_id") or request.get("group_instance_id")
    group = incremental_group(call, name)
    if generation < 0 and not (is_named and (rebalancer.members or group)):
        return 0, 0
    if group is not None:
        kafka_id, stale = request.get("member_id", ""), ErrorCode.illegal_generation
        return incremental_member(group, kafka_id, generation, stale).member_id, generation
    member = current_member(rebalancer, request, generation)
    group = call.context.raft_group.machine.groups.named(name)
    if group is not None and group.classic is not None and group.classic.number == generation:
        for each in group.members.values():
            if each.kafka_id == member.kafka_id:
                return each.member_id, generation
    # REBALANCE_IN_PROGRESS is fatal to Java's producer.
    raise KafkaError(ErrorCode.coordinator_load_in_progress)


async def end_txn(call: KafkaCall, request: Fields) -> Fields:
    """Commit or abort the producer's transaction."""

    async def end() -> None:
        sender = _sender(call, request)
        ending = entry_pb2.EndTransaction(sender=sender, commits=request["committed"])
        producer = call.context.raft_group.machine.kafka_transactions.named(sender.name)
        # An open transaction holds back readers, so it may end on a full disk.
        is_open = producer is not None and producer.transaction is not None
        await _propose(call, sender, entry_pb2.Operation(end_transaction=ending), is_urgent=is_open)

    return await outcome(end(), _area(call))


def _area(call: KafkaCall) -> Area:
    return _FENCING if call.version >= 2 else TRANSACTIONS


def _require_group(call: KafkaCall, name: str) -> None:
    try:
        call.caller.calling(Method.COMMIT_OFFSETS).require_group(name)
    except Refusal as refusal:
        raise KafkaError(failure(refusal, GROUPS)["error_code"]) from None


def _sender(call: KafkaCall, request: Fields, *, of_offsets: bool = False) -> entry_pb2.TransactionSender:
    """Check that this node leads and the caller may use the transactional id. Return the command's sender."""
    name, consensus = request["transactional_id"], call.context.raft_group.consensus
    call.require_transactional_id(name)
    if not consensus.is_leader:
        raise not_leader(consensus)
    if request["producer_id"] < 0 or request["producer_epoch"] < 0:
        raise KafkaError(ErrorCode.invalid_producer_id_mapping)
    return entry_pb2.TransactionSender(
        name=name,
        producer_id=request["producer_id"],
        epoch=request["producer_epoch"],
        known_index=call.client.order.known_index(name, of_offsets=of_offsets),
    )


async def _propose(
    call: KafkaCall,
    sender: entry_pb2.TransactionSender,
    operation: entry_pb2.Operation,
    *,
    is_urgent: bool = False,
) -> None:
    """Replicate a request's operation. If the request may be delayed, disconnect: a live client retries."""
    raft_group = call.context.raft_group
    proposal = proposal_of(raft_group, [operation], owner=call.owner)
    proposal.is_urgent, proposal.may_notify_late = is_urgent, not operation.HasField("end_transaction")
    committed = await raft_group.consensus.propose(proposal, PROPOSAL_S)
    if isinstance(committed.result, Refused) and committed.result.reason is Reason.STALE_EPOCH:
        call.client.close(committed.result.message)
    results_of(committed.result)
    call.client.order.succeeded(sender.name, committed.index, of_offsets=operation.HasField("stage_offsets"))
