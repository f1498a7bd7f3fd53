from quorumlog.proto import batch_pb2 as _batch_pb2
from quorumlog.proto import entry_pb2 as _entry_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Consistency(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    CONSISTENCY_COMMITTED: _ClassVar[Consistency]
    CONSISTENCY_SESSION: _ClassVar[Consistency]
    CONSISTENCY_LINEARIZABLE: _ClassVar[Consistency]

class WaitingChoice(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    WAITING_UNSPECIFIED: _ClassVar[WaitingChoice]
    WAITING_REFUSE: _ClassVar[WaitingChoice]
    WAITING_KEEP: _ClassVar[WaitingChoice]
    WAITING_DROP: _ClassVar[WaitingChoice]

class LeaseStep(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    LEASE_STEP_TAKE: _ClassVar[LeaseStep]
    LEASE_STEP_RENEW: _ClassVar[LeaseStep]
    LEASE_STEP_RELEASE: _ClassVar[LeaseStep]
CONSISTENCY_COMMITTED: Consistency
CONSISTENCY_SESSION: Consistency
CONSISTENCY_LINEARIZABLE: Consistency
WAITING_UNSPECIFIED: WaitingChoice
WAITING_REFUSE: WaitingChoice
WAITING_KEEP: WaitingChoice
WAITING_DROP: WaitingChoice
LEASE_STEP_TAKE: LeaseStep
LEASE_STEP_RENEW: LeaseStep
LEASE_STEP_RELEASE: LeaseStep

class ProduceRequest(_message.Message):
    __slots__ = ("batches", "timeout_ms", "correlation", "packed", "traces")
    BATCHES_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    CORRELATION_FIELD_NUMBER: _ClassVar[int]
    PACKED_FIELD_NUMBER: _ClassVar[int]
    TRACES_FIELD_NUMBER: _ClassVar[int]
    batches: _containers.RepeatedCompositeFieldContainer[TopicBatch]
    timeout_ms: int
    correlation: int
    packed: PackedBatches
    traces: _containers.RepeatedCompositeFieldContainer[BatchTrace]
    def __init__(self, batches: _Optional[_Iterable[_Union[TopicBatch, _Mapping]]] = ..., timeout_ms: _Optional[int] = ..., correlation: _Optional[int] = ..., packed: _Optional[_Union[PackedBatches, _Mapping]] = ..., traces: _Optional[_Iterable[_Union[BatchTrace, _Mapping]]] = ...) -> None: ...

class PackedBatches(_message.Message):
    __slots__ = ("topics", "topic_ids", "partition_counts", "topic_indexes", "partitions", "counts", "codecs", "first_timestamps_ms", "last_timestamps_ms", "producer_ids", "producer_epochs", "sequences", "body_crc32cs", "body_sizes", "bodies", "is_well_formed")
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    TOPIC_IDS_FIELD_NUMBER: _ClassVar[int]
    PARTITION_COUNTS_FIELD_NUMBER: _ClassVar[int]
    TOPIC_INDEXES_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    COUNTS_FIELD_NUMBER: _ClassVar[int]
    CODECS_FIELD_NUMBER: _ClassVar[int]
    FIRST_TIMESTAMPS_MS_FIELD_NUMBER: _ClassVar[int]
    LAST_TIMESTAMPS_MS_FIELD_NUMBER: _ClassVar[int]
    PRODUCER_IDS_FIELD_NUMBER: _ClassVar[int]
    PRODUCER_EPOCHS_FIELD_NUMBER: _ClassVar[int]
    SEQUENCES_FIELD_NUMBER: _ClassVar[int]
    BODY_CRC32CS_FIELD_NUMBER: _ClassVar[int]
    BODY_SIZES_FIELD_NUMBER: _ClassVar[int]
    BODIES_FIELD_NUMBER: _ClassVar[int]
    IS_WELL_FORMED_FIELD_NUMBER: _ClassVar[int]
    topics: _containers.RepeatedScalarFieldContainer[str]
    topic_ids: _containers.RepeatedScalarFieldContainer[int]
    partition_counts: _containers.RepeatedScalarFieldContainer[int]
    topic_indexes: _containers.RepeatedScalarFieldContainer[int]
    partitions: _containers.RepeatedScalarFieldContainer[int]
    counts: _containers.RepeatedScalarFieldContainer[int]
    codecs: _containers.RepeatedScalarFieldContainer[int]
    first_timestamps_ms: _containers.RepeatedScalarFieldContainer[int]
    last_timestamps_ms: _containers.RepeatedScalarFieldContainer[int]
    producer_ids: _containers.RepeatedScalarFieldContainer[int]
    producer_epochs: _containers.RepeatedScalarFieldContainer[int]
    sequences: _containers.RepeatedScalarFieldContainer[int]
    body_crc32cs: _containers.RepeatedScalarFieldContainer[int]
    body_sizes: _containers.RepeatedScalarFieldContainer[int]
    bodies: bytes
    is_well_formed: bool
    def __init__(self, topics: _Optional[_Iterable[str]] = ..., topic_ids: _Optional[_Iterable[int]] = ..., partition_counts: _Optional[_Iterable[int]] = ..., topic_indexes: _Optional[_Iterable[int]] = ..., partitions: _Optional[_Iterable[int]] = ..., counts: _Optional[_Iterable[int]] = ..., codecs: _Optional[_Iterable[int]] = ..., first_timestamps_ms: _Optional[_Iterable[int]] = ..., last_timestamps_ms: _Optional[_Iterable[int]] = ..., producer_ids: _Optional[_Iterable[int]] = ..., producer_epochs: _Optional[_Iterable[int]] = ..., sequences: _Optional[_Iterable[int]] = ..., body_crc32cs: _Optional[_Iterable[int]] = ..., body_sizes: _Optional[_Iterable[int]] = ..., bodies: _Optional[bytes] = ..., is_well_formed: bool = ...) -> None: ...

class BatchTrace(_message.Message):
    __slots__ = ("batch", "traceparent", "tracestate")
    BATCH_FIELD_NUMBER: _ClassVar[int]
    TRACEPARENT_FIELD_NUMBER: _ClassVar[int]
    TRACESTATE_FIELD_NUMBER: _ClassVar[int]
    batch: int
    traceparent: str
    tracestate: str
    def __init__(self, batch: _Optional[int] = ..., traceparent: _Optional[str] = ..., tracestate: _Optional[str] = ...) -> None: ...

class RequestTraces(_message.Message):
    __slots__ = ("traces",)
    TRACES_FIELD_NUMBER: _ClassVar[int]
    traces: _containers.RepeatedCompositeFieldContainer[BatchTrace]
    def __init__(self, traces: _Optional[_Iterable[_Union[BatchTrace, _Mapping]]] = ...) -> None: ...

class TopicBatch(_message.Message):
    __slots__ = ("topic", "partition", "header", "body", "expected_end", "has_largest_timestamp", "is_kafka", "topic_id", "partition_count", "is_well_formed")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    HEADER_FIELD_NUMBER: _ClassVar[int]
    BODY_FIELD_NUMBER: _ClassVar[int]
    EXPECTED_END_FIELD_NUMBER: _ClassVar[int]
    HAS_LARGEST_TIMESTAMP_FIELD_NUMBER: _ClassVar[int]
    IS_KAFKA_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_COUNT_FIELD_NUMBER: _ClassVar[int]
    IS_WELL_FORMED_FIELD_NUMBER: _ClassVar[int]
    topic: str
    partition: int
    header: _batch_pb2.BatchHeader
    body: bytes
    expected_end: int
    has_largest_timestamp: bool
    is_kafka: bool
    topic_id: int
    partition_count: int
    is_well_formed: bool
    def __init__(self, topic: _Optional[str] = ..., partition: _Optional[int] = ..., header: _Optional[_Union[_batch_pb2.BatchHeader, _Mapping]] = ..., body: _Optional[bytes] = ..., expected_end: _Optional[int] = ..., has_largest_timestamp: bool = ..., is_kafka: bool = ..., topic_id: _Optional[int] = ..., partition_count: _Optional[int] = ..., is_well_formed: bool = ...) -> None: ...

class ProduceResponse(_message.Message):
    __slots__ = ("results", "correlation", "sync_policy", "throttled_ms", "base_offsets")
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    CORRELATION_FIELD_NUMBER: _ClassVar[int]
    SYNC_POLICY_FIELD_NUMBER: _ClassVar[int]
    THROTTLED_MS_FIELD_NUMBER: _ClassVar[int]
    BASE_OFFSETS_FIELD_NUMBER: _ClassVar[int]
    results: _containers.RepeatedCompositeFieldContainer[ProduceResult]
    correlation: int
    sync_policy: _entry_pb2.SyncPolicy
    throttled_ms: int
    base_offsets: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, results: _Optional[_Iterable[_Union[ProduceResult, _Mapping]]] = ..., correlation: _Optional[int] = ..., sync_policy: _Optional[_Union[_entry_pb2.SyncPolicy, str]] = ..., throttled_ms: _Optional[int] = ..., base_offsets: _Optional[_Iterable[int]] = ...) -> None: ...

class ProduceResult(_message.Message):
    __slots__ = ("base_offset", "append_time_ms", "raft_term", "duplicate", "failure", "token", "is_skipped")
    BASE_OFFSET_FIELD_NUMBER: _ClassVar[int]
    APPEND_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    RAFT_TERM_FIELD_NUMBER: _ClassVar[int]
    DUPLICATE_FIELD_NUMBER: _ClassVar[int]
    FAILURE_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    IS_SKIPPED_FIELD_NUMBER: _ClassVar[int]
    base_offset: int
    append_time_ms: int
    raft_term: int
    duplicate: bool
    failure: Failure
    token: bytes
    is_skipped: bool
    def __init__(self, base_offset: _Optional[int] = ..., append_time_ms: _Optional[int] = ..., raft_term: _Optional[int] = ..., duplicate: bool = ..., failure: _Optional[_Union[Failure, _Mapping]] = ..., token: _Optional[bytes] = ..., is_skipped: bool = ...) -> None: ...

class Failure(_message.Message):
    __slots__ = ("code", "reason", "message", "metadata")
    class MetadataEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    CODE_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    code: int
    reason: str
    message: str
    metadata: _containers.ScalarMap[str, str]
    def __init__(self, code: _Optional[int] = ..., reason: _Optional[str] = ..., message: _Optional[str] = ..., metadata: _Optional[_Mapping[str, str]] = ...) -> None: ...

class TransactRequest(_message.Message):
    __slots__ = ("producer_id", "epoch", "number", "digest", "mark", "batches", "guards", "timeout_ms", "commit", "settles", "traces")
    PRODUCER_ID_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    MARK_FIELD_NUMBER: _ClassVar[int]
    BATCHES_FIELD_NUMBER: _ClassVar[int]
    GUARDS_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    COMMIT_FIELD_NUMBER: _ClassVar[int]
    SETTLES_FIELD_NUMBER: _ClassVar[int]
    TRACES_FIELD_NUMBER: _ClassVar[int]
    producer_id: int
    epoch: int
    number: int
    digest: int
    mark: int
    batches: _containers.RepeatedCompositeFieldContainer[TopicBatch]
    guards: _containers.RepeatedCompositeFieldContainer[TransactGuard]
    timeout_ms: int
    commit: GroupCommit
    settles: _containers.RepeatedCompositeFieldContainer[JobSettle]
    traces: _containers.RepeatedCompositeFieldContainer[BatchTrace]
    def __init__(self, producer_id: _Optional[int] = ..., epoch: _Optional[int] = ..., number: _Optional[int] = ..., digest: _Optional[int] = ..., mark: _Optional[int] = ..., batches: _Optional[_Iterable[_Union[TopicBatch, _Mapping]]] = ..., guards: _Optional[_Iterable[_Union[TransactGuard, _Mapping]]] = ..., timeout_ms: _Optional[int] = ..., commit: _Optional[_Union[GroupCommit, _Mapping]] = ..., settles: _Optional[_Iterable[_Union[JobSettle, _Mapping]]] = ..., traces: _Optional[_Iterable[_Union[BatchTrace, _Mapping]]] = ...) -> None: ...

class GroupCommit(_message.Message):
    __slots__ = ("group_id", "member_id", "offsets")
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    MEMBER_ID_FIELD_NUMBER: _ClassVar[int]
    OFFSETS_FIELD_NUMBER: _ClassVar[int]
    group_id: int
    member_id: int
    offsets: _containers.RepeatedCompositeFieldContainer[GroupOffset]
    def __init__(self, group_id: _Optional[int] = ..., member_id: _Optional[int] = ..., offsets: _Optional[_Iterable[_Union[GroupOffset, _Mapping]]] = ...) -> None: ...

class JobSettle(_message.Message):
    __slots__ = ("group_id", "topic_id", "partition", "granted_at", "offset")
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    GRANTED_AT_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    group_id: int
    topic_id: int
    partition: int
    granted_at: int
    offset: int
    def __init__(self, group_id: _Optional[int] = ..., topic_id: _Optional[int] = ..., partition: _Optional[int] = ..., granted_at: _Optional[int] = ..., offset: _Optional[int] = ...) -> None: ...

class TransactGuard(_message.Message):
    __slots__ = ("topic", "topic_id", "partition", "next_offset", "key", "partition_count", "newest")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    NEXT_OFFSET_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    PARTITION_COUNT_FIELD_NUMBER: _ClassVar[int]
    NEWEST_FIELD_NUMBER: _ClassVar[int]
    topic: str
    topic_id: int
    partition: int
    next_offset: int
    key: bytes
    partition_count: int
    newest: NewestRecord
    def __init__(self, topic: _Optional[str] = ..., topic_id: _Optional[int] = ..., partition: _Optional[int] = ..., next_offset: _Optional[int] = ..., key: _Optional[bytes] = ..., partition_count: _Optional[int] = ..., newest: _Optional[_Union[NewestRecord, _Mapping]] = ...) -> None: ...

class NewestRecord(_message.Message):
    __slots__ = ("partition", "offset", "append_time_ms", "or_tombstone")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    APPEND_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    OR_TOMBSTONE_FIELD_NUMBER: _ClassVar[int]
    partition: int
    offset: int
    append_time_ms: int
    or_tombstone: bool
    def __init__(self, partition: _Optional[int] = ..., offset: _Optional[int] = ..., append_time_ms: _Optional[int] = ..., or_tombstone: bool = ...) -> None: ...

class TransactResponse(_message.Message):
    __slots__ = ("results", "token", "raft_term", "append_time_ms", "duplicate", "sync_policy")
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    RAFT_TERM_FIELD_NUMBER: _ClassVar[int]
    APPEND_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    DUPLICATE_FIELD_NUMBER: _ClassVar[int]
    SYNC_POLICY_FIELD_NUMBER: _ClassVar[int]
    results: _containers.RepeatedCompositeFieldContainer[TransactResult]
    token: bytes
    raft_term: int
    append_time_ms: int
    duplicate: bool
    sync_policy: _entry_pb2.SyncPolicy
    def __init__(self, results: _Optional[_Iterable[_Union[TransactResult, _Mapping]]] = ..., token: _Optional[bytes] = ..., raft_term: _Optional[int] = ..., append_time_ms: _Optional[int] = ..., duplicate: bool = ..., sync_policy: _Optional[_Union[_entry_pb2.SyncPolicy, str]] = ...) -> None: ...

class TransactResult(_message.Message):
    __slots__ = ("base_offset",)
    BASE_OFFSET_FIELD_NUMBER: _ClassVar[int]
    base_offset: int
    def __init__(self, base_offset: _Optional[int] = ...) -> None: ...

class FetchRequest(_message.Message):
    __slots__ = ("topic", "partition", "offset", "max_bytes", "max_wait_ms", "consistency", "refused_index", "topic_id", "after", "as_stored", "encodings", "require_current")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    MAX_BYTES_FIELD_NUMBER: _ClassVar[int]
    MAX_WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    REFUSED_INDEX_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    AS_STORED_FIELD_NUMBER: _ClassVar[int]
    ENCODINGS_FIELD_NUMBER: _ClassVar[int]
    REQUIRE_CURRENT_FIELD_NUMBER: _ClassVar[int]
    topic: str
    partition: int
    offset: int
    max_bytes: int
    max_wait_ms: int
    consistency: Consistency
    refused_index: int
    topic_id: int
    after: _containers.RepeatedScalarFieldContainer[bytes]
    as_stored: bool
    encodings: _containers.RepeatedScalarFieldContainer[int]
    require_current: bool
    def __init__(self, topic: _Optional[str] = ..., partition: _Optional[int] = ..., offset: _Optional[int] = ..., max_bytes: _Optional[int] = ..., max_wait_ms: _Optional[int] = ..., consistency: _Optional[_Union[Consistency, str]] = ..., refused_index: _Optional[int] = ..., topic_id: _Optional[int] = ..., after: _Optional[_Iterable[bytes]] = ..., as_stored: bool = ..., encodings: _Optional[_Iterable[int]] = ..., require_current: bool = ...) -> None: ...

class FetchResponse(_message.Message):
    __slots__ = ("batches", "high_watermark", "start_offset", "next_offset", "deletes_since", "throttled_ms", "token")
    BATCHES_FIELD_NUMBER: _ClassVar[int]
    HIGH_WATERMARK_FIELD_NUMBER: _ClassVar[int]
    START_OFFSET_FIELD_NUMBER: _ClassVar[int]
    NEXT_OFFSET_FIELD_NUMBER: _ClassVar[int]
    DELETES_SINCE_FIELD_NUMBER: _ClassVar[int]
    THROTTLED_MS_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    batches: _containers.RepeatedCompositeFieldContainer[FetchedBatch]
    high_watermark: int
    start_offset: int
    next_offset: int
    deletes_since: bytes
    throttled_ms: int
    token: bytes
    def __init__(self, batches: _Optional[_Iterable[_Union[FetchedBatch, _Mapping]]] = ..., high_watermark: _Optional[int] = ..., start_offset: _Optional[int] = ..., next_offset: _Optional[int] = ..., deletes_since: _Optional[bytes] = ..., throttled_ms: _Optional[int] = ..., token: _Optional[bytes] = ...) -> None: ...

class FetchedBatch(_message.Message):
    __slots__ = ("base_offset", "append_time_ms", "header", "body", "is_private")
    BASE_OFFSET_FIELD_NUMBER: _ClassVar[int]
    APPEND_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    HEADER_FIELD_NUMBER: _ClassVar[int]
    BODY_FIELD_NUMBER: _ClassVar[int]
    IS_PRIVATE_FIELD_NUMBER: _ClassVar[int]
    base_offset: int
    append_time_ms: int
    header: _batch_pb2.BatchHeader
    body: bytes
    is_private: bool
    def __init__(self, base_offset: _Optional[int] = ..., append_time_ms: _Optional[int] = ..., header: _Optional[_Union[_batch_pb2.BatchHeader, _Mapping]] = ..., body: _Optional[bytes] = ..., is_private: bool = ...) -> None: ...

class FetchStreamRequest(_message.Message):
    __slots__ = ("number", "add", "remove", "credit_bytes", "consistency", "after", "require_current", "max_bytes", "encodings", "reserve_bytes", "ends_of")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    ADD_FIELD_NUMBER: _ClassVar[int]
    REMOVE_FIELD_NUMBER: _ClassVar[int]
    CREDIT_BYTES_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    REQUIRE_CURRENT_FIELD_NUMBER: _ClassVar[int]
    MAX_BYTES_FIELD_NUMBER: _ClassVar[int]
    ENCODINGS_FIELD_NUMBER: _ClassVar[int]
    RESERVE_BYTES_FIELD_NUMBER: _ClassVar[int]
    ENDS_OF_FIELD_NUMBER: _ClassVar[int]
    number: int
    add: _containers.RepeatedCompositeFieldContainer[AddedPartitions]
    remove: _containers.RepeatedCompositeFieldContainer[RemovedPartitions]
    credit_bytes: int
    consistency: Consistency
    after: _containers.RepeatedScalarFieldContainer[bytes]
    require_current: bool
    max_bytes: int
    encodings: _containers.RepeatedScalarFieldContainer[int]
    reserve_bytes: int
    ends_of: str
    def __init__(self, number: _Optional[int] = ..., add: _Optional[_Iterable[_Union[AddedPartitions, _Mapping]]] = ..., remove: _Optional[_Iterable[_Union[RemovedPartitions, _Mapping]]] = ..., credit_bytes: _Optional[int] = ..., consistency: _Optional[_Union[Consistency, str]] = ..., after: _Optional[_Iterable[bytes]] = ..., require_current: bool = ..., max_bytes: _Optional[int] = ..., encodings: _Optional[_Iterable[int]] = ..., reserve_bytes: _Optional[int] = ..., ends_of: _Optional[str] = ...) -> None: ...

class AddedPartitions(_message.Message):
    __slots__ = ("topic", "topic_id", "partitions", "offsets", "ends")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    OFFSETS_FIELD_NUMBER: _ClassVar[int]
    ENDS_FIELD_NUMBER: _ClassVar[int]
    topic: str
    topic_id: int
    partitions: _containers.RepeatedScalarFieldContainer[int]
    offsets: _containers.RepeatedScalarFieldContainer[int]
    ends: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, topic: _Optional[str] = ..., topic_id: _Optional[int] = ..., partitions: _Optional[_Iterable[int]] = ..., offsets: _Optional[_Iterable[int]] = ..., ends: _Optional[_Iterable[int]] = ...) -> None: ...

class RemovedPartitions(_message.Message):
    __slots__ = ("topic", "partitions")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    topic: str
    partitions: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, topic: _Optional[str] = ..., partitions: _Optional[_Iterable[int]] = ...) -> None: ...

