"""AppendRequest: a producer's batch, checked as far as a node can before the log has it."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from quorumlog.node.config.node_config import Limits
from quorumlog.node.machine.topics import Topic, unknown_partition
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.raft_group.refusal import Refusal
from quorumlog.node.service.batch_contents import BatchContents
from quorumlog.node.service.call import Call
from quorumlog.node.service.rights import (
    is_restricted_in,
    require_changeable,
    require_job_topics,
    require_topic,
)
from quorumlog.node.service.slices import Slices
from quorumlog.proto import batch_pb2, entry_pb2, service_pb2
from quorumlog.proto.batch import BatchTooLarge, check_batch_header
from quorumlog.proto.protocol import TRACE_BYTES_MAX
from quorumlog.proto.reason import Reason

# All fields of a header at their largest take 90 bytes; unknown fields would be replicated as they are.
_HEADER_BYTES_MAX: Final = 256
# The overhead of a body's columns for each record: tags, sizes, a timestamp delta, and headers that the
# sender adds if it makes spans.
_RECORD_OVERHEAD_BYTES: Final = 64 + TRACE_BYTES_MAX
_BATCH_US: Final = 15  # to check a batch without reading its records
_HASH_US: Final = 2
# Of one request: they take room in its entry and time on the loop. Without them guards are merely stricter.
KEY_HASHES_MAX: Final = 8_192


@dataclass(slots=True)
class AppendRequest:
    """One append, and the body that travels beside it."""

    topic: Topic
    partition: int
    header: batch_pb2.BatchHeader
    packed_header: bytes  # serialized
    body: bytes
    key_hashes: tuple[int, ...] = ()
    key_id: int = 0  # of the encryption key that the hashes were made with

    def operation(self, raft_group: RaftGroup) -> entry_pb2.Operation:
        """Return the operation, for a command with others."""
        operation = entry_pb2.Operation()
        append = operation.append
        append.topic_id = self.topic.topic_id
        append.partition = self.partition
        append.batch.CopyFrom(self.header)
        if self.key_hashes and self.key_id == raft_group.encryption.key_id:
            append.key_hashes.extend(self.key_hashes)
        return operation

    @classmethod
    def unopened(
        cls, batch: service_pb2.TopicBatch, call: Call, raft_group: RaftGroup, limits: Limits
    ) -> AppendRequest:
        """Check a batch without decoding it, and that its topic exists. Raises Refusal, BatchError.

        That is all there is to check unless `needs_contents`.
        """
        caller, name = call.caller, batch.topic
        require_topic(caller, raft_group.machine, name)
        require_changeable(caller, raft_group.machine, name)
        topic, partition = raft_group.reader.topic(name), batch.partition
        if partition >= len(topic.partitions):
            raise Refusal.of(unknown_partition(topic, partition))
        header = batch.header
        body = batch.body  # protobuf makes the bytes object here: ask once
        check_batch_header(header, body, max_batch_bytes=limits.batch_bytes)
        packed = header.SerializeToString()
        _check_sizes(header, len(packed), limits.record_bytes)
        return cls(topic, partition, header, packed, body)

    def needs_contents(self, call: Call) -> bool:
        """Do the checks have to decode the batch? Then use `of`."""
        settings = self.topic.settings
        if settings.key_guards or (settings.max_record_bytes and self._may_be_too_large):
            return True
        return is_restricted_in(call.caller, self.topic)

    @property
    def _may_be_too_large(self) -> bool:
        limit, header = self.topic.settings.max_record_bytes, self.header
        return bool(limit) and (header.codec != batch_pb2.CODEC_NONE or header.body_size > limit)

    @classmethod
    async def of(
        cls,
        batch: service_pb2.TopicBatch,
        call: Call,
        raft_group: RaftGroup,
        limits: Limits,
        slices: Slices,
        records: int,
    ) -> AppendRequest:
        """Check a batch completely. Raises Refusal, BatchError, KeyMissing.

        `slices`: of the request. `records`: its guarded_records().
        """
        request = cls.unopened(batch, call, raft_group, limits)
        header = request.header
        await slices.spend(_BATCH_US)
        if is_restricted_in(call.caller, request.topic):
            await require_job_topics(call.caller, [batch], slices)
        settings, may_be_too_large = request.topic.settings, request._may_be_too_large
        needs_hashes = settings.key_guards and max(records, header.count) <= KEY_HASHES_MAX
        if may_be_too_large or needs_hashes:
            contents = await BatchContents.of(header, request.body, slices)
            if may_be_too_large:
                await contents.check_record_sizes(settings.max_record_bytes)
            if needs_hashes:
                await slices.spend(header.count * _HASH_US)
                request.key_id = raft_group.encryption.key_id
                keys = contents.batch.keys(0, header.count)
                request.key_hashes = raft_group.encryption.hashes(keys or [None] * header.count)
        return request


def guarded_records(batches: Iterable[service_pb2.TopicBatch], raft_group: RaftGroup) -> int:
    """Return how many records of a request go to topics with key guards."""
    named = raft_group.machine.topics.named
    return sum(
        each.header.count for each in batches if (topic := named(each.topic)) and topic.settings.key_guards
    )


def _check_sizes(header: batch_pb2.BatchHeader, size: int, record_bytes: int) -> None:
    if size > _HEADER_BYTES_MAX:
        raise Refusal(Reason.BAD_BATCH, f"header: at most {_HEADER_BYTES_MAX} bytes, got {size}")
    # Nothing here decodes the body, but a body longer than all its records may be has one that is.
    longest = header.count * (record_bytes + _RECORD_OVERHEAD_BYTES)
    if header.body_size > longest and header.codec == batch_pb2.CODEC_NONE:
        raise BatchTooLarge(
            f"record: at most {record_bytes} bytes, but {header.count} take {header.body_size} bytes;"
            " see limits.record_bytes"
        )
