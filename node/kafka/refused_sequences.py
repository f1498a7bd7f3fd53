"""The batches of idempotent producers that got a retriable error on one connection.

The next pipelined batch of their partition then has a gap in its sequence, which the retry will close. If
that batch gets OUT_OF_ORDER_SEQUENCE_NUMBER, librdkafka raises its epoch and renumbers all batches in flight.
A node cannot recognize the retry of one that timed out after that, and would store it twice.
"""

from __future__ import annotations

from typing import Final

from quorumlog.node.kafka.codec.errors import ErrorCode
from quorumlog.node.kafka.codec.schema import Fields
from quorumlog.node.kafka.produce_request import ProducedBatch
from quorumlog.proto.kafka.records import HEAD, head_of

_SEQUENCES: Final = 2**31
_REMEMBERED_MAX: Final = 1_024  # librdkafka has at most five batches in flight on a connection
_RETRY: Final[Fields] = {
    "error_code": ErrorCode.not_leader_or_follower,
    "error_message": "the batch before this one was refused; retry both",
}


class RefusedSequences:
    """Each refusal excuses one gap once, so a producer that gives up a batch does get the sequence error."""

    def __init__(self) -> None:
        # Hashes of the topic, partition, producer, epoch and sequence that follow a refusal; oldest first.
        self._successors: dict[int, bool] = {}

    def note(self, topic: str, batch: ProducedBatch) -> None:
        """Remember a batch's retriable error, or make its error retriable if an earlier one explains it."""
        if batch.error is None or len(batch.head) < HEAD.size:
            return
        head = head_of(batch.head)
        if head.producer_id < 0:
            return
        stream = topic, batch.partition, head.producer_id, head.producer_epoch
        is_gap = batch.error["error_code"] == ErrorCode.out_of_order_sequence_number
        if is_gap and self._successors.pop(hash((stream, head.sequence)), False):
            batch.error = _RETRY
        if batch.error["error_code"].retriable:
            self._successors[hash((stream, (head.sequence + head.records) % _SEQUENCES))] = True
            if len(self._successors) > _REMEMBERED_MAX:
                del self._successors[next(iter(self._successors))]