class FetchStreamResponse(_message.Message):
    __slots__ = ("request_number", "charged_bytes", "token", "throttled_ms", "runs", "fetches", "failures", "ends")
    REQUEST_NUMBER_FIELD_NUMBER: _ClassVar[int]
    CHARGED_BYTES_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    THROTTLED_MS_FIELD_NUMBER: _ClassVar[int]
    RUNS_FIELD_NUMBER: _ClassVar[int]
    FETCHES_FIELD_NUMBER: _ClassVar[int]
    FAILURES_FIELD_NUMBER: _ClassVar[int]
    ENDS_FIELD_NUMBER: _ClassVar[int]
    request_number: int
    charged_bytes: int
    token: bytes
    throttled_ms: int
    runs: BatchRuns
    fetches: _containers.RepeatedCompositeFieldContainer[PartitionFetch]
    failures: _containers.RepeatedCompositeFieldContainer[PartitionFailure]
    ends: TopicEnds
    def __init__(self, request_number: _Optional[int] = ..., charged_bytes: _Optional[int] = ..., token: _Optional[bytes] = ..., throttled_ms: _Optional[int] = ..., runs: _Optional[_Union[BatchRuns, _Mapping]] = ..., fetches: _Optional[_Iterable[_Union[PartitionFetch, _Mapping]]] = ..., failures: _Optional[_Iterable[_Union[PartitionFailure, _Mapping]]] = ..., ends: _Optional[_Union[TopicEnds, _Mapping]] = ...) -> None: ...

class BatchRuns(_message.Message):
    __slots__ = ("topics", "topic_numbers", "partitions", "batch_counts", "start_offsets", "high_watermarks", "base_offsets", "append_times_ms", "first_timestamps_ms", "counts", "spans", "encodings", "codecs", "body_sizes", "bodies_crc32c", "bodies")
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    TOPIC_NUMBERS_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    BATCH_COUNTS_FIELD_NUMBER: _ClassVar[int]
    START_OFFSETS_FIELD_NUMBER: _ClassVar[int]
    HIGH_WATERMARKS_FIELD_NUMBER: _ClassVar[int]
    BASE_OFFSETS_FIELD_NUMBER: _ClassVar[int]
    APPEND_TIMES_MS_FIELD_NUMBER: _ClassVar[int]
    FIRST_TIMESTAMPS_MS_FIELD_NUMBER: _ClassVar[int]
    COUNTS_FIELD_NUMBER: _ClassVar[int]
    SPANS_FIELD_NUMBER: _ClassVar[int]
    ENCODINGS_FIELD_NUMBER: _ClassVar[int]
    CODECS_FIELD_NUMBER: _ClassVar[int]
    BODY_SIZES_FIELD_NUMBER: _ClassVar[int]
    BODIES_CRC32C_FIELD_NUMBER: _ClassVar[int]
    BODIES_FIELD_NUMBER: _ClassVar[int]
    topics: _containers.RepeatedScalarFieldContainer[str]
    topic_numbers: _containers.RepeatedScalarFieldContainer[int]
    partitions: _containers.RepeatedScalarFieldContainer[int]
    batch_counts: _containers.RepeatedScalarFieldContainer[int]
    start_offsets: _containers.RepeatedScalarFieldContainer[int]
    high_watermarks: _containers.RepeatedScalarFieldContainer[int]
    base_offsets: _containers.RepeatedScalarFieldContainer[int]
    append_times_ms: _containers.RepeatedScalarFieldContainer[int]
    first_timestamps_ms: _containers.RepeatedScalarFieldContainer[int]
    counts: _containers.RepeatedScalarFieldContainer[int]
    spans: _containers.RepeatedScalarFieldContainer[int]
    encodings: bytes
    codecs: bytes
    body_sizes: _containers.RepeatedScalarFieldContainer[int]
    bodies_crc32c: int
    bodies: bytes
    def __init__(self, topics: _Optional[_Iterable[str]] = ..., topic_numbers: _Optional[_Iterable[int]] = ..., partitions: _Optional[_Iterable[int]] = ..., batch_counts: _Optional[_Iterable[int]] = ..., start_offsets: _Optional[_Iterable[int]] = ..., high_watermarks: _Optional[_Iterable[int]] = ..., base_offsets: _Optional[_Iterable[int]] = ..., append_times_ms: _Optional[_Iterable[int]] = ..., first_timestamps_ms: _Optional[_Iterable[int]] = ..., counts: _Optional[_Iterable[int]] = ..., spans: _Optional[_Iterable[int]] = ..., encodings: _Optional[bytes] = ..., codecs: _Optional[bytes] = ..., body_sizes: _Optional[_Iterable[int]] = ..., bodies_crc32c: _Optional[int] = ..., bodies: _Optional[bytes] = ...) -> None: ...

class PartitionFetch(_message.Message):
    __slots__ = ("topic", "partition", "response")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    RESPONSE_FIELD_NUMBER: _ClassVar[int]
    topic: str
    partition: int
    response: FetchResponse
    def __init__(self, topic: _Optional[str] = ..., partition: _Optional[int] = ..., response: _Optional[_Union[FetchResponse, _Mapping]] = ...) -> None: ...

class PartitionFailure(_message.Message):
    __slots__ = ("topic", "partitions", "failure")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    FAILURE_FIELD_NUMBER: _ClassVar[int]
    topic: str
    partitions: _containers.RepeatedScalarFieldContainer[int]
    failure: Failure
    def __init__(self, topic: _Optional[str] = ..., partitions: _Optional[_Iterable[int]] = ..., failure: _Optional[_Union[Failure, _Mapping]] = ...) -> None: ...

class TopicEnds(_message.Message):
    __slots__ = ("partitions", "offsets", "thinned_at")
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    OFFSETS_FIELD_NUMBER: _ClassVar[int]
    THINNED_AT_FIELD_NUMBER: _ClassVar[int]
    partitions: _containers.RepeatedScalarFieldContainer[int]
    offsets: _containers.RepeatedScalarFieldContainer[int]
    thinned_at: int
    def __init__(self, partitions: _Optional[_Iterable[int]] = ..., offsets: _Optional[_Iterable[int]] = ..., thinned_at: _Optional[int] = ...) -> None: ...

