"""Finds the result of a retried write in the state machine, without proposing the write again.

Any node's state may answer, because it holds only committed results. Finding nothing proves nothing: the
first attempt may still be in flight. The retry is then proposed, and the state machine deduplicates it.
"""

from __future__ import annotations

from collections.abc import Sequence

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.yield_budget import YieldBudget
from quorumlog.node.machine.result import Appended, ProducerOpened, Refused, Transacted
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.requests.call import Caller
from quorumlog.node.service.appending.append_request import BATCH_US, writable_topic
from quorumlog.proto import service_pb2


async def stored_batches(
    raft_group: RaftGroup, caller: Caller, batches: Sequence[service_pb2.TopicBatch]
) -> list[Appended] | None:
    """Return where each batch is stored, or None unless all are."""
    results, budget = [], YieldBudget()
    for batch in batches:
        if (appended := _stored_batch(raft_group, caller, batch)) is None:
            return None
        results.append(appended)
        await budget.spend(BATCH_US)
    return results or None


def stored_transaction(raft_group: RaftGroup, request: service_pb2.TransactRequest) -> Transacted | None:
    """Return the result if this transaction is the last that its producer committed."""
    producer = raft_group.machine.producers.find(request.producer_id, request.epoch)
    if isinstance(producer, Refused) or (last := producer.last) is None:
        return None
    if (last.epoch, last.number, last.digest) != (request.epoch, request.number, request.digest):
        return None
    return Transacted(last.time_ms, last.raft_index, duplicate=True)


async def last_offsets(
    raft_group: RaftGroup,
    caller: Caller,
    opened: ProducerOpened,
    batches: Sequence[service_pb2.TopicBatch],
) -> list[int | None]:
    """Return each batch's offset in the last transaction of a producer that was just reopened, or None."""
    assert opened.last is not None, "only a producer with a transaction has its offsets"
    offsets, budget = [], YieldBudget()
    for batch in batches:
        appended = _batch_of(raft_group, caller, batch, opened.producer_id, opened.epoch)
        is_last = appended is not None and appended.raft_index == opened.last.raft_index
        offsets.append(appended.base_offset if appended is not None and is_last else None)
        await budget.spend(BATCH_US)
    return offsets


def _stored_batch(raft_group: RaftGroup, caller: Caller, batch: service_pb2.TopicBatch) -> Appended | None:
    header = batch.header
    if not header.producer_id or batch.is_kafka:
        return None
    return _batch_of(raft_group, caller, batch, header.producer_id, header.producer_epoch)


def _batch_of(
    raft_group: RaftGroup, caller: Caller, batch: service_pb2.TopicBatch, producer_id: int, epoch: int
) -> Appended | None:
    """Find a batch among the recent ones of a producer whose current epoch is `epoch`."""
    header = batch.header
    try:
        topic = writable_topic(caller, raft_group, batch.topic, batch.partition, batch.topic_id)
    except Refusal:  # the write's own checks report it
        return None
    producer = raft_group.machine.producers.find(producer_id, epoch)
    if isinstance(producer, Refused):
        return None
    stream = producer.streams.get((topic.topic_id, batch.partition))
    if stream is None or stream.epoch != header.producer_epoch:
        return None
    return stream.first_result(header.sequence, header.span)
