"""Safe retries: a request with a `producer_id` is that producer's transaction number `sequence`.

The state machine deduplicates the transaction. Its batches also need a sequence in each partition, which the
caller cannot know. The leader takes them from the producer's state, and so proposes a request only after the
previous one has been applied.

A command has at most one transaction. A group of a stream's requests therefore becomes a *chain* of commands
in one entry. The first appends the records of all requests, and each later one only advances the sequence:

    [transaction 7, batch, batch]  [transaction 8]  [transaction 9, with its digest]

If the first is refused, the others are out of sequence. chains.py guarantees that. Either way, the records of
a producer's last requests are the end of its last batches, whose offsets the state machine keeps.

The last transaction's digest lets a retry be partitioned like the first attempt, even if its topic has gained
partitions:

    63                          48 47                        32 31                     0
    | partitions of the chain's   | partitions of the          | checksum of the request |
    | other topics, in total      | request's topic            |                         |
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.session_tokens import check_cluster_id
from quorumlog.node.machine.producer.producer import Produced, StreamKey
from quorumlog.node.machine.result import Refused
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.service.appending.append_request import AppendRequest
from quorumlog.node.service.records.positions import Placement
from quorumlog.proto import entry_pb2
from quorumlog.proto.checksum import crc32c
from quorumlog.proto.reason import Reason
from quorumlog.proto.records_pb2 import ProduceRecordsRequest
from quorumlog.raft.base.proposal import Proposal

_EPOCH: Final = 0  # these producers are never reopened
_NUMBER_BYTES: Final = 8
_CHECKSUM_BYTES: Final = 4
_CHECKSUMS: Final = 1 << 32
_PARTITION_COUNTS: Final = 1 << 16  # more than a cluster can have
# The log stores the checksum of a chain of several requests inverted, and that of a single one as it is.
_INVERTED: Final = _CHECKSUMS - 1


def producer_id_of(number: int, birth_id: bytes) -> bytes:
    """Return the opaque id of a producer: its number, its cluster's id, and a checksum.

    A bare number could be invented, or outlive its cluster. It would then advance the sequences of another
    producer, whose next batch would be dropped as a duplicate.
    """
    content = number.to_bytes(_NUMBER_BYTES) + birth_id
    return content + crc32c(content).to_bytes(_CHECKSUM_BYTES)


class Sequences:
    """The place of a group's requests among those of their producer."""

    def __init__(self, raft_group: RaftGroup, first: ProduceRecordsRequest) -> None:
        """Check the `producer_id` and `sequence` of the group's first request. Raises Refusal."""
        producer_id = first.producer_id
        self.producer = int.from_bytes(producer_id[:_NUMBER_BYTES])
        birth_id = producer_id[_NUMBER_BYTES:-_CHECKSUM_BYTES]
        if producer_id != producer_id_of(self.producer, birth_id):
            raise Refusal(Reason.BAD_REQUEST, "producer_id: expected the id that `open_producer` returned")
        if not first.sequence:
            raise Refusal(Reason.BAD_REQUEST, "sequence: a producer numbers its requests from 1, got 0")
        if birth_id and birth_id != raft_group.machine.birth_id:
            problem = "producer_id: it is from another cluster, or from before a restore; open a new producer"
            check_cluster_id(raft_group.consensus, birth_id, problem)
        self._machine = raft_group.machine
        self._first = first.sequence

    def default_key(self, request: ProduceRecordsRequest) -> bytes:
        """Return the key that partitions a request's records without one. It is the same in every attempt."""
        return b"%d/%d" % (self.producer, request.sequence)

    def transaction(self, appends: Sequence[AppendRequest], digest: int) -> entry_pb2.Operation:
        """Give the batches their sequences, and return the operation that precedes them.

        Raises Refusal unless the group starts with the producer's next request.
        """
        producer = self._machine.producers.find(self.producer, _EPOCH)
        if isinstance(producer, Refused):
            raise Refusal.of(producer)
        expected = 1 if producer.last is None else producer.last.number + 1
        if self._first != expected:
            problem = f"sequence: expected {expected}, got {self._first}"
            if self._first < expected:
                problem += "; a request with that sequence is stored, and only the last one can be repeated"
            raise Refusal(Reason.OUT_OF_SEQUENCE, problem, expected=expected)
        for append in appends:
            stream = producer.streams.get((append.topic.topic_id, append.partition))
            append.header.producer_id = self.producer
            append.header.sequence = 0 if stream is None else stream.next_sequence
        transaction = entry_pb2.Transaction(producer_id=self.producer, number=self._first, digest=digest)
        return entry_pb2.Operation(transaction=transaction)

    def chained(self, proposal: Proposal, count: int, digest: int) -> Proposal:
        """Extend the command that appends the records of `count` requests to their chain."""
        header = entry_pb2.EntryHeader()
        transaction = header.commands.add().operations.add().transaction
        transaction.producer_id = self.producer
        fragments = [proposal.fragment]
        last = self._first + count - 1
        for number in range(self._first + 1, last + 1):
            transaction.number = number
            if number == last:
                transaction.digest = digest
            fragments.append(header.SerializeToString())
        return replace(proposal, fragment=b"".join(fragments), command_count=count)

    def first_result(self, requests: Sequence[ProduceRecordsRequest]) -> FirstResult | None:
        """Return the result if the producer's last request is one of the group's. Raises Refusal."""
        producer = self._machine.producers.find(self.producer, _EPOCH)
        if isinstance(producer, Refused) or (last := producer.last) is None:
            return None
        if not 0 <= last.number - self._first < len(requests):
            return None
        stored = requests[: last.number - self._first + 1]
        counts, checksum = divmod(last.digest, _CHECKSUMS)
        if _checksum(stored[-1]) not in (checksum, checksum ^ _INVERTED):
            problem = f"sequence: {last.number} was stored with other content; a retry must be identical"
            raise Refusal(Reason.OUT_OF_SEQUENCE, problem, expected=last.number + 1)
        if (layouts := self._layouts(stored, counts)) is None:
            return None
        batches = {
            key: stream.recent[-1]
            for key, stream in producer.streams.items()
            if stream.recent[-1].raft_index == last.raft_index
        }
        if layouts[stored[-1].topic].topic_id not in {topic_id for topic_id, _ in batches}:
            raise topic_deleted()
        return FirstResult(len(stored), layouts, batches, last.raft_index)

    def _layouts(self, stored: Sequence[ProduceRecordsRequest], counts: int) -> dict[str, Layout] | None:
        """Return the topics as they were when the requests were stored, or None if that is not known."""
        layouts = {}
        for name in {request.topic for request in stored}:
            if (topic := self._machine.topics.named(name)) is None:
                raise topic_deleted()
            layouts[name] = Layout(topic.topic_id, len(topic.partitions))
        others, own = divmod(counts, _PARTITION_COUNTS)
        topic_id = layouts.pop(stored[-1].topic).topic_id
        # A topic never loses partitions, so an equal total shows that none has gained any.
        if layouts and sum(each.partition_count for each in layouts.values()) != others:
            return None
        return layouts | {stored[-1].topic: Layout(topic_id, own)}