class ListOffsetsRequest(_message.Message):
    __slots__ = ("topic", "queries", "consistency", "refused_index", "topic_id", "after", "require_current", "bounds_of")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    QUERIES_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    REFUSED_INDEX_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    REQUIRE_CURRENT_FIELD_NUMBER: _ClassVar[int]
    BOUNDS_OF_FIELD_NUMBER: _ClassVar[int]
    topic: str
    queries: _containers.RepeatedCompositeFieldContainer[OffsetQuery]
    consistency: Consistency
    refused_index: int
    topic_id: int
    after: _containers.RepeatedScalarFieldContainer[bytes]
    require_current: bool
    bounds_of: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, topic: _Optional[str] = ..., queries: _Optional[_Iterable[_Union[OffsetQuery, _Mapping]]] = ..., consistency: _Optional[_Union[Consistency, str]] = ..., refused_index: _Optional[int] = ..., topic_id: _Optional[int] = ..., after: _Optional[_Iterable[bytes]] = ..., require_current: bool = ..., bounds_of: _Optional[_Iterable[str]] = ...) -> None: ...

class OffsetQuery(_message.Message):
    __slots__ = ("partition", "earliest", "latest", "append_time_ms", "last_records", "before")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    EARLIEST_FIELD_NUMBER: _ClassVar[int]
    LATEST_FIELD_NUMBER: _ClassVar[int]
    APPEND_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    LAST_RECORDS_FIELD_NUMBER: _ClassVar[int]
    BEFORE_FIELD_NUMBER: _ClassVar[int]
    partition: int
    earliest: bool
    latest: bool
    append_time_ms: int
    last_records: int
    before: int
    def __init__(self, partition: _Optional[int] = ..., earliest: bool = ..., latest: bool = ..., append_time_ms: _Optional[int] = ..., last_records: _Optional[int] = ..., before: _Optional[int] = ...) -> None: ...

class ListOffsetsResponse(_message.Message):
    __slots__ = ("answers", "token", "partitions", "bounds")
    ANSWERS_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    BOUNDS_FIELD_NUMBER: _ClassVar[int]
    answers: _containers.RepeatedCompositeFieldContainer[OffsetAnswer]
    token: bytes
    partitions: int
    bounds: _containers.RepeatedCompositeFieldContainer[TopicBounds]
    def __init__(self, answers: _Optional[_Iterable[_Union[OffsetAnswer, _Mapping]]] = ..., token: _Optional[bytes] = ..., partitions: _Optional[int] = ..., bounds: _Optional[_Iterable[_Union[TopicBounds, _Mapping]]] = ...) -> None: ...

class TopicBounds(_message.Message):
    __slots__ = ("topic", "topic_id", "start_offsets", "end_offsets")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    START_OFFSETS_FIELD_NUMBER: _ClassVar[int]
    END_OFFSETS_FIELD_NUMBER: _ClassVar[int]
    topic: str
    topic_id: int
    start_offsets: _containers.RepeatedScalarFieldContainer[int]
    end_offsets: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, topic: _Optional[str] = ..., topic_id: _Optional[int] = ..., start_offsets: _Optional[_Iterable[int]] = ..., end_offsets: _Optional[_Iterable[int]] = ...) -> None: ...

class OffsetAnswer(_message.Message):
    __slots__ = ("partition", "offset", "append_time_ms", "uncounted")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    APPEND_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    UNCOUNTED_FIELD_NUMBER: _ClassVar[int]
    partition: int
    offset: int
    append_time_ms: int
    uncounted: int
    def __init__(self, partition: _Optional[int] = ..., offset: _Optional[int] = ..., append_time_ms: _Optional[int] = ..., uncounted: _Optional[int] = ...) -> None: ...

class OpenProducerRequest(_message.Message):
    __slots__ = ("producer_id", "name", "raft_group", "opener", "again", "kafka", "in_doubt")
    PRODUCER_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    RAFT_GROUP_FIELD_NUMBER: _ClassVar[int]
    OPENER_FIELD_NUMBER: _ClassVar[int]
    AGAIN_FIELD_NUMBER: _ClassVar[int]
    KAFKA_FIELD_NUMBER: _ClassVar[int]
    IN_DOUBT_FIELD_NUMBER: _ClassVar[int]
    producer_id: int
    name: str
    raft_group: int
    opener: int
    again: bool
    kafka: bool
    in_doubt: _containers.RepeatedCompositeFieldContainer[TopicBatch]
    def __init__(self, producer_id: _Optional[int] = ..., name: _Optional[str] = ..., raft_group: _Optional[int] = ..., opener: _Optional[int] = ..., again: bool = ..., kafka: bool = ..., in_doubt: _Optional[_Iterable[_Union[TopicBatch, _Mapping]]] = ...) -> None: ...

class OpenProducerResponse(_message.Message):
    __slots__ = ("producer_id", "epoch", "last_epoch", "last_number", "mark", "raft_group", "last_token", "last_result")
    PRODUCER_ID_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    LAST_EPOCH_FIELD_NUMBER: _ClassVar[int]
    LAST_NUMBER_FIELD_NUMBER: _ClassVar[int]
    MARK_FIELD_NUMBER: _ClassVar[int]
    RAFT_GROUP_FIELD_NUMBER: _ClassVar[int]
    LAST_TOKEN_FIELD_NUMBER: _ClassVar[int]
    LAST_RESULT_FIELD_NUMBER: _ClassVar[int]
    producer_id: int
    epoch: int
    last_epoch: int
    last_number: int
    mark: int
    raft_group: int
    last_token: bytes
    last_result: TransactResponse
    def __init__(self, producer_id: _Optional[int] = ..., epoch: _Optional[int] = ..., last_epoch: _Optional[int] = ..., last_number: _Optional[int] = ..., mark: _Optional[int] = ..., raft_group: _Optional[int] = ..., last_token: _Optional[bytes] = ..., last_result: _Optional[_Union[TransactResponse, _Mapping]] = ...) -> None: ...

class CreateTopicRequest(_message.Message):
    __slots__ = ("name", "partitions", "settings")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    name: str
    partitions: int
    settings: _entry_pb2.TopicSettings
    def __init__(self, name: _Optional[str] = ..., partitions: _Optional[int] = ..., settings: _Optional[_Union[_entry_pb2.TopicSettings, _Mapping]] = ...) -> None: ...

class ConfigureTopicRequest(_message.Message):
    __slots__ = ("name", "settings", "undo_compaction", "topic_id")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    UNDO_COMPACTION_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    name: str
    settings: _entry_pb2.TopicSettings
    undo_compaction: bool
    topic_id: int
    def __init__(self, name: _Optional[str] = ..., settings: _Optional[_Union[_entry_pb2.TopicSettings, _Mapping]] = ..., undo_compaction: bool = ..., topic_id: _Optional[int] = ...) -> None: ...

class AddPartitionsRequest(_message.Message):
    __slots__ = ("name", "partitions", "force")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    FORCE_FIELD_NUMBER: _ClassVar[int]
    name: str
    partitions: int
    force: bool
    def __init__(self, name: _Optional[str] = ..., partitions: _Optional[int] = ..., force: bool = ...) -> None: ...

class TrimTopicRequest(_message.Message):
    __slots__ = ("name", "starts", "waiting_jobs", "topic_id")
    NAME_FIELD_NUMBER: _ClassVar[int]
    STARTS_FIELD_NUMBER: _ClassVar[int]
    WAITING_JOBS_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    name: str
    starts: _containers.RepeatedCompositeFieldContainer[PartitionOffset]
    waiting_jobs: WaitingChoice
    topic_id: int
    def __init__(self, name: _Optional[str] = ..., starts: _Optional[_Iterable[_Union[PartitionOffset, _Mapping]]] = ..., waiting_jobs: _Optional[_Union[WaitingChoice, str]] = ..., topic_id: _Optional[int] = ...) -> None: ...

class RedactRequest(_message.Message):
    __slots__ = ("name", "records", "topic_id", "key", "erases_tombstone", "tombstoned_key")
    NAME_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    ERASES_TOMBSTONE_FIELD_NUMBER: _ClassVar[int]
    TOMBSTONED_KEY_FIELD_NUMBER: _ClassVar[int]
    name: str
    records: _containers.RepeatedCompositeFieldContainer[PartitionOffset]
    topic_id: int
    key: bytes
    erases_tombstone: bool
    tombstoned_key: bytes
    def __init__(self, name: _Optional[str] = ..., records: _Optional[_Iterable[_Union[PartitionOffset, _Mapping]]] = ..., topic_id: _Optional[int] = ..., key: _Optional[bytes] = ..., erases_tombstone: bool = ..., tombstoned_key: _Optional[bytes] = ...) -> None: ...

class PartitionOffset(_message.Message):
    __slots__ = ("partition", "offset")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    partition: int
    offset: int
    def __init__(self, partition: _Optional[int] = ..., offset: _Optional[int] = ...) -> None: ...

class DeleteTopicRequest(_message.Message):
    __slots__ = ("name", "topic_id")
    NAME_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    name: str
    topic_id: int
    def __init__(self, name: _Optional[str] = ..., topic_id: _Optional[int] = ...) -> None: ...

class DescribeTopicRequest(_message.Message):
    __slots__ = ("name", "refused_index", "consistency", "after", "require_current", "waiting_before")
    NAME_FIELD_NUMBER: _ClassVar[int]
    REFUSED_INDEX_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    REQUIRE_CURRENT_FIELD_NUMBER: _ClassVar[int]
    WAITING_BEFORE_FIELD_NUMBER: _ClassVar[int]
    name: str
    refused_index: int
    consistency: Consistency
    after: _containers.RepeatedScalarFieldContainer[bytes]
    require_current: bool
    waiting_before: _containers.RepeatedCompositeFieldContainer[PartitionOffset]
    def __init__(self, name: _Optional[str] = ..., refused_index: _Optional[int] = ..., consistency: _Optional[_Union[Consistency, str]] = ..., after: _Optional[_Iterable[bytes]] = ..., require_current: bool = ..., waiting_before: _Optional[_Iterable[_Union[PartitionOffset, _Mapping]]] = ...) -> None: ...

class ListTopicsRequest(_message.Message):
    __slots__ = ("refused_index", "consistency", "after", "require_current")
    REFUSED_INDEX_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    REQUIRE_CURRENT_FIELD_NUMBER: _ClassVar[int]
    refused_index: int
    consistency: Consistency
    after: _containers.RepeatedScalarFieldContainer[bytes]
    require_current: bool
    def __init__(self, refused_index: _Optional[int] = ..., consistency: _Optional[_Union[Consistency, str]] = ..., after: _Optional[_Iterable[bytes]] = ..., require_current: bool = ...) -> None: ...

class TopicResponse(_message.Message):
    __slots__ = ("topic", "token", "warnings", "redacted_count", "waiting_jobs")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    REDACTED_COUNT_FIELD_NUMBER: _ClassVar[int]
    WAITING_JOBS_FIELD_NUMBER: _ClassVar[int]
    topic: TopicDescription
    token: bytes
    warnings: _containers.RepeatedScalarFieldContainer[str]
    redacted_count: int
    waiting_jobs: int
    def __init__(self, topic: _Optional[_Union[TopicDescription, _Mapping]] = ..., token: _Optional[bytes] = ..., warnings: _Optional[_Iterable[str]] = ..., redacted_count: _Optional[int] = ..., waiting_jobs: _Optional[int] = ...) -> None: ...

class ListTopicsResponse(_message.Message):
    __slots__ = ("topics", "token")
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    topics: _containers.RepeatedCompositeFieldContainer[TopicDescription]
    token: bytes
    def __init__(self, topics: _Optional[_Iterable[_Union[TopicDescription, _Mapping]]] = ..., token: _Optional[bytes] = ...) -> None: ...

class TopicDescription(_message.Message):
    __slots__ = ("name", "topic_id", "created_ms", "partitions", "raft_group", "settings", "archived", "redacted_at", "tiered")
    NAME_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    CREATED_MS_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    RAFT_GROUP_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    ARCHIVED_FIELD_NUMBER: _ClassVar[int]
    REDACTED_AT_FIELD_NUMBER: _ClassVar[int]
    TIERED_FIELD_NUMBER: _ClassVar[int]
    name: str
    topic_id: int
    created_ms: int
    partitions: _containers.RepeatedCompositeFieldContainer[PartitionDescription]
    raft_group: int
    settings: _entry_pb2.TopicSettings
    archived: Archived
    redacted_at: int
    tiered: TieredBytes
    def __init__(self, name: _Optional[str] = ..., topic_id: _Optional[int] = ..., created_ms: _Optional[int] = ..., partitions: _Optional[_Iterable[_Union[PartitionDescription, _Mapping]]] = ..., raft_group: _Optional[int] = ..., settings: _Optional[_Union[_entry_pb2.TopicSettings, _Mapping]] = ..., archived: _Optional[_Union[Archived, _Mapping]] = ..., redacted_at: _Optional[int] = ..., tiered: _Optional[_Union[TieredBytes, _Mapping]] = ...) -> None: ...

class TieredBytes(_message.Message):
    __slots__ = ("local_bytes", "remote_bytes", "backlog_bytes")
    LOCAL_BYTES_FIELD_NUMBER: _ClassVar[int]
    REMOTE_BYTES_FIELD_NUMBER: _ClassVar[int]
    BACKLOG_BYTES_FIELD_NUMBER: _ClassVar[int]
    local_bytes: int
    remote_bytes: int
    backlog_bytes: int
    def __init__(self, local_bytes: _Optional[int] = ..., remote_bytes: _Optional[int] = ..., backlog_bytes: _Optional[int] = ...) -> None: ...

class Archived(_message.Message):
    __slots__ = ("records", "bytes", "time_ms", "may_be_undone")
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    TIME_MS_FIELD_NUMBER: _ClassVar[int]
    MAY_BE_UNDONE_FIELD_NUMBER: _ClassVar[int]
    records: int
    bytes: int
    time_ms: int
    may_be_undone: bool
    def __init__(self, records: _Optional[int] = ..., bytes: _Optional[int] = ..., time_ms: _Optional[int] = ..., may_be_undone: bool = ...) -> None: ...

