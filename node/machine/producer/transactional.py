"""One transactional id of a Kafka producer, with its open transaction."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final, Self

from quorumlog.node.machine.producer.producer import Producer, StreamKey
from quorumlog.proto import entry_pb2

# Kafka's epochs have 16 bits. No producer gets this one, so a timeout can always fence the one before it.
EXHAUSTED_EPOCH: Final = 32_767


@dataclass(slots=True)
class OpenTransaction:
    """The partitions and groups that a producer has added to its transaction."""

    stamp: int  # of the command that began it
    began_ms: int
    partitions: set[StreamKey] = field(default_factory=set)
    groups: set[str] = field(default_factory=set)

    def __len__(self) -> int:
        return len(self.partitions) + len(self.groups)


@dataclass(slots=True)
class TransactionalProducer(Producer):
    """A Kafka producer whose `name` is a transactional id. entry.proto describes the fields."""

    timeout_ms: int = 0
    previous: tuple[int, int] | None = None  # producer id and epoch
    outcome: entry_pb2.TransactionOutcome = entry_pb2.OUTCOME_NONE
    request_index: int = 0
    offsets_index: int = 0
    active_ms: int = 0
    transaction: OpenTransaction | None = None

    def head(self) -> entry_pb2.ProducerState:
        head = Producer.head(self)
        state = head.transactional
        state.timeout_ms, state.outcome, state.active_ms = self.timeout_ms, self.outcome, self.active_ms
        state.request_index, state.offsets_index = self.request_index, self.offsets_index
        state.previous_id, state.previous_epoch = self.previous or (0, 0)
        if (transaction := self.transaction) is not None:
            state.stamp, state.began_ms = transaction.stamp, transaction.began_ms
            state.groups.extend(sorted(transaction.groups))
            for topic_id, partition in sorted(transaction.partitions):
                state.partitions.add(topic_id=topic_id, partition=partition)
        return head

    @classmethod
    def of(cls, state: entry_pb2.ProducerState) -> Self:
        made = super(TransactionalProducer, cls).of(state)  # a bare super() fails in a dataclass with slots
        own = state.transactional
        made.timeout_ms, made.outcome, made.active_ms = own.timeout_ms, own.outcome, own.active_ms
        made.request_index, made.offsets_index = own.request_index, own.offsets_index
        made.previous = (own.previous_id, own.previous_epoch) if own.previous_id else None
        if own.stamp:
            partitions = {(each.topic_id, each.partition) for each in own.partitions}
            made.transaction = OpenTransaction(own.stamp, own.began_ms, partitions, set(own.groups))
        return made
