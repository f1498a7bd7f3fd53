"""The validator of produced batches, shared by gRPC, the fast wire, transactions and the Kafka listener.

A batch is validated in three steps:

1. `writable_topic` checks the caller's permissions, and that the partition exists.
2. The batch format's own parser checks the header and the checksum. `AppendRequest.checked` then applies the
   limits that need no decoding.
3. If `needs_contents` is true, `check_contents` decodes the records and checks them. That includes every
   native batch that its sender does not vouch for: one that readers cannot decode would stop them all.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import accumulate
from typing import Final

from quorumlog.node.base.conversion_budget import Permit
from quorumlog.node.base.decoding import longest_us
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.yield_budget import SLICE_US, YieldBudget
from quorumlog.node.config.node_config import Limits
from quorumlog.node.machine.producer.ids import RESTORE_IDS
from quorumlog.node.machine.reserved_topics import queue_id_of
from quorumlog.node.machine.topics import Topic, unknown_partition
from quorumlog.node.raft_group.proposals import proposal_of
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.requests.call import Caller
from quorumlog.node.requests.refusal_table import drop_frames
from quorumlog.node.service.appending.moved_keys import checked_partition_count
from quorumlog.node.service.authorization import (
    is_restricted_in,
    require_changeable,
    require_job_topics,
    require_topic,
)
from quorumlog.node.service.batch_contents import BatchContents
from quorumlog.proto import batch_pb2, entry_pb2, service_pb2
from quorumlog.proto.batch import (
    ENCODING_KAFKA,
    BadBatch,
    BatchError,
    BatchTooLarge,
    ParsedBatch,
    check_batch_header,
    with_timestamp,
)
from quorumlog.proto.delays import PREFIX
from quorumlog.proto.entry import append_fragment
from quorumlog.proto.extras import MissingExtra
from quorumlog.proto.kafka import validation
from quorumlog.proto.kafka.records import is_compressed, is_transactional
from quorumlog.proto.protocol import TRACE_BYTES_MAX
from quorumlog.proto.reason import Reason
from quorumlog.raft.base.proposal import Proposal

# All fields of a header at their largest take 90 bytes; unknown fields would be replicated as they are.
_HEADER_BYTES_MAX: Final = 256
# The overhead of a body's columns for each record: tags, sizes, a timestamp delta, and headers that the
# sender adds if it makes spans.
_RECORD_OVERHEAD_BYTES: Final = 64 + TRACE_BYTES_MAX
BATCH_US: Final = 15  # to check a batch without reading its records
_COPIED_BYTES_PER_US: Final = 200
_USUAL_RATIO, _USUAL_HEADERS = 8, 8  # upper bounds for compression, and for the headers of a record
_TINY_UNPACKED_BYTES: Final = 16 << 10  # at any ratio, this is checked sooner than a thread would start
_SMALL_UNPACKED_BYTES: Final = 128 << 10  # protobuf parses any body of this size in about one slice
_KEYLESS_POSITIONS_MAX: Final = 1_000


class MissingKeys(BadBatch):
    """A batch for a compacted topic has records without a key, at `positions`."""

    def __init__(self, topic: str, keys: Sequence[bytes | None]) -> None:
        super().__init__(f"topic {topic} is compacted: every record needs a key")
        self.positions = [at for at, key in enumerate(keys) if key is None][:_KEYLESS_POSITIONS_MAX]


@dataclass(slots=True)
class AppendRequest:
    """One validated batch and the partition to append it to."""

    topic: Topic
    partition: int
    header: batch_pb2.BatchHeader
    packed_header: bytes  # serialized
    body: bytes
    is_compressed: bool
    requires_keys: bool = False
    expected_end: int | None = None  # append only if this is the partition's next offset
    partition_count: int = 0  # with `expected_end`: the partition was chosen for a key, out of this many
    needs_scan: bool = False  # of its records: for validity and the largest timestamp
    needs_largest_timestamp: bool = False  # the scan of a native batch corrects its header
    append_time_ms: int = -1  # the timestamp that its records were given, in a topic with LogAppendTime
    transactional_id: str = ""  # of the Kafka producer whose open transaction it belongs to

    @classmethod
    def checked(
        cls,
        topic: Topic,
        partition: int,
        header: batch_pb2.BatchHeader,
        body: bytes,
        limits: Limits,
        *,
        is_compressed: bool,
    ) -> AppendRequest:
        """Check a batch's size limits without decoding its records. Raises Refusal, BatchError."""
        packed = header.SerializeToString()
        if len(packed) > _HEADER_BYTES_MAX:
            raise Refusal(
                Reason.BAD_BATCH,
                f"batch header too large: at most {_HEADER_BYTES_MAX} bytes, got {len(packed)}",
            )
        # If the body is larger than `count` records of the maximum size, one of its records is too large.
        largest = header.count * (limits.record_bytes + _RECORD_OVERHEAD_BYTES)
        if header.body_size > largest and not is_compressed:
            raise BatchTooLarge(
                f"record too large: at most {limits.record_bytes} bytes, but a batch of {header.count}"
                f" records has {header.body_size} bytes; see limits.record_bytes"
            )
        return cls(topic, partition, header, packed, body, is_compressed)

    @classmethod
    def of_native(
        cls, batch: service_pb2.TopicBatch, caller: Caller, raft_group: RaftGroup, limits: Limits
    ) -> AppendRequest:
        """Check a gRPC or fast wire batch without decoding its records. Raises Refusal, BatchError."""
        partition = batch.partition
        topic = writable_topic(
            caller, raft_group, batch.topic, partition, batch.topic_id, batch.partition_count
        )
        header, body = batch.header, batch.body  # protobuf copies the body on each access
        check_batch_header(header, body, max_batch_bytes=limits.batch_bytes)
        is_compressed = header.codec != batch_pb2.CODEC_NONE
        append = cls.checked(topic, partition, header, body, limits, is_compressed=is_compressed)
        if batch.HasField("expected_end"):
            append.expected_end, append.partition_count = batch.expected_end, batch.partition_count
        if header.count > 2 and not batch.has_largest_timestamp:
            # The header of a delayed job holds its delay instead.
            append.needs_largest_timestamp = not topic.name.startswith(PREFIX)
        append.needs_scan = append.needs_largest_timestamp or not batch.is_well_formed
        return append

    @classmethod
    def of_kafka(
        cls,
        topic: Topic,
        partition: int,
        batch: memoryview,
        limits: Limits,
        *,
        validates: bool = True,
        transactional_id: str = "",
    ) -> AppendRequest:
        """Check a whole Kafka batch without decoding its records. Raises Refusal, BatchError."""
        if queue_id_of(topic) is not None:  # delayed jobs have no meaning for a Kafka client
            raise Refusal(Reason.UNKNOWN_TOPIC, f"topic {topic.name} does not exist")
        max_bytes = min(topic.settings.kafka_batch_bytes or validation.BATCH_BYTES, limits.batch_bytes)
        header, body = validation.checked(batch, max_bytes)
        append = cls.checked(topic, partition, header, body, limits, is_compressed=is_compressed(body))
        if is_transactional(body):
            if not transactional_id:
                raise BadBatch("the batch is transactional, but its request has no transactional id")
            append.transactional_id = transactional_id
        append.requires_keys = topic.settings.is_compacted  # as in Kafka; native producers may omit the key
        # Some clients omit the largest timestamp, which lookups by time need.
        append.needs_scan = validates or header.last_timestamp_ms < header.first_timestamp_ms
        return append

    def scan_now(self, raft_group: RaftGroup) -> None:
        """Check the records if this turn of the event loop has time. If not, `check_contents` will."""
        if not self.needs_scan:
            return
        allowance = raft_group.conversions.writes.allowance
        if self.header.encoding == ENCODING_KAFKA:
            unpacked_max = (
                max(_USUAL_RATIO * len(self.body), _TINY_UNPACKED_BYTES) if self.is_compressed else 0
            )
            if allowance.take(self.header.count + unpacked_max // _COPIED_BYTES_PER_US):
                self._scan_usual_kafka(unpacked_max)
            return
        size = _SMALL_UNPACKED_BYTES if self.is_compressed else len(self.body)
        if len(self.body) <= _SMALL_UNPACKED_BYTES and allowance.take(
            BATCH_US + size // _COPIED_BYTES_PER_US
        ):
            self._scan_small_native()

    def _scan_usual_kafka(self, unpacked_max: int) -> None:
        header = self.header
        with suppress(BadBatch):  # or it exceeds these limits; the full scan decides
            header.last_timestamp_ms = validation.check_records(
                self.body, unpacked_max, _USUAL_HEADERS * header.count, requires_keys=self.requires_keys
            )
            self.packed_header = header.SerializeToString()
            self.needs_scan = self.requires_keys = False  # the records need not be decoded for their keys

    def _scan_small_native(self) -> None:
        with suppress(BadBatch, MissingExtra):  # or it exceeds the limit; the full scan decides
            parsed = ParsedBatch(self.header, self.body, max_batch_bytes=_SMALL_UNPACKED_BYTES)
            if all(spent_us <= SLICE_US for spent_us in accumulate(parsed.check_in_steps())):
                self._end_scan(parsed)

    def _end_scan(self, parsed: ParsedBatch) -> None:
        self.needs_scan = False
        if self.needs_largest_timestamp and parsed.largest_timestamp_ms > parsed.first_timestamp_ms:
            self.header.last_timestamp_ms = parsed.largest_timestamp_ms
            self.packed_header = self.header.SerializeToString()

    def needs_contents(self, caller: Caller) -> bool:
        """Return whether validating this batch requires decoding its records, and not only its header."""
        if self.needs_scan or self.requires_keys:
            return True
        return has_record_rules(self.topic, caller, self.header.body_size, is_compressed=self.is_compressed)

    async def check_contents(self, caller: Caller, raft_group: RaftGroup) -> None:
        """Check a batch's records against the topic's rules. Raises Refusal, BatchError, KeyMissing."""
        if self.header.encoding == ENCODING_KAFKA:  # it would need a thread otherwise
            self.scan_now(raft_group)
        if self.needs_contents(caller):
            async with raft_group.conversions.writes.permit(longest_us(self.header, self.body)) as permit:
                await self.check_contents_with(permit, caller, raft_group)

    async def check_contents_with(self, permit: Permit, caller: Caller, raft_group: RaftGroup) -> None:
        """Like `check_contents`, for a caller that has a permit."""
        header, settings = self.header, self.topic.settings
        if is_restricted_in(caller, self.topic):
            await require_job_topics(caller, [self], permit)
        if self.needs_scan:
            await self._scan(permit)
        if settings.uses_append_time:
            self.append_time_ms = max(raft_group.consensus.cluster_time_ms, raft_group.machine.time_ms)
            self.body = with_timestamp(header, self.body, self.append_time_ms)
            await permit.spend(len(self.body) // _COPIED_BYTES_PER_US)
        self.packed_header = header.SerializeToString()
        needs_sizes = _may_exceed_limit(self.topic, header.body_size, is_compressed=self.is_compressed)
        if not (needs_sizes or self.requires_keys):
            return
        contents = await BatchContents.of(header, self.body, permit)
        if needs_sizes:
            await contents.check_record_sizes(settings.max_record_bytes)
        if self.requires_keys:
            keys = contents.batch.keys(0, header.count) or [None] * header.count
            if None in keys:
                raise MissingKeys(self.topic.name, keys)

    async def _scan(self, permit: Permit) -> None:
        header = self.header
        if header.encoding == ENCODING_KAFKA:
            check = partial(validation.check_records, self.body)
            header.last_timestamp_ms = await permit.run_in_thread(check, header.count)
            return
        contents = await BatchContents.of(header, self.body, permit)
        await contents.check_readable()
        self._end_scan(contents.batch)

    def _check_producer(self, raft_group: RaftGroup) -> None:
        machine = raft_group.machine
        if machine.producer_ids.next < RESTORE_IDS:  # the usual case, without a call
            return
        if fenced := machine.producers.why_not_proposed(self.header.producer_id):
            raise Refusal.of(fenced)

    def operation(self, raft_group: RaftGroup) -> entry_pb2.Operation:
        """Return the log operation that appends this batch to its partition."""
        self._check_producer(raft_group)
        operation = entry_pb2.Operation()
        append = operation.append
        append.topic_id = self.topic.topic_id
        append.partition = self.partition
        append.batch.CopyFrom(self.header)
        append.transactional_id = self.transactional_id
        return operation

    def proposal(self, raft_group: RaftGroup, owner: str) -> Proposal:
        """Return the proposal of a command that appends only this batch. Raises Refusal, KeyMissing."""
        topic_id, expected_end = self.topic.topic_id, self.expected_end
        # A plain append needs no feature level.
        if expected_end is None and not self.transactional_id:
            self._check_producer(raft_group)
            body = raft_group.encryption.encrypt(self.header, self.body)
            header = self.packed_header
            if body is not self.body:  # encryption changed the header; a retry parses the request again
                header = self.header.SerializeToString()
            fragment = append_fragment(topic_id, self.partition, header)
            return Proposal(fragment, (body,), owner=owner, may_notify_late=True)
        operations = [self.operation(raft_group)]
        if expected_end is not None:
            end = entry_pb2.EndGuard(topic_id=topic_id, partition=self.partition, next_offset=expected_end)
            guard = entry_pb2.Guard(end=end)
            if count := self.partition_count:
                guard.partition_count = checked_partition_count(self.topic, count)
            operations.insert(0, entry_pb2.Operation(guard=guard))
        proposal = proposal_of(raft_group, operations, (self.body,), owner=owner)
        proposal.may_notify_late = bool(self.transactional_id)
        return proposal


def has_record_rules(topic: Topic, caller: Caller, body_bytes: int, *, is_compressed: bool) -> bool:
    """Return whether a rule of the topic needs the records of a batch of this size, and not only its header.

    Every such rule must be listed here, because packed_request.py accepts all other batches in bulk.
    """
    if topic.settings.uses_append_time:
        return True
    return _may_exceed_limit(topic, body_bytes, is_compressed=is_compressed) or is_restricted_in(
        caller, topic
    )


def _may_exceed_limit(topic: Topic, body_bytes: int, *, is_compressed: bool) -> bool:
    limit = topic.settings.max_record_bytes
    return limit > 0 and (is_compressed or body_bytes > limit)


def writable_topic(
    caller: Caller, raft_group: RaftGroup, name: str, partition: int, topic_id: int = 0, count: int = 0
) -> Topic:
    """Return the topic if the partition exists and the caller may write to it. Raises Refusal.

    `topic_id` and the partition `count` are what the client prepared the write for; 0 matches any.
    """
    require_topic(caller, raft_group.machine, name)
    require_changeable(caller, raft_group.machine, name)
    topic = raft_group.reader.topic(name)
    if topic_id and (topic_id != topic.topic_id or 0 < count < len(topic.partitions)):
        raft_group.reader.check_layout(topic, topic_id, count)
    if not 0 <= partition < len(topic.partitions):
        raise Refusal.of(unknown_partition(topic, partition))
    return topic


async def check_all_contents(
    appends: list[AppendRequest | Exception], caller: Caller, raft_group: RaftGroup, budget: YieldBudget
) -> None:
    """Decode and check the records of a request's batches. A batch that fails is replaced by its error."""
    unchecked = {
        position: each
        for position, each in enumerate(appends)
        if isinstance(each, AppendRequest) and each.needs_contents(caller)
    }
    if not unchecked:
        return
    for position, append in unchecked.items():
        try:
            await append.check_contents(caller, raft_group)
        except Exception as error:  # noqa: BLE001 - each batch has its own outcome
            appends[position] = error
            if isinstance(error, BatchError):  # its tracebacks hold the decompressed batch
                drop_frames(error)
        await budget.spend(BATCH_US)