class PartitionDescription(_message.Message):
    __slots__ = ("partition", "start_offset", "high_watermark", "open_offset")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    START_OFFSET_FIELD_NUMBER: _ClassVar[int]
    HIGH_WATERMARK_FIELD_NUMBER: _ClassVar[int]
    OPEN_OFFSET_FIELD_NUMBER: _ClassVar[int]
    partition: int
    start_offset: int
    high_watermark: int
    open_offset: int
    def __init__(self, partition: _Optional[int] = ..., start_offset: _Optional[int] = ..., high_watermark: _Optional[int] = ..., open_offset: _Optional[int] = ...) -> None: ...

class MeasureTopicRequest(_message.Message):
    __slots__ = ("name", "after", "require_current")
    NAME_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    REQUIRE_CURRENT_FIELD_NUMBER: _ClassVar[int]
    name: str
    after: _containers.RepeatedScalarFieldContainer[bytes]
    require_current: bool
    def __init__(self, name: _Optional[str] = ..., after: _Optional[_Iterable[bytes]] = ..., require_current: bool = ...) -> None: ...

class MeasureTopicResponse(_message.Message):
    __slots__ = ("partitions",)
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    partitions: _containers.RepeatedCompositeFieldContainer[PartitionMeasure]
    def __init__(self, partitions: _Optional[_Iterable[_Union[PartitionMeasure, _Mapping]]] = ...) -> None: ...

class PartitionMeasure(_message.Message):
    __slots__ = ("partition", "bytes", "first_append_time_ms", "last_append_time_ms", "dead_bytes")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    FIRST_APPEND_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    LAST_APPEND_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    DEAD_BYTES_FIELD_NUMBER: _ClassVar[int]
    partition: int
    bytes: int
    first_append_time_ms: int
    last_append_time_ms: int
    dead_bytes: int
    def __init__(self, partition: _Optional[int] = ..., bytes: _Optional[int] = ..., first_append_time_ms: _Optional[int] = ..., last_append_time_ms: _Optional[int] = ..., dead_bytes: _Optional[int] = ...) -> None: ...

class StatusRequest(_message.Message):
    __slots__ = ("local", "timeout_ms", "with_figures", "replaced_leader")
    LOCAL_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    WITH_FIGURES_FIELD_NUMBER: _ClassVar[int]
    REPLACED_LEADER_FIELD_NUMBER: _ClassVar[int]
    local: bool
    timeout_ms: int
    with_figures: bool
    replaced_leader: str
    def __init__(self, local: bool = ..., timeout_ms: _Optional[int] = ..., with_figures: bool = ..., replaced_leader: _Optional[str] = ...) -> None: ...

class Figures(_message.Message):
    __slots__ = ("records_out", "bytes_out", "queues")
    class Queue(_message.Message):
        __slots__ = ("group_id", "ready", "delayed", "in_flight", "ready_unknown", "delayed_unknown", "stop_reason", "running")
        GROUP_ID_FIELD_NUMBER: _ClassVar[int]
        READY_FIELD_NUMBER: _ClassVar[int]
        DELAYED_FIELD_NUMBER: _ClassVar[int]
        IN_FLIGHT_FIELD_NUMBER: _ClassVar[int]
        READY_UNKNOWN_FIELD_NUMBER: _ClassVar[int]
        DELAYED_UNKNOWN_FIELD_NUMBER: _ClassVar[int]
        STOP_REASON_FIELD_NUMBER: _ClassVar[int]
        RUNNING_FIELD_NUMBER: _ClassVar[int]
        group_id: int
        ready: int
        delayed: int
        in_flight: int
        ready_unknown: bool
        delayed_unknown: bool
        stop_reason: str
        running: _containers.RepeatedCompositeFieldContainer[Figures.RunningJob]
        def __init__(self, group_id: _Optional[int] = ..., ready: _Optional[int] = ..., delayed: _Optional[int] = ..., in_flight: _Optional[int] = ..., ready_unknown: bool = ..., delayed_unknown: bool = ..., stop_reason: _Optional[str] = ..., running: _Optional[_Iterable[_Union[Figures.RunningJob, _Mapping]]] = ...) -> None: ...
    class RunningJob(_message.Message):
        __slots__ = ("topic", "partition", "offset", "member", "held_ms")
        TOPIC_FIELD_NUMBER: _ClassVar[int]
        PARTITION_FIELD_NUMBER: _ClassVar[int]
        OFFSET_FIELD_NUMBER: _ClassVar[int]
        MEMBER_FIELD_NUMBER: _ClassVar[int]
        HELD_MS_FIELD_NUMBER: _ClassVar[int]
        topic: str
        partition: int
        offset: int
        member: str
        held_ms: int
        def __init__(self, topic: _Optional[str] = ..., partition: _Optional[int] = ..., offset: _Optional[int] = ..., member: _Optional[str] = ..., held_ms: _Optional[int] = ...) -> None: ...
    class RecordsOutEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: int
        def __init__(self, key: _Optional[int] = ..., value: _Optional[int] = ...) -> None: ...
    class BytesOutEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: int
        def __init__(self, key: _Optional[int] = ..., value: _Optional[int] = ...) -> None: ...
    RECORDS_OUT_FIELD_NUMBER: _ClassVar[int]
    BYTES_OUT_FIELD_NUMBER: _ClassVar[int]
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    records_out: _containers.ScalarMap[int, int]
    bytes_out: _containers.ScalarMap[int, int]
    queues: _containers.RepeatedCompositeFieldContainer[Figures.Queue]
    def __init__(self, records_out: _Optional[_Mapping[int, int]] = ..., bytes_out: _Optional[_Mapping[int, int]] = ..., queues: _Optional[_Iterable[_Union[Figures.Queue, _Mapping]]] = ...) -> None: ...

class WireHello(_message.Message):
    __slots__ = ("version", "client_id", "cluster", "cluster_id", "node_id", "authorization", "release")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    CLIENT_ID_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    AUTHORIZATION_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    version: int
    client_id: str
    cluster: str
    cluster_id: bytes
    node_id: str
    authorization: str
    release: str
    def __init__(self, version: _Optional[int] = ..., client_id: _Optional[str] = ..., cluster: _Optional[str] = ..., cluster_id: _Optional[bytes] = ..., node_id: _Optional[str] = ..., authorization: _Optional[str] = ..., release: _Optional[str] = ...) -> None: ...

class StatusResponse(_message.Message):
    __slots__ = ("cluster", "leader_id", "term", "nodes", "sync_policy", "cluster_id", "raft_group", "feature_level", "login_addresses", "figures", "stale", "addresses")
    class LoginAddressesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    CLUSTER_FIELD_NUMBER: _ClassVar[int]
    LEADER_ID_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    NODES_FIELD_NUMBER: _ClassVar[int]
    SYNC_POLICY_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    RAFT_GROUP_FIELD_NUMBER: _ClassVar[int]
    FEATURE_LEVEL_FIELD_NUMBER: _ClassVar[int]
    LOGIN_ADDRESSES_FIELD_NUMBER: _ClassVar[int]
    FIGURES_FIELD_NUMBER: _ClassVar[int]
    STALE_FIELD_NUMBER: _ClassVar[int]
    ADDRESSES_FIELD_NUMBER: _ClassVar[int]
    cluster: str
    leader_id: str
    term: int
    nodes: _containers.RepeatedCompositeFieldContainer[NodeStatus]
    sync_policy: _entry_pb2.SyncPolicy
    cluster_id: bytes
    raft_group: int
    feature_level: int
    login_addresses: _containers.ScalarMap[str, str]
    figures: Figures
    stale: bool
    addresses: _containers.RepeatedCompositeFieldContainer[NodeAddresses]
    def __init__(self, cluster: _Optional[str] = ..., leader_id: _Optional[str] = ..., term: _Optional[int] = ..., nodes: _Optional[_Iterable[_Union[NodeStatus, _Mapping]]] = ..., sync_policy: _Optional[_Union[_entry_pb2.SyncPolicy, str]] = ..., cluster_id: _Optional[bytes] = ..., raft_group: _Optional[int] = ..., feature_level: _Optional[int] = ..., login_addresses: _Optional[_Mapping[str, str]] = ..., figures: _Optional[_Union[Figures, _Mapping]] = ..., stale: bool = ..., addresses: _Optional[_Iterable[_Union[NodeAddresses, _Mapping]]] = ...) -> None: ...

class NodeAddresses(_message.Message):
    __slots__ = ("node_id", "client", "external", "wire")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    CLIENT_FIELD_NUMBER: _ClassVar[int]
    EXTERNAL_FIELD_NUMBER: _ClassVar[int]
    WIRE_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    client: str
    external: str
    wire: str
    def __init__(self, node_id: _Optional[str] = ..., client: _Optional[str] = ..., external: _Optional[str] = ..., wire: _Optional[str] = ...) -> None: ...

class NodeStatus(_message.Message):
    __slots__ = ("node_id", "client_address", "peer_address", "reachable", "error", "role", "term", "leader_id", "commit_index", "applied_index", "log_start", "log_end", "durable_index", "peers", "log_bytes", "segments", "version", "uptime_ms", "alarms", "members", "not_voting", "http_address", "clock_ms", "disk_free_bytes", "disk_total_bytes", "fsync_count", "fsync_p50_us", "fsync_p99_us", "open_files", "open_files_max", "certificate_expires_ms", "copies_unnoticed", "feature_level_max", "wire_address", "key_ids", "key_id", "topics_to_rewrite", "kafka_addresses", "stale", "external_address", "cluster_id", "request_budget_bytes", "request_bytes", "requests_waiting", "queue_delay_us", "shed_count", "shortages", "disk_free_inodes", "disk_total_inodes", "feature_level_supported_ms")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    CLIENT_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    PEER_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    REACHABLE_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    ROLE_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    LEADER_ID_FIELD_NUMBER: _ClassVar[int]
    COMMIT_INDEX_FIELD_NUMBER: _ClassVar[int]
    APPLIED_INDEX_FIELD_NUMBER: _ClassVar[int]
    LOG_START_FIELD_NUMBER: _ClassVar[int]
    LOG_END_FIELD_NUMBER: _ClassVar[int]
    DURABLE_INDEX_FIELD_NUMBER: _ClassVar[int]
    PEERS_FIELD_NUMBER: _ClassVar[int]
    LOG_BYTES_FIELD_NUMBER: _ClassVar[int]
    SEGMENTS_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    UPTIME_MS_FIELD_NUMBER: _ClassVar[int]
    ALARMS_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    NOT_VOTING_FIELD_NUMBER: _ClassVar[int]
    HTTP_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    CLOCK_MS_FIELD_NUMBER: _ClassVar[int]
    DISK_FREE_BYTES_FIELD_NUMBER: _ClassVar[int]
    DISK_TOTAL_BYTES_FIELD_NUMBER: _ClassVar[int]
    FSYNC_COUNT_FIELD_NUMBER: _ClassVar[int]
    FSYNC_P50_US_FIELD_NUMBER: _ClassVar[int]
    FSYNC_P99_US_FIELD_NUMBER: _ClassVar[int]
    OPEN_FILES_FIELD_NUMBER: _ClassVar[int]
    OPEN_FILES_MAX_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATE_EXPIRES_MS_FIELD_NUMBER: _ClassVar[int]
    COPIES_UNNOTICED_FIELD_NUMBER: _ClassVar[int]
    FEATURE_LEVEL_MAX_FIELD_NUMBER: _ClassVar[int]
    WIRE_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    KEY_IDS_FIELD_NUMBER: _ClassVar[int]
    KEY_ID_FIELD_NUMBER: _ClassVar[int]
    TOPICS_TO_REWRITE_FIELD_NUMBER: _ClassVar[int]
    KAFKA_ADDRESSES_FIELD_NUMBER: _ClassVar[int]
    STALE_FIELD_NUMBER: _ClassVar[int]
    EXTERNAL_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    REQUEST_BUDGET_BYTES_FIELD_NUMBER: _ClassVar[int]
    REQUEST_BYTES_FIELD_NUMBER: _ClassVar[int]
    REQUESTS_WAITING_FIELD_NUMBER: _ClassVar[int]
    QUEUE_DELAY_US_FIELD_NUMBER: _ClassVar[int]
    SHED_COUNT_FIELD_NUMBER: _ClassVar[int]
    SHORTAGES_FIELD_NUMBER: _ClassVar[int]
    DISK_FREE_INODES_FIELD_NUMBER: _ClassVar[int]
    DISK_TOTAL_INODES_FIELD_NUMBER: _ClassVar[int]
    FEATURE_LEVEL_SUPPORTED_MS_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    client_address: str
    peer_address: str
    reachable: bool
    error: str
    role: str
    term: int
    leader_id: str
    commit_index: int
    applied_index: int
    log_start: int
    log_end: int
    durable_index: int
    peers: _containers.RepeatedCompositeFieldContainer[PeerStatus]
    log_bytes: int
    segments: int
    version: str
    uptime_ms: int
    alarms: _containers.RepeatedScalarFieldContainer[str]
    members: _containers.RepeatedCompositeFieldContainer[_entry_pb2.Member]
    not_voting: str
    http_address: str
    clock_ms: int
    disk_free_bytes: int
    disk_total_bytes: int
    fsync_count: int
    fsync_p50_us: int
    fsync_p99_us: int
    open_files: int
    open_files_max: int
    certificate_expires_ms: int
    copies_unnoticed: str
    feature_level_max: int
    wire_address: str
    key_ids: _containers.RepeatedScalarFieldContainer[str]
    key_id: str
    topics_to_rewrite: int
    kafka_addresses: _containers.RepeatedScalarFieldContainer[str]
    stale: str
    external_address: str
    cluster_id: bytes
    request_budget_bytes: int
    request_bytes: int
    requests_waiting: int
    queue_delay_us: int
    shed_count: int
    shortages: _containers.RepeatedScalarFieldContainer[str]
    disk_free_inodes: int
    disk_total_inodes: int
    feature_level_supported_ms: int
    def __init__(self, node_id: _Optional[str] = ..., client_address: _Optional[str] = ..., peer_address: _Optional[str] = ..., reachable: bool = ..., error: _Optional[str] = ..., role: _Optional[str] = ..., term: _Optional[int] = ..., leader_id: _Optional[str] = ..., commit_index: _Optional[int] = ..., applied_index: _Optional[int] = ..., log_start: _Optional[int] = ..., log_end: _Optional[int] = ..., durable_index: _Optional[int] = ..., peers: _Optional[_Iterable[_Union[PeerStatus, _Mapping]]] = ..., log_bytes: _Optional[int] = ..., segments: _Optional[int] = ..., version: _Optional[str] = ..., uptime_ms: _Optional[int] = ..., alarms: _Optional[_Iterable[str]] = ..., members: _Optional[_Iterable[_Union[_entry_pb2.Member, _Mapping]]] = ..., not_voting: _Optional[str] = ..., http_address: _Optional[str] = ..., clock_ms: _Optional[int] = ..., disk_free_bytes: _Optional[int] = ..., disk_total_bytes: _Optional[int] = ..., fsync_count: _Optional[int] = ..., fsync_p50_us: _Optional[int] = ..., fsync_p99_us: _Optional[int] = ..., open_files: _Optional[int] = ..., open_files_max: _Optional[int] = ..., certificate_expires_ms: _Optional[int] = ..., copies_unnoticed: _Optional[str] = ..., feature_level_max: _Optional[int] = ..., wire_address: _Optional[str] = ..., key_ids: _Optional[_Iterable[str]] = ..., key_id: _Optional[str] = ..., topics_to_rewrite: _Optional[int] = ..., kafka_addresses: _Optional[_Iterable[str]] = ..., stale: _Optional[str] = ..., external_address: _Optional[str] = ..., cluster_id: _Optional[bytes] = ..., request_budget_bytes: _Optional[int] = ..., request_bytes: _Optional[int] = ..., requests_waiting: _Optional[int] = ..., queue_delay_us: _Optional[int] = ..., shed_count: _Optional[int] = ..., shortages: _Optional[_Iterable[str]] = ..., disk_free_inodes: _Optional[int] = ..., disk_total_inodes: _Optional[int] = ..., feature_level_supported_ms: _Optional[int] = ...) -> None: ...

