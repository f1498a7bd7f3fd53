"""AppendRequest: a producer's batch, checked as far as a node can before the log has it."""

from __future__ import annotations

from typing import Final, NamedTuple

from quorumlog.node.config.node_config import Limits
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.raft_group.refusal import Refusal
from quorumlog.node.service.call import Call
from quorumlog.node.service.rights import (
    is_restricted_in,
    require_changeable,
    require_job_topics,
    require_topic,
)
from quorumlog.proto import batch_pb2, entry_pb2, service_pb2
from quorumlog.proto.batch import BatchTooLarge, check_batch_header, decode_batch
from quorumlog.proto.protocol import TRACE_BYTES_MAX
from quorumlog.proto.reason import Reason

# All fields of a header at their largest take 90 bytes; unknown fields would be replicated as they are.
_HEADER_BYTES_MAX: Final = 256
# The overhead of a body's columns for each record: tags, sizes, a timestamp delta, and headers that the
# sender adds if it makes spans.
_RECORD_OVERHEAD_BYTES: Final = 64 + TRACE_BYTES_MAX
_TRACE: Final = ("traceparent", "tracestate")
# Of one command: they take room in its entry and time on the loop. Without them guards are merely stricter.
KEY_HASHES_MAX: Final = 8_192


class AppendRequest(NamedTuple):
    """One append, and the body that travels beside it."""

    topic_id: int
    partition: int
    header: batch_pb2.BatchHeader
    body: bytes
    key_hashes: tuple[int, ...] = ()

    def write_to(self, append: entry_pb2.Append) -> None:
        """Fill in the entry's message: it is one of many thousands, and each further copy would cost 2 us."""
        append.topic_id = self.topic_id
        append.partition = self.partition
        append.batch.CopyFrom(self.header)
        if self.key_hashes:
            append.key_hashes.extend(self.key_hashes)

    def operation(self) -> entry_pb2.Operation:
        """Return the operation, for a command with others."""
        operation = entry_pb2.Operation()
        self.write_to(operation.append)
        return operation

    @classmethod
    def of(
        cls,
        batch: service_pb2.TopicBatch,
        call: Call,
        raft_group: RaftGroup,
        limits: Limits,
        records: int = 0,
    ) -> AppendRequest:
        """Check a batch, and that its topic exists. Raises Refusal, BatchError, KeyMissing.

        `records`: of the whole command, if it has other batches.
        """
        require_topic(call.caller, raft_group.machine, batch.topic)
        require_changeable(call.caller, raft_group.machine, batch.topic)
        place = raft_group.reader.place(batch.topic, batch.partition)
        header = batch.header
        body = batch.body  # protobuf makes the bytes object here: ask once
        check_batch_header(header, body, max_batch_bytes=limits.batch_bytes)
        _check_sizes(header, limits.record_bytes)
        if is_restricted_in(call.caller, place.topic):
            require_job_topics(call.caller, [batch])
        if limit := place.topic.settings.max_record_bytes:
            _check_records(header, body, limit)
        hashes: tuple[int, ...] = ()
        if place.topic.settings.key_guards and max(records, header.count) <= KEY_HASHES_MAX:
            hashes = raft_group.encryption.hashes(decode_batch(header, body).keys or [None] * header.count)
        return cls(place.topic.topic_id, place.number, header, body, hashes)


def _check_sizes(header: batch_pb2.BatchHeader, record_bytes: int) -> None:
    size = header.ByteSize()
    if size > _HEADER_BYTES_MAX:
        raise Refusal(Reason.BAD_BATCH, f"header: at most {_HEADER_BYTES_MAX} bytes, got {size}")
    # Nothing here decodes the body, but a body longer than all its records may be has one that is.
    longest = header.count * (record_bytes + _RECORD_OVERHEAD_BYTES)
    if header.codec == batch_pb2.CODEC_NONE and header.body_size > longest:
        raise BatchTooLarge(
            f"record: at most {record_bytes} bytes, but {header.count} take {header.body_size} bytes"
        )


def _check_records(header: batch_pb2.BatchHeader, body: bytes, limit: int) -> None:
    """Look at each record: a topic has its own limit. Raises BatchError."""
    if header.codec == batch_pb2.CODEC_NONE and header.body_size <= limit:
        return
    for each in decode_batch(header, body).records():
        size = len(each.value or b"") + len(each.key or b"")
        size += sum(len(name.encode()) + len(content) for name, content in each.headers if name not in _TRACE)
        if size > limit:
            raise BatchTooLarge(f"record: at most {limit} bytes in this topic, got {size}")