class Layout(NamedTuple):
    """A topic at the time at which a group was partitioned."""

    topic_id: int
    partition_count: int


@dataclass(frozen=True, slots=True)
class FirstResult:
    """Where an earlier attempt has stored the first `count` requests of a group."""

    count: int
    layouts: Mapping[str, Layout]  # by topic
    batches: Mapping[StreamKey, Produced]
    raft_index: int

    def base_offsets(self, placements: Sequence[Placement]) -> dict[StreamKey, int] | None:
        """Return the requests' first offset in each partition, or None unless they were stored together."""
        offsets: dict[StreamKey, int] = {}
        for topic_id, partitions in placements:
            for partition, records in Counter(partitions).items():
                key = topic_id, partition
                if (batch := self.batches.get(key)) is None:
                    return None
                offsets[key] = offsets.get(key, batch.base_offset + batch.span) - records
                if offsets[key] < batch.base_offset:
                    return None
        return offsets


def digest_of(requests: Sequence[ProduceRecordsRequest], layouts: Mapping[str, Layout]) -> int:
    """Return the digest of a group's last transaction."""
    own = layouts[requests[-1].topic].partition_count
    others = sum([each.partition_count for each in layouts.values()]) - own
    checksum = _checksum(requests[-1])
    if len(requests) > 1:
        checksum ^= _INVERTED
    return (others * _PARTITION_COUNTS + own) * _CHECKSUMS + checksum


def _checksum(request: ProduceRecordsRequest) -> int:
    request.pipelined = False  # a resumed stream sets it in another request
    return crc32c(request.SerializeToString(deterministic=True))


def topic_deleted() -> Refusal:
    """Return the error for a retry whose offsets were deleted with its topic."""
    return Refusal(Reason.ALREADY_DONE, "the request was stored, but its topic has been deleted since")