class PeerStatus(_message.Message):
    __slots__ = ("node_id", "connected", "state", "match_index", "lag", "refused", "lag_unknown")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    CONNECTED_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    MATCH_INDEX_FIELD_NUMBER: _ClassVar[int]
    LAG_FIELD_NUMBER: _ClassVar[int]
    REFUSED_FIELD_NUMBER: _ClassVar[int]
    LAG_UNKNOWN_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    connected: bool
    state: str
    match_index: int
    lag: int
    refused: str
    lag_unknown: bool
    def __init__(self, node_id: _Optional[str] = ..., connected: bool = ..., state: _Optional[str] = ..., match_index: _Optional[int] = ..., lag: _Optional[int] = ..., refused: _Optional[str] = ..., lag_unknown: bool = ...) -> None: ...

class SetQuotaRequest(_message.Message):
    __slots__ = ("quota",)
    QUOTA_FIELD_NUMBER: _ClassVar[int]
    quota: _entry_pb2.SetQuota
    def __init__(self, quota: _Optional[_Union[_entry_pb2.SetQuota, _Mapping]] = ...) -> None: ...

class SetQuotaResponse(_message.Message):
    __slots__ = ("token",)
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    token: bytes
    def __init__(self, token: _Optional[bytes] = ...) -> None: ...

class ListQuotasRequest(_message.Message):
    __slots__ = ("consistency", "after", "require_current")
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    REQUIRE_CURRENT_FIELD_NUMBER: _ClassVar[int]
    consistency: Consistency
    after: _containers.RepeatedScalarFieldContainer[bytes]
    require_current: bool
    def __init__(self, consistency: _Optional[_Union[Consistency, str]] = ..., after: _Optional[_Iterable[bytes]] = ..., require_current: bool = ...) -> None: ...

class ListQuotasResponse(_message.Message):
    __slots__ = ("quotas", "token")
    QUOTAS_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    quotas: _containers.RepeatedCompositeFieldContainer[_entry_pb2.SetQuota]
    token: bytes
    def __init__(self, quotas: _Optional[_Iterable[_Union[_entry_pb2.SetQuota, _Mapping]]] = ..., token: _Optional[bytes] = ...) -> None: ...

class ChangeAccessRequest(_message.Message):
    __slots__ = ("add_grant", "remove_grant", "set_role", "set_user", "may_open", "expires_after_ms")
    ADD_GRANT_FIELD_NUMBER: _ClassVar[int]
    REMOVE_GRANT_FIELD_NUMBER: _ClassVar[int]
    SET_ROLE_FIELD_NUMBER: _ClassVar[int]
    SET_USER_FIELD_NUMBER: _ClassVar[int]
    MAY_OPEN_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AFTER_MS_FIELD_NUMBER: _ClassVar[int]
    add_grant: _entry_pb2.Grant
    remove_grant: _entry_pb2.RemoveGrant
    set_role: _entry_pb2.NamedRole
    set_user: _entry_pb2.User
    may_open: bool
    expires_after_ms: int
    def __init__(self, add_grant: _Optional[_Union[_entry_pb2.Grant, _Mapping]] = ..., remove_grant: _Optional[_Union[_entry_pb2.RemoveGrant, _Mapping]] = ..., set_role: _Optional[_Union[_entry_pb2.NamedRole, _Mapping]] = ..., set_user: _Optional[_Union[_entry_pb2.User, _Mapping]] = ..., may_open: bool = ..., expires_after_ms: _Optional[int] = ...) -> None: ...

class ChangeAccessResponse(_message.Message):
    __slots__ = ("token", "grant_id", "expires_ms")
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    GRANT_ID_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_MS_FIELD_NUMBER: _ClassVar[int]
    token: bytes
    grant_id: int
    expires_ms: int
    def __init__(self, token: _Optional[bytes] = ..., grant_id: _Optional[int] = ..., expires_ms: _Optional[int] = ...) -> None: ...

class DescribeAccessRequest(_message.Message):
    __slots__ = ("consistency", "after", "require_current")
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    REQUIRE_CURRENT_FIELD_NUMBER: _ClassVar[int]
    consistency: Consistency
    after: _containers.RepeatedScalarFieldContainer[bytes]
    require_current: bool
    def __init__(self, consistency: _Optional[_Union[Consistency, str]] = ..., after: _Optional[_Iterable[bytes]] = ..., require_current: bool = ...) -> None: ...

class DescribeAccessResponse(_message.Message):
    __slots__ = ("grants", "roles", "token", "users")
    GRANTS_FIELD_NUMBER: _ClassVar[int]
    ROLES_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    USERS_FIELD_NUMBER: _ClassVar[int]
    grants: _containers.RepeatedCompositeFieldContainer[_entry_pb2.Grant]
    roles: _containers.RepeatedCompositeFieldContainer[_entry_pb2.NamedRole]
    token: bytes
    users: _containers.RepeatedCompositeFieldContainer[UserDescription]
    def __init__(self, grants: _Optional[_Iterable[_Union[_entry_pb2.Grant, _Mapping]]] = ..., roles: _Optional[_Iterable[_Union[_entry_pb2.NamedRole, _Mapping]]] = ..., token: _Optional[bytes] = ..., users: _Optional[_Iterable[_Union[UserDescription, _Mapping]]] = ...) -> None: ...

class UserDescription(_message.Message):
    __slots__ = ("name", "mechanisms", "changed_ms", "expires_ms")
    NAME_FIELD_NUMBER: _ClassVar[int]
    MECHANISMS_FIELD_NUMBER: _ClassVar[int]
    CHANGED_MS_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_MS_FIELD_NUMBER: _ClassVar[int]
    name: str
    mechanisms: _containers.RepeatedScalarFieldContainer[str]
    changed_ms: int
    expires_ms: int
    def __init__(self, name: _Optional[str] = ..., mechanisms: _Optional[_Iterable[str]] = ..., changed_ms: _Optional[int] = ..., expires_ms: _Optional[int] = ...) -> None: ...

class CheckAccessRequest(_message.Message):
    __slots__ = ("client", "role", "topic", "group", "producer", "after", "require_current")
    CLIENT_FIELD_NUMBER: _ClassVar[int]
    ROLE_FIELD_NUMBER: _ClassVar[int]
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    PRODUCER_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    REQUIRE_CURRENT_FIELD_NUMBER: _ClassVar[int]
    client: str
    role: str
    topic: str
    group: str
    producer: str
    after: _containers.RepeatedScalarFieldContainer[bytes]
    require_current: bool
    def __init__(self, client: _Optional[str] = ..., role: _Optional[str] = ..., topic: _Optional[str] = ..., group: _Optional[str] = ..., producer: _Optional[str] = ..., after: _Optional[_Iterable[bytes]] = ..., require_current: bool = ...) -> None: ...

class CheckAccessResponse(_message.Message):
    __slots__ = ("client", "allowed", "reason", "roles")
    CLIENT_FIELD_NUMBER: _ClassVar[int]
    ALLOWED_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    ROLES_FIELD_NUMBER: _ClassVar[int]
    client: str
    allowed: bool
    reason: str
    roles: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, client: _Optional[str] = ..., allowed: bool = ..., reason: _Optional[str] = ..., roles: _Optional[_Iterable[str]] = ...) -> None: ...

class DiagnoseRequest(_message.Message):
    __slots__ = ("node_id",)
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    def __init__(self, node_id: _Optional[str] = ...) -> None: ...

class DiagnoseResponse(_message.Message):
    __slots__ = ("log", "files", "platform")
    LOG_FIELD_NUMBER: _ClassVar[int]
    FILES_FIELD_NUMBER: _ClassVar[int]
    PLATFORM_FIELD_NUMBER: _ClassVar[int]
    log: _containers.RepeatedScalarFieldContainer[str]
    files: _containers.RepeatedScalarFieldContainer[str]
    platform: str
    def __init__(self, log: _Optional[_Iterable[str]] = ..., files: _Optional[_Iterable[str]] = ..., platform: _Optional[str] = ...) -> None: ...

class SetSettingRequest(_message.Message):
    __slots__ = ("key", "value", "abandon_objects")
    KEY_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    ABANDON_OBJECTS_FIELD_NUMBER: _ClassVar[int]
    key: str
    value: str
    abandon_objects: bool
    def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ..., abandon_objects: bool = ...) -> None: ...

class SetSettingResponse(_message.Message):
    __slots__ = ("token", "warnings")
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    token: bytes
    warnings: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, token: _Optional[bytes] = ..., warnings: _Optional[_Iterable[str]] = ...) -> None: ...

class UseKeyRequest(_message.Message):
    __slots__ = ("key_id", "rewrite")
    KEY_ID_FIELD_NUMBER: _ClassVar[int]
    REWRITE_FIELD_NUMBER: _ClassVar[int]
    key_id: str
    rewrite: bool
    def __init__(self, key_id: _Optional[str] = ..., rewrite: bool = ...) -> None: ...

class UseKeyResponse(_message.Message):
    __slots__ = ("token",)
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    token: bytes
    def __init__(self, token: _Optional[bytes] = ...) -> None: ...

class DescribeSettingsRequest(_message.Message):
    __slots__ = ("node_id", "after", "require_current")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    REQUIRE_CURRENT_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    after: _containers.RepeatedScalarFieldContainer[bytes]
    require_current: bool
    def __init__(self, node_id: _Optional[str] = ..., after: _Optional[_Iterable[bytes]] = ..., require_current: bool = ...) -> None: ...

class DescribeSettingsResponse(_message.Message):
    __slots__ = ("node_id", "settings")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    settings: _containers.RepeatedCompositeFieldContainer[Setting]
    def __init__(self, node_id: _Optional[str] = ..., settings: _Optional[_Iterable[_Union[Setting, _Mapping]]] = ...) -> None: ...

class Setting(_message.Message):
    __slots__ = ("key", "value", "source", "help", "replicated")
    KEY_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    HELP_FIELD_NUMBER: _ClassVar[int]
    REPLICATED_FIELD_NUMBER: _ClassVar[int]
    key: str
    value: str
    source: str
    help: str
    replicated: bool
    def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ..., source: _Optional[str] = ..., help: _Optional[str] = ..., replicated: bool = ...) -> None: ...

class AddMemberRequest(_message.Message):
    __slots__ = ("node_id", "peer_address", "timeout_ms")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    PEER_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    peer_address: str
    timeout_ms: int
    def __init__(self, node_id: _Optional[str] = ..., peer_address: _Optional[str] = ..., timeout_ms: _Optional[int] = ...) -> None: ...

class RemoveMemberRequest(_message.Message):
    __slots__ = ("node_id", "timeout_ms")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    timeout_ms: int
    def __init__(self, node_id: _Optional[str] = ..., timeout_ms: _Optional[int] = ...) -> None: ...

class SetMemberAddressRequest(_message.Message):
    __slots__ = ("node_id", "peer_address", "timeout_ms")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    PEER_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    peer_address: str
    timeout_ms: int
    def __init__(self, node_id: _Optional[str] = ..., peer_address: _Optional[str] = ..., timeout_ms: _Optional[int] = ...) -> None: ...

class MembersResponse(_message.Message):
    __slots__ = ("members", "token")
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    members: _containers.RepeatedCompositeFieldContainer[_entry_pb2.Member]
    token: bytes
    def __init__(self, members: _Optional[_Iterable[_Union[_entry_pb2.Member, _Mapping]]] = ..., token: _Optional[bytes] = ...) -> None: ...

