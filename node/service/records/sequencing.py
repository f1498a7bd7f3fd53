"""Safe retries: a request with a `producer_id` is that producer's transaction number `sequence`.

The state machine deduplicates the transaction. Its batches also need a sequence in each partition, which the
caller cannot know. The leader takes them from the producer's state, and so proposes a request only after the
previous one has been applied.

The transaction's digest holds the topic's partition count beside a checksum of the request. A retry is
therefore partitioned like the first attempt, even if the topic has gained partitions.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.session_tokens import check_cluster_id
from quorumlog.node.machine.producer.producer import Producer
from quorumlog.node.machine.result import Refused
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.service.appending.append_request import AppendRequest
from quorumlog.proto import entry_pb2
from quorumlog.proto.checksum import crc32c
from quorumlog.proto.reason import Reason
from quorumlog.proto.records_pb2 import ProduceRecordsRequest

_EPOCH: Final = 0  # these producers are never reopened
_NUMBER_BYTES: Final = 8
_CHECKSUM_BYTES: Final = 4
_CHECKSUMS: Final = 1 << 32


def producer_id_of(number: int, birth_id: bytes) -> bytes:
    """Return the opaque id of a producer: its number, its cluster's id, and a checksum.

    A bare number could be invented, or outlive its cluster. It would then advance the sequences of another
    producer, whose next batch would be dropped as a duplicate.
    """
    content = number.to_bytes(_NUMBER_BYTES) + birth_id
    return content + crc32c(content).to_bytes(_CHECKSUM_BYTES)


@dataclass(frozen=True, slots=True)
class FirstResult:
    """Where an earlier attempt of a request was stored."""

    partition_count: int
    base_offsets: Mapping[int, int]  # by partition
    raft_index: int


class SequencedRequest:
    """A request's place among those of its producer."""

    def __init__(self, raft_group: RaftGroup, request: ProduceRecordsRequest) -> None:
        """Check the request's `producer_id` and `sequence`. Raises Refusal."""
        producer_id = request.producer_id
        self._number = int.from_bytes(producer_id[:_NUMBER_BYTES])
        birth_id = producer_id[_NUMBER_BYTES:-_CHECKSUM_BYTES]
        if producer_id != producer_id_of(self._number, birth_id):
            raise Refusal(Reason.BAD_REQUEST, "producer_id: expected the id that `open_producer` returned")
        if not request.sequence:
            raise Refusal(Reason.BAD_REQUEST, "sequence: a producer numbers its requests from 1, got 0")
        if birth_id and birth_id != raft_group.machine.birth_id:
            problem = "producer_id: it is from another cluster, or from before a restore; open a new producer"
            check_cluster_id(raft_group.consensus, birth_id, problem)
        self._producers = raft_group.machine.producers
        self._sequence = request.sequence
        self._checksum = crc32c(request.SerializeToString(deterministic=True))
        self.default_key = b"%d/%d" % (self._number, self._sequence)  # the same in every attempt

    def transaction(self, appends: Iterable[AppendRequest], partition_count: int) -> entry_pb2.Operation:
        """Give the batches their sequences, and return the operation that precedes them.

        Raises Refusal unless this is the producer's next request.
        """
        producer = self._producer()
        expected = 1 if producer.last is None else producer.last.number + 1
        if self._sequence != expected:
            problem = f"sequence: expected {expected}, got {self._sequence}"
            if self._sequence < expected:
                problem += "; a request with that sequence is stored, and only the last one can be repeated"
            raise Refusal(Reason.OUT_OF_SEQUENCE, problem, expected=expected)
        for append in appends:
            stream = producer.streams.get((append.topic.topic_id, append.partition))
            append.header.producer_id = self._number
            append.header.sequence = 0 if stream is None else stream.next_sequence
        digest = partition_count * _CHECKSUMS + self._checksum
        transaction = entry_pb2.Transaction(producer_id=self._number, number=self._sequence, digest=digest)
        return entry_pb2.Operation(transaction=transaction)

    def first_result(self) -> FirstResult | None:
        """Return the result if this request is the last that its producer stored. Raises Refusal."""
        producer = self._producers.find(self._number, _EPOCH)
        if isinstance(producer, Refused) or producer.last is None or producer.last.number != self._sequence:
            return None
        last = producer.last
        partition_count, checksum = divmod(last.digest, _CHECKSUMS)
        if checksum != self._checksum:
            problem = f"sequence: {last.number} was stored with other content; a retry must be identical"
            raise Refusal(Reason.OUT_OF_SEQUENCE, problem, expected=last.number + 1)
        base_offsets = {
            partition: stream.recent[-1].base_offset
            for (_, partition), stream in producer.streams.items()
            if stream.recent[-1].raft_index == last.raft_index
        }
        if not base_offsets:
            raise topic_deleted()
        return FirstResult(partition_count, base_offsets, last.raft_index)

    def _producer(self) -> Producer:
        producer = self._producers.find(self._number, _EPOCH)
        if isinstance(producer, Refused):
            raise Refusal.of(producer)
        return producer


def topic_deleted() -> Refusal:
    """Return the error for a retry whose offsets were deleted with its topic."""
    return Refusal(Reason.ALREADY_DONE, "the request was stored, but its topic has been deleted since")