class TransferLeadershipRequest(_message.Message):
    __slots__ = ("target", "timeout_ms")
    TARGET_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    target: str
    timeout_ms: int
    def __init__(self, target: _Optional[str] = ..., timeout_ms: _Optional[int] = ...) -> None: ...

class TransferLeadershipResponse(_message.Message):
    __slots__ = ("leader_id", "term")
    LEADER_ID_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    leader_id: str
    term: int
    def __init__(self, leader_id: _Optional[str] = ..., term: _Optional[int] = ...) -> None: ...

class CheckStopRequest(_message.Message):
    __slots__ = ("node_id",)
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    def __init__(self, node_id: _Optional[str] = ...) -> None: ...

class CheckStopResponse(_message.Message):
    __slots__ = ("safe", "reason")
    SAFE_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    safe: bool
    reason: str
    def __init__(self, safe: bool = ..., reason: _Optional[str] = ...) -> None: ...

class UpgradeRequest(_message.Message):
    __slots__ = ("level", "timeout_ms")
    LEVEL_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    level: int
    timeout_ms: int
    def __init__(self, level: _Optional[int] = ..., timeout_ms: _Optional[int] = ...) -> None: ...

class UpgradeResponse(_message.Message):
    __slots__ = ("feature_level", "before")
    FEATURE_LEVEL_FIELD_NUMBER: _ClassVar[int]
    BEFORE_FIELD_NUMBER: _ClassVar[int]
    feature_level: int
    before: int
    def __init__(self, feature_level: _Optional[int] = ..., before: _Optional[int] = ...) -> None: ...

class DescribeTieringRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class DescribeTieringResponse(_message.Message):
    __slots__ = ("bucket", "folder", "is_owner", "is_disputed", "adopts_at_ms", "listed", "released", "unlisted", "lost", "gaps")
    BUCKET_FIELD_NUMBER: _ClassVar[int]
    FOLDER_FIELD_NUMBER: _ClassVar[int]
    IS_OWNER_FIELD_NUMBER: _ClassVar[int]
    IS_DISPUTED_FIELD_NUMBER: _ClassVar[int]
    ADOPTS_AT_MS_FIELD_NUMBER: _ClassVar[int]
    LISTED_FIELD_NUMBER: _ClassVar[int]
    RELEASED_FIELD_NUMBER: _ClassVar[int]
    UNLISTED_FIELD_NUMBER: _ClassVar[int]
    LOST_FIELD_NUMBER: _ClassVar[int]
    GAPS_FIELD_NUMBER: _ClassVar[int]
    bucket: str
    folder: str
    is_owner: bool
    is_disputed: bool
    adopts_at_ms: int
    listed: ObjectCount
    released: ObjectCount
    unlisted: ObjectCount
    lost: _containers.RepeatedCompositeFieldContainer[LostObject]
    gaps: _containers.RepeatedCompositeFieldContainer[OffsetRange]
    def __init__(self, bucket: _Optional[str] = ..., folder: _Optional[str] = ..., is_owner: bool = ..., is_disputed: bool = ..., adopts_at_ms: _Optional[int] = ..., listed: _Optional[_Union[ObjectCount, _Mapping]] = ..., released: _Optional[_Union[ObjectCount, _Mapping]] = ..., unlisted: _Optional[_Union[ObjectCount, _Mapping]] = ..., lost: _Optional[_Iterable[_Union[LostObject, _Mapping]]] = ..., gaps: _Optional[_Iterable[_Union[OffsetRange, _Mapping]]] = ...) -> None: ...

class ObjectCount(_message.Message):
    __slots__ = ("objects", "bytes")
    OBJECTS_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    objects: int
    bytes: int
    def __init__(self, objects: _Optional[int] = ..., bytes: _Optional[int] = ...) -> None: ...

class LostObject(_message.Message):
    __slots__ = ("name", "problem", "ranges", "redacted_at")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    RANGES_FIELD_NUMBER: _ClassVar[int]
    REDACTED_AT_FIELD_NUMBER: _ClassVar[int]
    name: str
    problem: str
    ranges: _containers.RepeatedCompositeFieldContainer[OffsetRange]
    redacted_at: int
    def __init__(self, name: _Optional[str] = ..., problem: _Optional[str] = ..., ranges: _Optional[_Iterable[_Union[OffsetRange, _Mapping]]] = ..., redacted_at: _Optional[int] = ...) -> None: ...

class OffsetRange(_message.Message):
    __slots__ = ("topic", "partition", "first", "end")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    FIRST_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    topic: str
    partition: int
    first: int
    end: int
    def __init__(self, topic: _Optional[str] = ..., partition: _Optional[int] = ..., first: _Optional[int] = ..., end: _Optional[int] = ...) -> None: ...

class ChangeTieringRequest(_message.Message):
    __slots__ = ("adopt", "purge", "repair")
    ADOPT_FIELD_NUMBER: _ClassVar[int]
    PURGE_FIELD_NUMBER: _ClassVar[int]
    REPAIR_FIELD_NUMBER: _ClassVar[int]
    adopt: AdoptObjects
    purge: bool
    repair: RepairObject
    def __init__(self, adopt: _Optional[_Union[AdoptObjects, _Mapping]] = ..., purge: bool = ..., repair: _Optional[_Union[RepairObject, _Mapping]] = ...) -> None: ...

class AdoptObjects(_message.Message):
    __slots__ = ("emptied",)
    EMPTIED_FIELD_NUMBER: _ClassVar[int]
    emptied: bool
    def __init__(self, emptied: bool = ...) -> None: ...

class RepairObject(_message.Message):
    __slots__ = ("name", "sources", "covered", "accepts_loss")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SOURCES_FIELD_NUMBER: _ClassVar[int]
    COVERED_FIELD_NUMBER: _ClassVar[int]
    ACCEPTS_LOSS_FIELD_NUMBER: _ClassVar[int]
    name: str
    sources: _containers.RepeatedScalarFieldContainer[str]
    covered: _containers.RepeatedCompositeFieldContainer[OffsetRange]
    accepts_loss: bool
    def __init__(self, name: _Optional[str] = ..., sources: _Optional[_Iterable[str]] = ..., covered: _Optional[_Iterable[_Union[OffsetRange, _Mapping]]] = ..., accepts_loss: bool = ...) -> None: ...

class ChangeTieringResponse(_message.Message):
    __slots__ = ("gaps", "groups")
    GAPS_FIELD_NUMBER: _ClassVar[int]
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    gaps: _containers.RepeatedCompositeFieldContainer[OffsetRange]
    groups: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, gaps: _Optional[_Iterable[_Union[OffsetRange, _Mapping]]] = ..., groups: _Optional[_Iterable[str]] = ...) -> None: ...

class MemberMessage(_message.Message):
    __slots__ = ("join", "alive", "commit", "leave", "want", "settle", "extend", "give_back")
    JOIN_FIELD_NUMBER: _ClassVar[int]
    ALIVE_FIELD_NUMBER: _ClassVar[int]
    COMMIT_FIELD_NUMBER: _ClassVar[int]
    LEAVE_FIELD_NUMBER: _ClassVar[int]
    WANT_FIELD_NUMBER: _ClassVar[int]
    SETTLE_FIELD_NUMBER: _ClassVar[int]
    EXTEND_FIELD_NUMBER: _ClassVar[int]
    GIVE_BACK_FIELD_NUMBER: _ClassVar[int]
    join: MemberJoin
    alive: MemberAlive
    commit: MemberCommit
    leave: MemberLeave
    want: MemberWant
    settle: MemberSettle
    extend: JobRanges
    give_back: JobRanges
    def __init__(self, join: _Optional[_Union[MemberJoin, _Mapping]] = ..., alive: _Optional[_Union[MemberAlive, _Mapping]] = ..., commit: _Optional[_Union[MemberCommit, _Mapping]] = ..., leave: _Optional[_Union[MemberLeave, _Mapping]] = ..., want: _Optional[_Union[MemberWant, _Mapping]] = ..., settle: _Optional[_Union[MemberSettle, _Mapping]] = ..., extend: _Optional[_Union[JobRanges, _Mapping]] = ..., give_back: _Optional[_Union[JobRanges, _Mapping]] = ...) -> None: ...

class MemberJoin(_message.Message):
    __slots__ = ("group", "settings", "uuid", "instance_id", "client_id", "host", "topics", "globs", "lease_ms", "held", "kind", "dead_letters", "jobs", "want", "announces", "concurrency")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    UUID_FIELD_NUMBER: _ClassVar[int]
    INSTANCE_ID_FIELD_NUMBER: _ClassVar[int]
    CLIENT_ID_FIELD_NUMBER: _ClassVar[int]
    HOST_FIELD_NUMBER: _ClassVar[int]
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    GLOBS_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    HELD_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    JOBS_FIELD_NUMBER: _ClassVar[int]
    WANT_FIELD_NUMBER: _ClassVar[int]
    ANNOUNCES_FIELD_NUMBER: _ClassVar[int]
    CONCURRENCY_FIELD_NUMBER: _ClassVar[int]
    group: str
    settings: _entry_pb2.GroupSettings
    uuid: bytes
    instance_id: str
    client_id: str
    host: str
    topics: _containers.RepeatedScalarFieldContainer[str]
    globs: _containers.RepeatedScalarFieldContainer[str]
    lease_ms: int
    held: _containers.RepeatedCompositeFieldContainer[GroupOffset]
    kind: _entry_pb2.GroupKind
    dead_letters: str
    jobs: _containers.RepeatedCompositeFieldContainer[JobRange]
    want: int
    announces: bool
    concurrency: int
    def __init__(self, group: _Optional[str] = ..., settings: _Optional[_Union[_entry_pb2.GroupSettings, _Mapping]] = ..., uuid: _Optional[bytes] = ..., instance_id: _Optional[str] = ..., client_id: _Optional[str] = ..., host: _Optional[str] = ..., topics: _Optional[_Iterable[str]] = ..., globs: _Optional[_Iterable[str]] = ..., lease_ms: _Optional[int] = ..., held: _Optional[_Iterable[_Union[GroupOffset, _Mapping]]] = ..., kind: _Optional[_Union[_entry_pb2.GroupKind, str]] = ..., dead_letters: _Optional[str] = ..., jobs: _Optional[_Iterable[_Union[JobRange, _Mapping]]] = ..., want: _Optional[int] = ..., announces: bool = ..., concurrency: _Optional[int] = ...) -> None: ...

class MemberWant(_message.Message):
    __slots__ = ("records",)
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    records: int
    def __init__(self, records: _Optional[int] = ...) -> None: ...

class JobRange(_message.Message):
    __slots__ = ("topic", "topic_id", "partition", "granted_at", "first", "count", "attempt", "suspect", "held_ms", "timed_ms")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    GRANTED_AT_FIELD_NUMBER: _ClassVar[int]
    FIRST_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    SUSPECT_FIELD_NUMBER: _ClassVar[int]
    HELD_MS_FIELD_NUMBER: _ClassVar[int]
    TIMED_MS_FIELD_NUMBER: _ClassVar[int]
    topic: str
    topic_id: int
    partition: int
    granted_at: int
    first: int
    count: int
    attempt: int
    suspect: bool
    held_ms: int
    timed_ms: int
    def __init__(self, topic: _Optional[str] = ..., topic_id: _Optional[int] = ..., partition: _Optional[int] = ..., granted_at: _Optional[int] = ..., first: _Optional[int] = ..., count: _Optional[int] = ..., attempt: _Optional[int] = ..., suspect: bool = ..., held_ms: _Optional[int] = ..., timed_ms: _Optional[int] = ...) -> None: ...

class JobRanges(_message.Message):
    __slots__ = ("ranges", "reason")
    RANGES_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    ranges: _containers.RepeatedCompositeFieldContainer[JobRange]
    reason: str
    def __init__(self, ranges: _Optional[_Iterable[_Union[JobRange, _Mapping]]] = ..., reason: _Optional[str] = ...) -> None: ...

class MemberSettle(_message.Message):
    __slots__ = ("number", "jobs", "hand_out")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    JOBS_FIELD_NUMBER: _ClassVar[int]
    HAND_OUT_FIELD_NUMBER: _ClassVar[int]
    number: int
    jobs: _containers.RepeatedCompositeFieldContainer[SettledJobs]
    hand_out: bool
    def __init__(self, number: _Optional[int] = ..., jobs: _Optional[_Iterable[_Union[SettledJobs, _Mapping]]] = ..., hand_out: bool = ...) -> None: ...

class SettledJobs(_message.Message):
    __slots__ = ("topic_id", "partition", "granted_at", "first", "runs", "failed", "begun")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    GRANTED_AT_FIELD_NUMBER: _ClassVar[int]
    FIRST_FIELD_NUMBER: _ClassVar[int]
    RUNS_FIELD_NUMBER: _ClassVar[int]
    FAILED_FIELD_NUMBER: _ClassVar[int]
    BEGUN_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    partition: int
    granted_at: int
    first: int
    runs: _containers.RepeatedScalarFieldContainer[int]
    failed: _containers.RepeatedCompositeFieldContainer[FailedJob]
    begun: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, topic_id: _Optional[int] = ..., partition: _Optional[int] = ..., granted_at: _Optional[int] = ..., first: _Optional[int] = ..., runs: _Optional[_Iterable[int]] = ..., failed: _Optional[_Iterable[_Union[FailedJob, _Mapping]]] = ..., begun: _Optional[_Iterable[int]] = ...) -> None: ...

class FailedJob(_message.Message):
    __slots__ = ("offset", "attempt", "delay_ms", "reason", "final", "expired")
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    DELAY_MS_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    FINAL_FIELD_NUMBER: _ClassVar[int]
    EXPIRED_FIELD_NUMBER: _ClassVar[int]
    offset: int
    attempt: int
    delay_ms: int
    reason: str
    final: bool
    expired: bool
    def __init__(self, offset: _Optional[int] = ..., attempt: _Optional[int] = ..., delay_ms: _Optional[int] = ..., reason: _Optional[str] = ..., final: bool = ..., expired: bool = ...) -> None: ...

class MemberAlive(_message.Message):
    __slots__ = ("busy_ms",)
    BUSY_MS_FIELD_NUMBER: _ClassVar[int]
    busy_ms: int
    def __init__(self, busy_ms: _Optional[int] = ...) -> None: ...

class MemberCommit(_message.Message):
    __slots__ = ("number", "offsets", "release", "keep")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    OFFSETS_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    KEEP_FIELD_NUMBER: _ClassVar[int]
    number: int
    offsets: _containers.RepeatedCompositeFieldContainer[GroupOffset]
    release: bool
    keep: bool
    def __init__(self, number: _Optional[int] = ..., offsets: _Optional[_Iterable[_Union[GroupOffset, _Mapping]]] = ..., release: bool = ..., keep: bool = ...) -> None: ...

class MemberLeave(_message.Message):
    __slots__ = ("keep", "offsets")
    KEEP_FIELD_NUMBER: _ClassVar[int]
    OFFSETS_FIELD_NUMBER: _ClassVar[int]
    keep: bool
    offsets: _containers.RepeatedCompositeFieldContainer[GroupOffset]
    def __init__(self, keep: bool = ..., offsets: _Optional[_Iterable[_Union[GroupOffset, _Mapping]]] = ...) -> None: ...

class GroupOffset(_message.Message):
    __slots__ = ("topic", "topic_id", "partition", "offset", "granted_at", "metadata", "created_ms", "restored_ends", "gap_start")
    class RestoredEndsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: int
        def __init__(self, key: _Optional[int] = ..., value: _Optional[int] = ...) -> None: ...
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    GRANTED_AT_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    CREATED_MS_FIELD_NUMBER: _ClassVar[int]
    RESTORED_ENDS_FIELD_NUMBER: _ClassVar[int]
    GAP_START_FIELD_NUMBER: _ClassVar[int]
    topic: str
    topic_id: int
    partition: int
    offset: int
    granted_at: int
    metadata: str
    created_ms: int
    restored_ends: _containers.ScalarMap[int, int]
    gap_start: int
    def __init__(self, topic: _Optional[str] = ..., topic_id: _Optional[int] = ..., partition: _Optional[int] = ..., offset: _Optional[int] = ..., granted_at: _Optional[int] = ..., metadata: _Optional[str] = ..., created_ms: _Optional[int] = ..., restored_ends: _Optional[_Mapping[int, int]] = ..., gap_start: _Optional[int] = ...) -> None: ...

class GroupMessage(_message.Message):
    __slots__ = ("welcome", "alive", "give", "give_back", "lost", "committed", "jobs", "lost_jobs", "settled", "deleted_jobs")
    WELCOME_FIELD_NUMBER: _ClassVar[int]
    ALIVE_FIELD_NUMBER: _ClassVar[int]
    GIVE_FIELD_NUMBER: _ClassVar[int]
    GIVE_BACK_FIELD_NUMBER: _ClassVar[int]
    LOST_FIELD_NUMBER: _ClassVar[int]
    COMMITTED_FIELD_NUMBER: _ClassVar[int]
    JOBS_FIELD_NUMBER: _ClassVar[int]
    LOST_JOBS_FIELD_NUMBER: _ClassVar[int]
    SETTLED_FIELD_NUMBER: _ClassVar[int]
    DELETED_JOBS_FIELD_NUMBER: _ClassVar[int]
    welcome: MemberWelcome
    alive: MemberAlive
    give: PartitionsGiven
    give_back: PartitionsGiven
    lost: PartitionsGiven
    committed: MemberCommitted
    jobs: JobsGiven
    lost_jobs: JobRanges
    settled: MemberSettled
    deleted_jobs: JobRanges
    def __init__(self, welcome: _Optional[_Union[MemberWelcome, _Mapping]] = ..., alive: _Optional[_Union[MemberAlive, _Mapping]] = ..., give: _Optional[_Union[PartitionsGiven, _Mapping]] = ..., give_back: _Optional[_Union[PartitionsGiven, _Mapping]] = ..., lost: _Optional[_Union[PartitionsGiven, _Mapping]] = ..., committed: _Optional[_Union[MemberCommitted, _Mapping]] = ..., jobs: _Optional[_Union[JobsGiven, _Mapping]] = ..., lost_jobs: _Optional[_Union[JobRanges, _Mapping]] = ..., settled: _Optional[_Union[MemberSettled, _Mapping]] = ..., deleted_jobs: _Optional[_Union[JobRanges, _Mapping]] = ...) -> None: ...

class MemberWelcome(_message.Message):
    __slots__ = ("member_id", "heartbeat_ms", "group_id", "settings")
    MEMBER_ID_FIELD_NUMBER: _ClassVar[int]
    HEARTBEAT_MS_FIELD_NUMBER: _ClassVar[int]
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    member_id: int
    heartbeat_ms: int
    group_id: int
    settings: _entry_pb2.GroupSettings
    def __init__(self, member_id: _Optional[int] = ..., heartbeat_ms: _Optional[int] = ..., group_id: _Optional[int] = ..., settings: _Optional[_Union[_entry_pb2.GroupSettings, _Mapping]] = ...) -> None: ...

class JobsGiven(_message.Message):
    __slots__ = ("ranges", "timeout_ms", "token", "settled", "time_ms", "delivery")
    RANGES_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    SETTLED_FIELD_NUMBER: _ClassVar[int]
    TIME_MS_FIELD_NUMBER: _ClassVar[int]
    DELIVERY_FIELD_NUMBER: _ClassVar[int]
    ranges: _containers.RepeatedCompositeFieldContainer[JobRange]
    timeout_ms: int
    token: bytes
    settled: _containers.RepeatedCompositeFieldContainer[MemberSettled]
    time_ms: int
    delivery: int
    def __init__(self, ranges: _Optional[_Iterable[_Union[JobRange, _Mapping]]] = ..., timeout_ms: _Optional[int] = ..., token: _Optional[bytes] = ..., settled: _Optional[_Iterable[_Union[MemberSettled, _Mapping]]] = ..., time_ms: _Optional[int] = ..., delivery: _Optional[int] = ...) -> None: ...

class MemberSettled(_message.Message):
    __slots__ = ("number", "refused", "failure", "ignored", "withholds")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    REFUSED_FIELD_NUMBER: _ClassVar[int]
    FAILURE_FIELD_NUMBER: _ClassVar[int]
    IGNORED_FIELD_NUMBER: _ClassVar[int]
    WITHHOLDS_FIELD_NUMBER: _ClassVar[int]
    number: int
    refused: _containers.RepeatedScalarFieldContainer[int]
    failure: Failure
    ignored: _containers.RepeatedCompositeFieldContainer[JobRange]
    withholds: bool
    def __init__(self, number: _Optional[int] = ..., refused: _Optional[_Iterable[int]] = ..., failure: _Optional[_Union[Failure, _Mapping]] = ..., ignored: _Optional[_Iterable[_Union[JobRange, _Mapping]]] = ..., withholds: bool = ...) -> None: ...

class PartitionsGiven(_message.Message):
    __slots__ = ("partitions", "within_ms", "token")
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    WITHIN_MS_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    partitions: _containers.RepeatedCompositeFieldContainer[GroupOffset]
    within_ms: int
    token: bytes
    def __init__(self, partitions: _Optional[_Iterable[_Union[GroupOffset, _Mapping]]] = ..., within_ms: _Optional[int] = ..., token: _Optional[bytes] = ...) -> None: ...

class MemberCommitted(_message.Message):
    __slots__ = ("number", "failure", "token")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    FAILURE_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    number: int
    failure: Failure
    token: bytes
    def __init__(self, number: _Optional[int] = ..., failure: _Optional[_Union[Failure, _Mapping]] = ..., token: _Optional[bytes] = ...) -> None: ...

class CommitOffsetsRequest(_message.Message):
    __slots__ = ("group", "offsets")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    OFFSETS_FIELD_NUMBER: _ClassVar[int]
    group: str
    offsets: _containers.RepeatedCompositeFieldContainer[GroupOffset]
    def __init__(self, group: _Optional[str] = ..., offsets: _Optional[_Iterable[_Union[GroupOffset, _Mapping]]] = ...) -> None: ...

class SeekGroupRequest(_message.Message):
    __slots__ = ("group", "offsets", "waiting_jobs")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    OFFSETS_FIELD_NUMBER: _ClassVar[int]
    WAITING_JOBS_FIELD_NUMBER: _ClassVar[int]
    group: str
    offsets: _containers.RepeatedCompositeFieldContainer[GroupOffset]
    waiting_jobs: WaitingChoice
    def __init__(self, group: _Optional[str] = ..., offsets: _Optional[_Iterable[_Union[GroupOffset, _Mapping]]] = ..., waiting_jobs: _Optional[_Union[WaitingChoice, str]] = ...) -> None: ...

class ConfigureGroupRequest(_message.Message):
    __slots__ = ("group", "settings", "dead_letters", "kind")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    group: str
    settings: _entry_pb2.GroupSettings
    dead_letters: str
    kind: _entry_pb2.GroupKind
    def __init__(self, group: _Optional[str] = ..., settings: _Optional[_Union[_entry_pb2.GroupSettings, _Mapping]] = ..., dead_letters: _Optional[str] = ..., kind: _Optional[_Union[_entry_pb2.GroupKind, str]] = ...) -> None: ...

class OpenDelaysRequest(_message.Message):
    __slots__ = ("group", "settings", "dead_letters", "job_topic", "in_own_topic")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    JOB_TOPIC_FIELD_NUMBER: _ClassVar[int]
    IN_OWN_TOPIC_FIELD_NUMBER: _ClassVar[int]
    group: str
    settings: _entry_pb2.GroupSettings
    dead_letters: str
    job_topic: str
    in_own_topic: bool
    def __init__(self, group: _Optional[str] = ..., settings: _Optional[_Union[_entry_pb2.GroupSettings, _Mapping]] = ..., dead_letters: _Optional[str] = ..., job_topic: _Optional[str] = ..., in_own_topic: bool = ...) -> None: ...

class CancelJobRequest(_message.Message):
    __slots__ = ("group", "topic", "partition", "offset", "topic_id", "request_id")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    group: str
    topic: str
    partition: int
    offset: int
    topic_id: int
    request_id: int
    def __init__(self, group: _Optional[str] = ..., topic: _Optional[str] = ..., partition: _Optional[int] = ..., offset: _Optional[int] = ..., topic_id: _Optional[int] = ..., request_id: _Optional[int] = ...) -> None: ...

class CancelJobResponse(_message.Message):
    __slots__ = ("cancelled", "token")
    CANCELLED_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    cancelled: bool
    token: bytes
    def __init__(self, cancelled: bool = ..., token: _Optional[bytes] = ...) -> None: ...

class RedriveRequest(_message.Message):
    __slots__ = ("group", "key", "position", "rest")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    REST_FIELD_NUMBER: _ClassVar[int]
    group: str
    key: bytes
    position: JobPosition
    rest: _containers.RepeatedCompositeFieldContainer[LetterRange]
    def __init__(self, group: _Optional[str] = ..., key: _Optional[bytes] = ..., position: _Optional[_Union[JobPosition, _Mapping]] = ..., rest: _Optional[_Iterable[_Union[LetterRange, _Mapping]]] = ...) -> None: ...

class JobPosition(_message.Message):
    __slots__ = ("topic", "partition", "offset")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    topic: str
    partition: int
    offset: int
    def __init__(self, topic: _Optional[str] = ..., partition: _Optional[int] = ..., offset: _Optional[int] = ...) -> None: ...

class LetterRange(_message.Message):
    __slots__ = ("partition", "first", "end")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    FIRST_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    partition: int
    first: int
    end: int
    def __init__(self, partition: _Optional[int] = ..., first: _Optional[int] = ..., end: _Optional[int] = ...) -> None: ...

class RedriveResponse(_message.Message):
    __slots__ = ("count", "rest", "token")
    COUNT_FIELD_NUMBER: _ClassVar[int]
    REST_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    count: int
    rest: _containers.RepeatedCompositeFieldContainer[LetterRange]
    token: bytes
    def __init__(self, count: _Optional[int] = ..., rest: _Optional[_Iterable[_Union[LetterRange, _Mapping]]] = ..., token: _Optional[bytes] = ...) -> None: ...

class OpenDelaysResponse(_message.Message):
    __slots__ = ("topic", "token", "time_ms")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    TIME_MS_FIELD_NUMBER: _ClassVar[int]
    topic: str
    token: bytes
    time_ms: int
    def __init__(self, topic: _Optional[str] = ..., token: _Optional[bytes] = ..., time_ms: _Optional[int] = ...) -> None: ...

class InspectQueueRequest(_message.Message):
    __slots__ = ("group", "max_records")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    MAX_RECORDS_FIELD_NUMBER: _ClassVar[int]
    group: str
    max_records: int
    def __init__(self, group: _Optional[str] = ..., max_records: _Optional[int] = ...) -> None: ...

class InspectQueueResponse(_message.Message):
    __slots__ = ("partitions", "token", "awaits_worker")
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    AWAITS_WORKER_FIELD_NUMBER: _ClassVar[int]
    partitions: _containers.RepeatedCompositeFieldContainer[QueuePartition]
    token: bytes
    awaits_worker: bool
    def __init__(self, partitions: _Optional[_Iterable[_Union[QueuePartition, _Mapping]]] = ..., token: _Optional[bytes] = ..., awaits_worker: bool = ...) -> None: ...

class QueuePartition(_message.Message):
    __slots__ = ("topic", "partition", "ready", "delayed", "in_hand", "records")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    READY_FIELD_NUMBER: _ClassVar[int]
    DELAYED_FIELD_NUMBER: _ClassVar[int]
    IN_HAND_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    topic: str
    partition: int
    ready: int
    delayed: int
    in_hand: int
    records: _containers.RepeatedCompositeFieldContainer[QueuedRecord]
    def __init__(self, topic: _Optional[str] = ..., partition: _Optional[int] = ..., ready: _Optional[int] = ..., delayed: _Optional[int] = ..., in_hand: _Optional[int] = ..., records: _Optional[_Iterable[_Union[QueuedRecord, _Mapping]]] = ...) -> None: ...

class QueuedRecord(_message.Message):
    __slots__ = ("offset", "attempts", "member", "wait_ms", "held_ms")
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    HELD_MS_FIELD_NUMBER: _ClassVar[int]
    offset: int
    attempts: int
    member: str
    wait_ms: int
    held_ms: int
    def __init__(self, offset: _Optional[int] = ..., attempts: _Optional[int] = ..., member: _Optional[str] = ..., wait_ms: _Optional[int] = ..., held_ms: _Optional[int] = ...) -> None: ...

class DeleteGroupRequest(_message.Message):
    __slots__ = ("group",)
    GROUP_FIELD_NUMBER: _ClassVar[int]
    group: str
    def __init__(self, group: _Optional[str] = ...) -> None: ...

class GroupChange(_message.Message):
    __slots__ = ("token",)
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    token: bytes
    def __init__(self, token: _Optional[bytes] = ...) -> None: ...

class DescribeGroupRequest(_message.Message):
    __slots__ = ("group", "topics", "consistency", "after", "require_current", "with_jobs", "with_redriven")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    REQUIRE_CURRENT_FIELD_NUMBER: _ClassVar[int]
    WITH_JOBS_FIELD_NUMBER: _ClassVar[int]
    WITH_REDRIVEN_FIELD_NUMBER: _ClassVar[int]
    group: str
    topics: _containers.RepeatedScalarFieldContainer[str]
    consistency: Consistency
    after: _containers.RepeatedScalarFieldContainer[bytes]
    require_current: bool
    with_jobs: bool
    with_redriven: bool
    def __init__(self, group: _Optional[str] = ..., topics: _Optional[_Iterable[str]] = ..., consistency: _Optional[_Union[Consistency, str]] = ..., after: _Optional[_Iterable[bytes]] = ..., require_current: bool = ..., with_jobs: bool = ..., with_redriven: bool = ...) -> None: ...

class DescribeGroupResponse(_message.Message):
    __slots__ = ("name", "group_id", "settings", "generation", "members", "partitions", "events", "token", "kind", "dead_letters", "given_up", "jobs", "redriven", "is_assigning")
    NAME_FIELD_NUMBER: _ClassVar[int]
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    EVENTS_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    GIVEN_UP_FIELD_NUMBER: _ClassVar[int]
    JOBS_FIELD_NUMBER: _ClassVar[int]
    REDRIVEN_FIELD_NUMBER: _ClassVar[int]
    IS_ASSIGNING_FIELD_NUMBER: _ClassVar[int]
    name: str
    group_id: int
    settings: _entry_pb2.GroupSettings
    generation: int
    members: _containers.RepeatedCompositeFieldContainer[_entry_pb2.GroupMember]
    partitions: _containers.RepeatedCompositeFieldContainer[GroupPartition]
    events: _containers.RepeatedCompositeFieldContainer[GroupHappening]
    token: bytes
    kind: _entry_pb2.GroupKind
    dead_letters: str
    given_up: _containers.RepeatedCompositeFieldContainer[GivenUpRecords]
    jobs: Figures.Queue
    redriven: _containers.RepeatedCompositeFieldContainer[JobRange]
    is_assigning: bool
    def __init__(self, name: _Optional[str] = ..., group_id: _Optional[int] = ..., settings: _Optional[_Union[_entry_pb2.GroupSettings, _Mapping]] = ..., generation: _Optional[int] = ..., members: _Optional[_Iterable[_Union[_entry_pb2.GroupMember, _Mapping]]] = ..., partitions: _Optional[_Iterable[_Union[GroupPartition, _Mapping]]] = ..., events: _Optional[_Iterable[_Union[GroupHappening, _Mapping]]] = ..., token: _Optional[bytes] = ..., kind: _Optional[_Union[_entry_pb2.GroupKind, str]] = ..., dead_letters: _Optional[str] = ..., given_up: _Optional[_Iterable[_Union[GivenUpRecords, _Mapping]]] = ..., jobs: _Optional[_Union[Figures.Queue, _Mapping]] = ..., redriven: _Optional[_Iterable[_Union[JobRange, _Mapping]]] = ..., is_assigning: bool = ...) -> None: ...

class GivenUpRecords(_message.Message):
    __slots__ = ("topic", "dead", "expired", "redriven")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    DEAD_FIELD_NUMBER: _ClassVar[int]
    EXPIRED_FIELD_NUMBER: _ClassVar[int]
    REDRIVEN_FIELD_NUMBER: _ClassVar[int]
    topic: str
    dead: int
    expired: int
    redriven: int
    def __init__(self, topic: _Optional[str] = ..., dead: _Optional[int] = ..., expired: _Optional[int] = ..., redriven: _Optional[int] = ...) -> None: ...

class GroupPartition(_message.Message):
    __slots__ = ("topic", "partition", "offset", "start", "end", "commit_ms", "member_id", "granted_at", "metadata", "stopped_at", "next_member_id", "done", "failed", "stuck", "waiting_since_ms", "timers", "reopened")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    COMMIT_MS_FIELD_NUMBER: _ClassVar[int]
    MEMBER_ID_FIELD_NUMBER: _ClassVar[int]
    GRANTED_AT_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    STOPPED_AT_FIELD_NUMBER: _ClassVar[int]
    NEXT_MEMBER_ID_FIELD_NUMBER: _ClassVar[int]
    DONE_FIELD_NUMBER: _ClassVar[int]
    FAILED_FIELD_NUMBER: _ClassVar[int]
    STUCK_FIELD_NUMBER: _ClassVar[int]
    WAITING_SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    TIMERS_FIELD_NUMBER: _ClassVar[int]
    REOPENED_FIELD_NUMBER: _ClassVar[int]
    topic: str
    partition: int
    offset: int
    start: int
    end: int
    commit_ms: int
    member_id: int
    granted_at: int
    metadata: str
    stopped_at: int
    next_member_id: int
    done: int
    failed: int
    stuck: int
    waiting_since_ms: int
    timers: int
    reopened: int
    def __init__(self, topic: _Optional[str] = ..., partition: _Optional[int] = ..., offset: _Optional[int] = ..., start: _Optional[int] = ..., end: _Optional[int] = ..., commit_ms: _Optional[int] = ..., member_id: _Optional[int] = ..., granted_at: _Optional[int] = ..., metadata: _Optional[str] = ..., stopped_at: _Optional[int] = ..., next_member_id: _Optional[int] = ..., done: _Optional[int] = ..., failed: _Optional[int] = ..., stuck: _Optional[int] = ..., waiting_since_ms: _Optional[int] = ..., timers: _Optional[int] = ..., reopened: _Optional[int] = ...) -> None: ...

class GroupHappening(_message.Message):
    __slots__ = ("time_ms", "kind", "member", "topic", "partition", "partitions", "reason")
    TIME_MS_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    time_ms: int
    kind: str
    member: str
    topic: str
    partition: int
    partitions: int
    reason: str
    def __init__(self, time_ms: _Optional[int] = ..., kind: _Optional[str] = ..., member: _Optional[str] = ..., topic: _Optional[str] = ..., partition: _Optional[int] = ..., partitions: _Optional[int] = ..., reason: _Optional[str] = ...) -> None: ...

class ListGroupsRequest(_message.Message):
    __slots__ = ("consistency", "after", "require_current")
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    REQUIRE_CURRENT_FIELD_NUMBER: _ClassVar[int]
    consistency: Consistency
    after: _containers.RepeatedScalarFieldContainer[bytes]
    require_current: bool
    def __init__(self, consistency: _Optional[_Union[Consistency, str]] = ..., after: _Optional[_Iterable[bytes]] = ..., require_current: bool = ...) -> None: ...

class ListGroupsResponse(_message.Message):
    __slots__ = ("groups", "token")
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    groups: _containers.RepeatedCompositeFieldContainer[GroupSummary]
    token: bytes
    def __init__(self, groups: _Optional[_Iterable[_Union[GroupSummary, _Mapping]]] = ..., token: _Optional[bytes] = ...) -> None: ...

class GroupSummary(_message.Message):
    __slots__ = ("name", "members", "partitions", "lag", "kind", "lag_unknown")
    NAME_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    LAG_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    LAG_UNKNOWN_FIELD_NUMBER: _ClassVar[int]
    name: str
    members: int
    partitions: int
    lag: int
    kind: _entry_pb2.GroupKind
    lag_unknown: bool
    def __init__(self, name: _Optional[str] = ..., members: _Optional[int] = ..., partitions: _Optional[int] = ..., lag: _Optional[int] = ..., kind: _Optional[_Union[_entry_pb2.GroupKind, str]] = ..., lag_unknown: bool = ...) -> None: ...

class ListProducersRequest(_message.Message):
    __slots__ = ("consistency", "after", "require_current")
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    REQUIRE_CURRENT_FIELD_NUMBER: _ClassVar[int]
    consistency: Consistency
    after: _containers.RepeatedScalarFieldContainer[bytes]
    require_current: bool
    def __init__(self, consistency: _Optional[_Union[Consistency, str]] = ..., after: _Optional[_Iterable[bytes]] = ..., require_current: bool = ...) -> None: ...

class ListProducersResponse(_message.Message):
    __slots__ = ("producers",)
    PRODUCERS_FIELD_NUMBER: _ClassVar[int]
    producers: _containers.RepeatedCompositeFieldContainer[NamedProducer]
    def __init__(self, producers: _Optional[_Iterable[_Union[NamedProducer, _Mapping]]] = ...) -> None: ...

class NamedProducer(_message.Message):
    __slots__ = ("name", "producer_id", "epoch", "mark", "identity", "last_ms", "is_kafka", "open_since_ms")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PRODUCER_ID_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    MARK_FIELD_NUMBER: _ClassVar[int]
    IDENTITY_FIELD_NUMBER: _ClassVar[int]
    LAST_MS_FIELD_NUMBER: _ClassVar[int]
    IS_KAFKA_FIELD_NUMBER: _ClassVar[int]
    OPEN_SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    name: str
    producer_id: int
    epoch: int
    mark: int
    identity: str
    last_ms: int
    is_kafka: bool
    open_since_ms: int
    def __init__(self, name: _Optional[str] = ..., producer_id: _Optional[int] = ..., epoch: _Optional[int] = ..., mark: _Optional[int] = ..., identity: _Optional[str] = ..., last_ms: _Optional[int] = ..., is_kafka: bool = ..., open_since_ms: _Optional[int] = ...) -> None: ...

class ForgetProducerRequest(_message.Message):
    __slots__ = ("name",)
    NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    def __init__(self, name: _Optional[str] = ...) -> None: ...

class ForgetProducerResponse(_message.Message):
    __slots__ = ("token",)
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    token: bytes
    def __init__(self, token: _Optional[bytes] = ...) -> None: ...

class ReadStateRequest(_message.Message):
    __slots__ = ("lease_id", "lease_step", "node_id", "has_progressed")
    LEASE_ID_FIELD_NUMBER: _ClassVar[int]
    LEASE_STEP_FIELD_NUMBER: _ClassVar[int]
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    HAS_PROGRESSED_FIELD_NUMBER: _ClassVar[int]
    lease_id: int
    lease_step: LeaseStep
    node_id: str
    has_progressed: bool
    def __init__(self, lease_id: _Optional[int] = ..., lease_step: _Optional[_Union[LeaseStep, str]] = ..., node_id: _Optional[str] = ..., has_progressed: bool = ...) -> None: ...

class StatePiece(_message.Message):
    __slots__ = ("data", "is_leased")
    DATA_FIELD_NUMBER: _ClassVar[int]
    IS_LEASED_FIELD_NUMBER: _ClassVar[int]
    data: bytes
    is_leased: bool
    def __init__(self, data: _Optional[bytes] = ..., is_leased: bool = ...) -> None: ...

class SumSegmentsRequest(_message.Message):
    __slots__ = ("first_base", "bytes_per_second", "through_index", "node_id", "with_archive", "with_remote")
    FIRST_BASE_FIELD_NUMBER: _ClassVar[int]
    BYTES_PER_SECOND_FIELD_NUMBER: _ClassVar[int]
    THROUGH_INDEX_FIELD_NUMBER: _ClassVar[int]
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    WITH_ARCHIVE_FIELD_NUMBER: _ClassVar[int]
    WITH_REMOTE_FIELD_NUMBER: _ClassVar[int]
    first_base: int
    bytes_per_second: int
    through_index: int
    node_id: str
    with_archive: bool
    with_remote: bool
    def __init__(self, first_base: _Optional[int] = ..., bytes_per_second: _Optional[int] = ..., through_index: _Optional[int] = ..., node_id: _Optional[str] = ..., with_archive: bool = ..., with_remote: bool = ...) -> None: ...

class SegmentSum(_message.Message):
    __slots__ = ("base", "last_index", "bytes", "crc32c", "chain", "error", "archive_file", "archive_checked", "is_remote")
    BASE_FIELD_NUMBER: _ClassVar[int]
    LAST_INDEX_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    CRC32C_FIELD_NUMBER: _ClassVar[int]
    CHAIN_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    ARCHIVE_FILE_FIELD_NUMBER: _ClassVar[int]
    ARCHIVE_CHECKED_FIELD_NUMBER: _ClassVar[int]
    IS_REMOTE_FIELD_NUMBER: _ClassVar[int]
    base: int
    last_index: int
    bytes: int
    crc32c: int
    chain: int
    error: str
    archive_file: str
    archive_checked: bool
    is_remote: bool
    def __init__(self, base: _Optional[int] = ..., last_index: _Optional[int] = ..., bytes: _Optional[int] = ..., crc32c: _Optional[int] = ..., chain: _Optional[int] = ..., error: _Optional[str] = ..., archive_file: _Optional[str] = ..., archive_checked: bool = ..., is_remote: bool = ...) -> None: ...
