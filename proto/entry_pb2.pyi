from quorumlog.proto import batch_pb2 as _batch_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Cleanup(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    CLEANUP_DELETE: _ClassVar[Cleanup]
    CLEANUP_COMPACT: _ClassVar[Cleanup]

class GroupKind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    GROUP_ORDERED: _ClassVar[GroupKind]
    GROUP_QUEUE: _ClassVar[GroupKind]
    GROUP_CLASSIC: _ClassVar[GroupKind]

class OnGap(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    GAP_MOVE: _ClassVar[OnGap]
    GAP_STOP: _ClassVar[OnGap]

class GivenUp(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    NOT_GIVEN_UP: _ClassVar[GivenUp]
    DEAD: _ClassVar[GivenUp]
    ENDED: _ClassVar[GivenUp]
    EXPIRED: _ClassVar[GivenUp]

class SyncPolicy(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    SYNC_ALWAYS: _ClassVar[SyncPolicy]
    SYNC_INTERVAL: _ClassVar[SyncPolicy]
    SYNC_OS: _ClassVar[SyncPolicy]

class LogLimit(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    LOG_RETENTION_BYTES: _ClassVar[LogLimit]
    LOG_RETENTION_AGE_MS: _ClassVar[LogLimit]
    LOG_RECLAIM_WITHIN_MS: _ClassVar[LogLimit]
    LOG_REPLAY_BYTES: _ClassVar[LogLimit]
    LOG_CLEAN_UNDO_MS: _ClassVar[LogLimit]
    LOG_GROUP_EXPIRY_MS: _ClassVar[LogLimit]
    LOG_TIERING_GRACE_MS: _ClassVar[LogLimit]
    LOG_RETENTION_OMITS_INDEXES: _ClassVar[LogLimit]

class TransactionOutcome(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    OUTCOME_NONE: _ClassVar[TransactionOutcome]
    OUTCOME_COMMITTED: _ClassVar[TransactionOutcome]
    OUTCOME_ABORTED: _ClassVar[TransactionOutcome]
CLEANUP_DELETE: Cleanup
CLEANUP_COMPACT: Cleanup
GROUP_ORDERED: GroupKind
GROUP_QUEUE: GroupKind
GROUP_CLASSIC: GroupKind
GAP_MOVE: OnGap
GAP_STOP: OnGap
NOT_GIVEN_UP: GivenUp
DEAD: GivenUp
ENDED: GivenUp
EXPIRED: GivenUp
SYNC_ALWAYS: SyncPolicy
SYNC_INTERVAL: SyncPolicy
SYNC_OS: SyncPolicy
LOG_RETENTION_BYTES: LogLimit
LOG_RETENTION_AGE_MS: LogLimit
LOG_RECLAIM_WITHIN_MS: LogLimit
LOG_REPLAY_BYTES: LogLimit
LOG_CLEAN_UNDO_MS: LogLimit
LOG_GROUP_EXPIRY_MS: LogLimit
LOG_TIERING_GRACE_MS: LogLimit
LOG_RETENTION_OMITS_INDEXES: LogLimit
OUTCOME_NONE: TransactionOutcome
OUTCOME_COMMITTED: TransactionOutcome
OUTCOME_ABORTED: TransactionOutcome

class EntryHeader(_message.Message):
    __slots__ = ("time_ms", "feature_level", "commands", "rewinds", "step_ms")
    TIME_MS_FIELD_NUMBER: _ClassVar[int]
    FEATURE_LEVEL_FIELD_NUMBER: _ClassVar[int]
    COMMANDS_FIELD_NUMBER: _ClassVar[int]
    REWINDS_FIELD_NUMBER: _ClassVar[int]
    STEP_MS_FIELD_NUMBER: _ClassVar[int]
    time_ms: int
    feature_level: int
    commands: _containers.RepeatedCompositeFieldContainer[Command]
    rewinds: bool
    step_ms: int
    def __init__(self, time_ms: _Optional[int] = ..., feature_level: _Optional[int] = ..., commands: _Optional[_Iterable[_Union[Command, _Mapping]]] = ..., rewinds: bool = ..., step_ms: _Optional[int] = ...) -> None: ...

class Command(_message.Message):
    __slots__ = ("operations",)
    OPERATIONS_FIELD_NUMBER: _ClassVar[int]
    operations: _containers.RepeatedCompositeFieldContainer[Operation]
    def __init__(self, operations: _Optional[_Iterable[_Union[Operation, _Mapping]]] = ...) -> None: ...

class Operation(_message.Message):
    __slots__ = ("append", "create_topic", "delete_topic", "open_producer", "set_sync_policy", "move_log_start", "set_feature_level", "guard", "transaction", "commit_offsets", "settle", "create_group", "join_group", "leave_group", "assign_partitions", "take_partitions", "seek_group", "configure_group", "delete_group", "configure_topic", "add_partitions", "move_starts", "archive_topic", "settle_archive", "redact", "set_quota", "forget_producers", "set_log_limit", "add_grant", "remove_grant", "set_role", "use_key", "set_user", "sync_group", "init_transactions", "add_to_transaction", "stage_offsets", "end_transaction", "abort_transaction", "set_bucket", "consumer_heartbeat", "move_jobs")
    APPEND_FIELD_NUMBER: _ClassVar[int]
    CREATE_TOPIC_FIELD_NUMBER: _ClassVar[int]
    DELETE_TOPIC_FIELD_NUMBER: _ClassVar[int]
    OPEN_PRODUCER_FIELD_NUMBER: _ClassVar[int]
    SET_SYNC_POLICY_FIELD_NUMBER: _ClassVar[int]
    MOVE_LOG_START_FIELD_NUMBER: _ClassVar[int]
    SET_FEATURE_LEVEL_FIELD_NUMBER: _ClassVar[int]
    GUARD_FIELD_NUMBER: _ClassVar[int]
    TRANSACTION_FIELD_NUMBER: _ClassVar[int]
    COMMIT_OFFSETS_FIELD_NUMBER: _ClassVar[int]
    SETTLE_FIELD_NUMBER: _ClassVar[int]
    CREATE_GROUP_FIELD_NUMBER: _ClassVar[int]
    JOIN_GROUP_FIELD_NUMBER: _ClassVar[int]
    LEAVE_GROUP_FIELD_NUMBER: _ClassVar[int]
    ASSIGN_PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    TAKE_PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    SEEK_GROUP_FIELD_NUMBER: _ClassVar[int]
    CONFIGURE_GROUP_FIELD_NUMBER: _ClassVar[int]
    DELETE_GROUP_FIELD_NUMBER: _ClassVar[int]
    CONFIGURE_TOPIC_FIELD_NUMBER: _ClassVar[int]
    ADD_PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    MOVE_STARTS_FIELD_NUMBER: _ClassVar[int]
    ARCHIVE_TOPIC_FIELD_NUMBER: _ClassVar[int]
    SETTLE_ARCHIVE_FIELD_NUMBER: _ClassVar[int]
    REDACT_FIELD_NUMBER: _ClassVar[int]
    SET_QUOTA_FIELD_NUMBER: _ClassVar[int]
    FORGET_PRODUCERS_FIELD_NUMBER: _ClassVar[int]
    SET_LOG_LIMIT_FIELD_NUMBER: _ClassVar[int]
    ADD_GRANT_FIELD_NUMBER: _ClassVar[int]
    REMOVE_GRANT_FIELD_NUMBER: _ClassVar[int]
    SET_ROLE_FIELD_NUMBER: _ClassVar[int]
    USE_KEY_FIELD_NUMBER: _ClassVar[int]
    SET_USER_FIELD_NUMBER: _ClassVar[int]
    SYNC_GROUP_FIELD_NUMBER: _ClassVar[int]
    INIT_TRANSACTIONS_FIELD_NUMBER: _ClassVar[int]
    ADD_TO_TRANSACTION_FIELD_NUMBER: _ClassVar[int]
    STAGE_OFFSETS_FIELD_NUMBER: _ClassVar[int]
    END_TRANSACTION_FIELD_NUMBER: _ClassVar[int]
    ABORT_TRANSACTION_FIELD_NUMBER: _ClassVar[int]
    SET_BUCKET_FIELD_NUMBER: _ClassVar[int]
    CONSUMER_HEARTBEAT_FIELD_NUMBER: _ClassVar[int]
    MOVE_JOBS_FIELD_NUMBER: _ClassVar[int]
    append: Append
    create_topic: CreateTopic
    delete_topic: DeleteTopic
    open_producer: OpenProducer
    set_sync_policy: SetSyncPolicy
    move_log_start: MoveLogStart
    set_feature_level: SetFeatureLevel
    guard: Guard
    transaction: Transaction
    commit_offsets: CommitOffsets
    settle: Settle
    create_group: CreateGroup
    join_group: JoinGroup
    leave_group: LeaveGroup
    assign_partitions: AssignPartitions
    take_partitions: TakePartitions
    seek_group: SeekGroup
    configure_group: ConfigureGroup
    delete_group: DeleteGroup
    configure_topic: ConfigureTopic
    add_partitions: AddPartitions
    move_starts: MoveStarts
    archive_topic: ArchiveTopic
    settle_archive: SettleArchive
    redact: Redact
    set_quota: SetQuota
    forget_producers: ForgetProducers
    set_log_limit: SetLogLimit
    add_grant: Grant
    remove_grant: RemoveGrant
    set_role: NamedRole
    use_key: UseKey
    set_user: User
    sync_group: SyncGroup
    init_transactions: InitTransactions
    add_to_transaction: AddToTransaction
    stage_offsets: StageOffsets
    end_transaction: EndTransaction
    abort_transaction: AbortTransaction
    set_bucket: SetBucket
    consumer_heartbeat: ConsumerHeartbeat
    move_jobs: MoveJobs
    def __init__(self, append: _Optional[_Union[Append, _Mapping]] = ..., create_topic: _Optional[_Union[CreateTopic, _Mapping]] = ..., delete_topic: _Optional[_Union[DeleteTopic, _Mapping]] = ..., open_producer: _Optional[_Union[OpenProducer, _Mapping]] = ..., set_sync_policy: _Optional[_Union[SetSyncPolicy, _Mapping]] = ..., move_log_start: _Optional[_Union[MoveLogStart, _Mapping]] = ..., set_feature_level: _Optional[_Union[SetFeatureLevel, _Mapping]] = ..., guard: _Optional[_Union[Guard, _Mapping]] = ..., transaction: _Optional[_Union[Transaction, _Mapping]] = ..., commit_offsets: _Optional[_Union[CommitOffsets, _Mapping]] = ..., settle: _Optional[_Union[Settle, _Mapping]] = ..., create_group: _Optional[_Union[CreateGroup, _Mapping]] = ..., join_group: _Optional[_Union[JoinGroup, _Mapping]] = ..., leave_group: _Optional[_Union[LeaveGroup, _Mapping]] = ..., assign_partitions: _Optional[_Union[AssignPartitions, _Mapping]] = ..., take_partitions: _Optional[_Union[TakePartitions, _Mapping]] = ..., seek_group: _Optional[_Union[SeekGroup, _Mapping]] = ..., configure_group: _Optional[_Union[ConfigureGroup, _Mapping]] = ..., delete_group: _Optional[_Union[DeleteGroup, _Mapping]] = ..., configure_topic: _Optional[_Union[ConfigureTopic, _Mapping]] = ..., add_partitions: _Optional[_Union[AddPartitions, _Mapping]] = ..., move_starts: _Optional[_Union[MoveStarts, _Mapping]] = ..., archive_topic: _Optional[_Union[ArchiveTopic, _Mapping]] = ..., settle_archive: _Optional[_Union[SettleArchive, _Mapping]] = ..., redact: _Optional[_Union[Redact, _Mapping]] = ..., set_quota: _Optional[_Union[SetQuota, _Mapping]] = ..., forget_producers: _Optional[_Union[ForgetProducers, _Mapping]] = ..., set_log_limit: _Optional[_Union[SetLogLimit, _Mapping]] = ..., add_grant: _Optional[_Union[Grant, _Mapping]] = ..., remove_grant: _Optional[_Union[RemoveGrant, _Mapping]] = ..., set_role: _Optional[_Union[NamedRole, _Mapping]] = ..., use_key: _Optional[_Union[UseKey, _Mapping]] = ..., set_user: _Optional[_Union[User, _Mapping]] = ..., sync_group: _Optional[_Union[SyncGroup, _Mapping]] = ..., init_transactions: _Optional[_Union[InitTransactions, _Mapping]] = ..., add_to_transaction: _Optional[_Union[AddToTransaction, _Mapping]] = ..., stage_offsets: _Optional[_Union[StageOffsets, _Mapping]] = ..., end_transaction: _Optional[_Union[EndTransaction, _Mapping]] = ..., abort_transaction: _Optional[_Union[AbortTransaction, _Mapping]] = ..., set_bucket: _Optional[_Union[SetBucket, _Mapping]] = ..., consumer_heartbeat: _Optional[_Union[ConsumerHeartbeat, _Mapping]] = ..., move_jobs: _Optional[_Union[MoveJobs, _Mapping]] = ...) -> None: ...

class Append(_message.Message):
    __slots__ = ("topic_id", "partition", "batch", "key_hashes", "transactional_id", "is_private")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    BATCH_FIELD_NUMBER: _ClassVar[int]
    KEY_HASHES_FIELD_NUMBER: _ClassVar[int]
    TRANSACTIONAL_ID_FIELD_NUMBER: _ClassVar[int]
    IS_PRIVATE_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    partition: int
    batch: _batch_pb2.BatchHeader
    key_hashes: _containers.RepeatedScalarFieldContainer[int]
    transactional_id: str
    is_private: bool
    def __init__(self, topic_id: _Optional[int] = ..., partition: _Optional[int] = ..., batch: _Optional[_Union[_batch_pb2.BatchHeader, _Mapping]] = ..., key_hashes: _Optional[_Iterable[int]] = ..., transactional_id: _Optional[str] = ..., is_private: bool = ...) -> None: ...

class CreateTopic(_message.Message):
    __slots__ = ("name", "partitions", "settings")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    name: str
    partitions: int
    settings: TopicSettings
    def __init__(self, name: _Optional[str] = ..., partitions: _Optional[int] = ..., settings: _Optional[_Union[TopicSettings, _Mapping]] = ...) -> None: ...

class TopicSettings(_message.Message):
    __slots__ = ("retention_ms", "retention_bytes", "retention_records", "cleanup", "min_compaction_lag_ms", "max_compaction_lag_ms", "delete_retention_ms", "max_record_bytes", "key_guards", "kafka_batch_bytes", "kafka_configs", "local_retention_ms", "local_retention_bytes")
    RETENTION_MS_FIELD_NUMBER: _ClassVar[int]
    RETENTION_BYTES_FIELD_NUMBER: _ClassVar[int]
    RETENTION_RECORDS_FIELD_NUMBER: _ClassVar[int]
    CLEANUP_FIELD_NUMBER: _ClassVar[int]
    MIN_COMPACTION_LAG_MS_FIELD_NUMBER: _ClassVar[int]
    MAX_COMPACTION_LAG_MS_FIELD_NUMBER: _ClassVar[int]
    DELETE_RETENTION_MS_FIELD_NUMBER: _ClassVar[int]
    MAX_RECORD_BYTES_FIELD_NUMBER: _ClassVar[int]
    KEY_GUARDS_FIELD_NUMBER: _ClassVar[int]
    KAFKA_BATCH_BYTES_FIELD_NUMBER: _ClassVar[int]
    KAFKA_CONFIGS_FIELD_NUMBER: _ClassVar[int]
    LOCAL_RETENTION_MS_FIELD_NUMBER: _ClassVar[int]
    LOCAL_RETENTION_BYTES_FIELD_NUMBER: _ClassVar[int]
    retention_ms: int
    retention_bytes: int
    retention_records: int
    cleanup: Cleanup
    min_compaction_lag_ms: int
    max_compaction_lag_ms: int
    delete_retention_ms: int
    max_record_bytes: int
    key_guards: bool
    kafka_batch_bytes: int
    kafka_configs: str
    local_retention_ms: int
    local_retention_bytes: int
    def __init__(self, retention_ms: _Optional[int] = ..., retention_bytes: _Optional[int] = ..., retention_records: _Optional[int] = ..., cleanup: _Optional[_Union[Cleanup, str]] = ..., min_compaction_lag_ms: _Optional[int] = ..., max_compaction_lag_ms: _Optional[int] = ..., delete_retention_ms: _Optional[int] = ..., max_record_bytes: _Optional[int] = ..., key_guards: bool = ..., kafka_batch_bytes: _Optional[int] = ..., kafka_configs: _Optional[str] = ..., local_retention_ms: _Optional[int] = ..., local_retention_bytes: _Optional[int] = ...) -> None: ...

class ArchiveTopic(_message.Message):
    __slots__ = ("topic_id", "replaces", "next_base", "files", "sizes", "records", "tombstones", "newest_only", "tombstones_before", "deletes_gone", "redacted_through", "keeps_undo", "undo", "dirty_bytes", "dirty_since_ms", "young_from", "records_written", "progress", "uploaded", "bucket", "lost")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    REPLACES_FIELD_NUMBER: _ClassVar[int]
    NEXT_BASE_FIELD_NUMBER: _ClassVar[int]
    FILES_FIELD_NUMBER: _ClassVar[int]
    SIZES_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    TOMBSTONES_FIELD_NUMBER: _ClassVar[int]
    NEWEST_ONLY_FIELD_NUMBER: _ClassVar[int]
    TOMBSTONES_BEFORE_FIELD_NUMBER: _ClassVar[int]
    DELETES_GONE_FIELD_NUMBER: _ClassVar[int]
    REDACTED_THROUGH_FIELD_NUMBER: _ClassVar[int]
    KEEPS_UNDO_FIELD_NUMBER: _ClassVar[int]
    UNDO_FIELD_NUMBER: _ClassVar[int]
    DIRTY_BYTES_FIELD_NUMBER: _ClassVar[int]
    DIRTY_SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    YOUNG_FROM_FIELD_NUMBER: _ClassVar[int]
    RECORDS_WRITTEN_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    UPLOADED_FIELD_NUMBER: _ClassVar[int]
    BUCKET_FIELD_NUMBER: _ClassVar[int]
    LOST_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    replaces: int
    next_base: int
    files: _containers.RepeatedScalarFieldContainer[int]
    sizes: _containers.RepeatedScalarFieldContainer[int]
    records: int
    tombstones: int
    newest_only: bool
    tombstones_before: int
    deletes_gone: _containers.RepeatedScalarFieldContainer[int]
    redacted_through: int
    keeps_undo: bool
    undo: UndoFiles
    dirty_bytes: int
    dirty_since_ms: int
    young_from: int
    records_written: int
    progress: CompactionProgress
    uploaded: _containers.RepeatedScalarFieldContainer[int]
    bucket: str
    lost: _containers.RepeatedCompositeFieldContainer[LostRange]
    def __init__(self, topic_id: _Optional[int] = ..., replaces: _Optional[int] = ..., next_base: _Optional[int] = ..., files: _Optional[_Iterable[int]] = ..., sizes: _Optional[_Iterable[int]] = ..., records: _Optional[int] = ..., tombstones: _Optional[int] = ..., newest_only: bool = ..., tombstones_before: _Optional[int] = ..., deletes_gone: _Optional[_Iterable[int]] = ..., redacted_through: _Optional[int] = ..., keeps_undo: bool = ..., undo: _Optional[_Union[UndoFiles, _Mapping]] = ..., dirty_bytes: _Optional[int] = ..., dirty_since_ms: _Optional[int] = ..., young_from: _Optional[int] = ..., records_written: _Optional[int] = ..., progress: _Optional[_Union[CompactionProgress, _Mapping]] = ..., uploaded: _Optional[_Iterable[int]] = ..., bucket: _Optional[str] = ..., lost: _Optional[_Iterable[_Union[LostRange, _Mapping]]] = ...) -> None: ...

class LostRange(_message.Message):
    __slots__ = ("topic_id", "partition", "first", "end")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    FIRST_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    partition: int
    first: int
    end: int
    def __init__(self, topic_id: _Optional[int] = ..., partition: _Optional[int] = ..., first: _Optional[int] = ..., end: _Optional[int] = ...) -> None: ...

class CompactionProgress(_message.Message):
    __slots__ = ("next_base", "group_size", "pending", "tombstones_before", "young_from", "young", "ends", "records", "tombstones")
    NEXT_BASE_FIELD_NUMBER: _ClassVar[int]
    GROUP_SIZE_FIELD_NUMBER: _ClassVar[int]
    PENDING_FIELD_NUMBER: _ClassVar[int]
    TOMBSTONES_BEFORE_FIELD_NUMBER: _ClassVar[int]
    YOUNG_FROM_FIELD_NUMBER: _ClassVar[int]
    YOUNG_FIELD_NUMBER: _ClassVar[int]
    ENDS_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    TOMBSTONES_FIELD_NUMBER: _ClassVar[int]
    next_base: int
    group_size: int
    pending: _containers.RepeatedScalarFieldContainer[int]
    tombstones_before: int
    young_from: int
    young: _containers.RepeatedScalarFieldContainer[int]
    ends: _containers.RepeatedScalarFieldContainer[int]
    records: _containers.RepeatedScalarFieldContainer[int]
    tombstones: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, next_base: _Optional[int] = ..., group_size: _Optional[int] = ..., pending: _Optional[_Iterable[int]] = ..., tombstones_before: _Optional[int] = ..., young_from: _Optional[int] = ..., young: _Optional[_Iterable[int]] = ..., ends: _Optional[_Iterable[int]] = ..., records: _Optional[_Iterable[int]] = ..., tombstones: _Optional[_Iterable[int]] = ...) -> None: ...

class UndoFiles(_message.Message):
    __slots__ = ("next_base", "files", "sizes", "redacted_through", "dirty_bytes", "dirty_since_ms")
    NEXT_BASE_FIELD_NUMBER: _ClassVar[int]
    FILES_FIELD_NUMBER: _ClassVar[int]
    SIZES_FIELD_NUMBER: _ClassVar[int]
    REDACTED_THROUGH_FIELD_NUMBER: _ClassVar[int]
    DIRTY_BYTES_FIELD_NUMBER: _ClassVar[int]
    DIRTY_SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    next_base: int
    files: _containers.RepeatedScalarFieldContainer[int]
    sizes: _containers.RepeatedScalarFieldContainer[int]
    redacted_through: int
    dirty_bytes: int
    dirty_since_ms: int
    def __init__(self, next_base: _Optional[int] = ..., files: _Optional[_Iterable[int]] = ..., sizes: _Optional[_Iterable[int]] = ..., redacted_through: _Optional[int] = ..., dirty_bytes: _Optional[int] = ..., dirty_since_ms: _Optional[int] = ...) -> None: ...

class UseKey(_message.Message):
    __slots__ = ("key_id", "rewrite")
    KEY_ID_FIELD_NUMBER: _ClassVar[int]
    REWRITE_FIELD_NUMBER: _ClassVar[int]
    key_id: int
    rewrite: bool
    def __init__(self, key_id: _Optional[int] = ..., rewrite: bool = ...) -> None: ...

class Redact(_message.Message):
    __slots__ = ("topic_id", "partition", "offsets", "done", "archived_at", "through", "rewrites")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    OFFSETS_FIELD_NUMBER: _ClassVar[int]
    DONE_FIELD_NUMBER: _ClassVar[int]
    ARCHIVED_AT_FIELD_NUMBER: _ClassVar[int]
    THROUGH_FIELD_NUMBER: _ClassVar[int]
    REWRITES_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    partition: int
    offsets: _containers.RepeatedScalarFieldContainer[int]
    done: bool
    archived_at: int
    through: int
    rewrites: bool
    def __init__(self, topic_id: _Optional[int] = ..., partition: _Optional[int] = ..., offsets: _Optional[_Iterable[int]] = ..., done: bool = ..., archived_at: _Optional[int] = ..., through: _Optional[int] = ..., rewrites: bool = ...) -> None: ...

class SettleArchive(_message.Message):
    __slots__ = ("topic_id", "undo")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    UNDO_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    undo: bool
    def __init__(self, topic_id: _Optional[int] = ..., undo: bool = ...) -> None: ...

class ConfigureTopic(_message.Message):
    __slots__ = ("topic_id", "settings")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    settings: TopicSettings
    def __init__(self, topic_id: _Optional[int] = ..., settings: _Optional[_Union[TopicSettings, _Mapping]] = ...) -> None: ...

class AddPartitions(_message.Message):
    __slots__ = ("topic_id", "partitions", "force")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    FORCE_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    partitions: int
    force: bool
    def __init__(self, topic_id: _Optional[int] = ..., partitions: _Optional[int] = ..., force: bool = ...) -> None: ...

class DeleteTopic(_message.Message):
    __slots__ = ("topic_id",)
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    def __init__(self, topic_id: _Optional[int] = ...) -> None: ...

class OpenProducer(_message.Message):
    __slots__ = ("producer_id", "name", "identity", "granted", "opener", "again", "kafka")
    PRODUCER_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    IDENTITY_FIELD_NUMBER: _ClassVar[int]
    GRANTED_FIELD_NUMBER: _ClassVar[int]
    OPENER_FIELD_NUMBER: _ClassVar[int]
    AGAIN_FIELD_NUMBER: _ClassVar[int]
    KAFKA_FIELD_NUMBER: _ClassVar[int]
    producer_id: int
    name: str
    identity: str
    granted: bool
    opener: int
    again: bool
    kafka: bool
    def __init__(self, producer_id: _Optional[int] = ..., name: _Optional[str] = ..., identity: _Optional[str] = ..., granted: bool = ..., opener: _Optional[int] = ..., again: bool = ..., kafka: bool = ...) -> None: ...

class SetFeatureLevel(_message.Message):
    __slots__ = ("level", "birth_id")
    LEVEL_FIELD_NUMBER: _ClassVar[int]
    BIRTH_ID_FIELD_NUMBER: _ClassVar[int]
    level: int
    birth_id: bytes
    def __init__(self, level: _Optional[int] = ..., birth_id: _Optional[bytes] = ...) -> None: ...

class Guard(_message.Message):
    __slots__ = ("end", "topic_id", "unchanged", "partition_count")
    END_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    UNCHANGED_FIELD_NUMBER: _ClassVar[int]
    PARTITION_COUNT_FIELD_NUMBER: _ClassVar[int]
    end: EndGuard
    topic_id: int
    unchanged: KeyGuard
    partition_count: int
    def __init__(self, end: _Optional[_Union[EndGuard, _Mapping]] = ..., topic_id: _Optional[int] = ..., unchanged: _Optional[_Union[KeyGuard, _Mapping]] = ..., partition_count: _Optional[int] = ...) -> None: ...

class KeyGuard(_message.Message):
    __slots__ = ("topic_id", "partition", "key_hash", "since", "key_id")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    KEY_HASH_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    KEY_ID_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    partition: int
    key_hash: int
    since: int
    key_id: int
    def __init__(self, topic_id: _Optional[int] = ..., partition: _Optional[int] = ..., key_hash: _Optional[int] = ..., since: _Optional[int] = ..., key_id: _Optional[int] = ...) -> None: ...

class EndGuard(_message.Message):
    __slots__ = ("topic_id", "partition", "next_offset")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    NEXT_OFFSET_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    partition: int
    next_offset: int
    def __init__(self, topic_id: _Optional[int] = ..., partition: _Optional[int] = ..., next_offset: _Optional[int] = ...) -> None: ...

class Transaction(_message.Message):
    __slots__ = ("producer_id", "epoch", "number", "digest", "mark")
    PRODUCER_ID_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    MARK_FIELD_NUMBER: _ClassVar[int]
    producer_id: int
    epoch: int
    number: int
    digest: int
    mark: int
    def __init__(self, producer_id: _Optional[int] = ..., epoch: _Optional[int] = ..., number: _Optional[int] = ..., digest: _Optional[int] = ..., mark: _Optional[int] = ...) -> None: ...

class ForgetProducers(_message.Message):
    __slots__ = ("producer_ids", "used_ms")
    PRODUCER_IDS_FIELD_NUMBER: _ClassVar[int]
    USED_MS_FIELD_NUMBER: _ClassVar[int]
    producer_ids: _containers.RepeatedScalarFieldContainer[int]
    used_ms: int
    def __init__(self, producer_ids: _Optional[_Iterable[int]] = ..., used_ms: _Optional[int] = ...) -> None: ...

class InitTransactions(_message.Message):
    __slots__ = ("name", "identity", "granted", "timeout_ms", "producer_id", "epoch")
    NAME_FIELD_NUMBER: _ClassVar[int]
    IDENTITY_FIELD_NUMBER: _ClassVar[int]
    GRANTED_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    PRODUCER_ID_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    name: str
    identity: str
    granted: bool
    timeout_ms: int
    producer_id: int
    epoch: int
    def __init__(self, name: _Optional[str] = ..., identity: _Optional[str] = ..., granted: bool = ..., timeout_ms: _Optional[int] = ..., producer_id: _Optional[int] = ..., epoch: _Optional[int] = ...) -> None: ...

class TransactionSender(_message.Message):
    __slots__ = ("name", "producer_id", "epoch", "known_index")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PRODUCER_ID_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    KNOWN_INDEX_FIELD_NUMBER: _ClassVar[int]
    name: str
    producer_id: int
    epoch: int
    known_index: int
    def __init__(self, name: _Optional[str] = ..., producer_id: _Optional[int] = ..., epoch: _Optional[int] = ..., known_index: _Optional[int] = ...) -> None: ...

class PartitionId(_message.Message):
    __slots__ = ("topic_id", "partition")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    partition: int
    def __init__(self, topic_id: _Optional[int] = ..., partition: _Optional[int] = ...) -> None: ...

class AddToTransaction(_message.Message):
    __slots__ = ("sender", "partitions", "groups")
    SENDER_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    sender: TransactionSender
    partitions: _containers.RepeatedCompositeFieldContainer[PartitionId]
    groups: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, sender: _Optional[_Union[TransactionSender, _Mapping]] = ..., partitions: _Optional[_Iterable[_Union[PartitionId, _Mapping]]] = ..., groups: _Optional[_Iterable[str]] = ...) -> None: ...

class StageOffsets(_message.Message):
    __slots__ = ("sender", "commits")
    SENDER_FIELD_NUMBER: _ClassVar[int]
    COMMITS_FIELD_NUMBER: _ClassVar[int]
    sender: TransactionSender
    commits: _containers.RepeatedCompositeFieldContainer[CommitOffsets]
    def __init__(self, sender: _Optional[_Union[TransactionSender, _Mapping]] = ..., commits: _Optional[_Iterable[_Union[CommitOffsets, _Mapping]]] = ...) -> None: ...

class EndTransaction(_message.Message):
    __slots__ = ("sender", "commits")
    SENDER_FIELD_NUMBER: _ClassVar[int]
    COMMITS_FIELD_NUMBER: _ClassVar[int]
    sender: TransactionSender
    commits: bool
    def __init__(self, sender: _Optional[_Union[TransactionSender, _Mapping]] = ..., commits: bool = ...) -> None: ...

class AbortTransaction(_message.Message):
    __slots__ = ("name", "stamp", "active_ms", "forgets")
    NAME_FIELD_NUMBER: _ClassVar[int]
    STAMP_FIELD_NUMBER: _ClassVar[int]
    ACTIVE_MS_FIELD_NUMBER: _ClassVar[int]
    FORGETS_FIELD_NUMBER: _ClassVar[int]
    name: str
    stamp: int
    active_ms: int
    forgets: bool
    def __init__(self, name: _Optional[str] = ..., stamp: _Optional[int] = ..., active_ms: _Optional[int] = ..., forgets: bool = ...) -> None: ...

class GroupSettings(_message.Message):
    __slots__ = ("latest", "start_time_ms", "assignor", "expires_after_ms", "stall_ms", "on_gap", "dead_letters", "max_attempts", "max_in_flight", "max_per_second", "max_age_ms", "handler_timeout_ms", "paused_for_ms", "pause_reason", "weights")
    class WeightsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    LATEST_FIELD_NUMBER: _ClassVar[int]
    START_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    ASSIGNOR_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AFTER_MS_FIELD_NUMBER: _ClassVar[int]
    STALL_MS_FIELD_NUMBER: _ClassVar[int]
    ON_GAP_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    MAX_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    MAX_IN_FLIGHT_FIELD_NUMBER: _ClassVar[int]
    MAX_PER_SECOND_FIELD_NUMBER: _ClassVar[int]
    MAX_AGE_MS_FIELD_NUMBER: _ClassVar[int]
    HANDLER_TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    PAUSED_FOR_MS_FIELD_NUMBER: _ClassVar[int]
    PAUSE_REASON_FIELD_NUMBER: _ClassVar[int]
    WEIGHTS_FIELD_NUMBER: _ClassVar[int]
    latest: bool
    start_time_ms: int
    assignor: str
    expires_after_ms: int
    stall_ms: int
    on_gap: OnGap
    dead_letters: int
    max_attempts: int
    max_in_flight: int
    max_per_second: int
    max_age_ms: int
    handler_timeout_ms: int
    paused_for_ms: int
    pause_reason: str
    weights: _containers.ScalarMap[str, int]
    def __init__(self, latest: bool = ..., start_time_ms: _Optional[int] = ..., assignor: _Optional[str] = ..., expires_after_ms: _Optional[int] = ..., stall_ms: _Optional[int] = ..., on_gap: _Optional[_Union[OnGap, str]] = ..., dead_letters: _Optional[int] = ..., max_attempts: _Optional[int] = ..., max_in_flight: _Optional[int] = ..., max_per_second: _Optional[int] = ..., max_age_ms: _Optional[int] = ..., handler_timeout_ms: _Optional[int] = ..., paused_for_ms: _Optional[int] = ..., pause_reason: _Optional[str] = ..., weights: _Optional[_Mapping[str, int]] = ...) -> None: ...

class CreateGroup(_message.Message):
    __slots__ = ("name", "kind", "settings", "creator")
    NAME_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    CREATOR_FIELD_NUMBER: _ClassVar[int]
    name: str
    kind: GroupKind
    settings: GroupSettings
    creator: str
    def __init__(self, name: _Optional[str] = ..., kind: _Optional[_Union[GroupKind, str]] = ..., settings: _Optional[_Union[GroupSettings, _Mapping]] = ..., creator: _Optional[str] = ...) -> None: ...

class JoinGroup(_message.Message):
    __slots__ = ("group_id", "uuid", "instance_id", "client_id", "identity", "host", "topics", "globs", "lease_ms")
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    UUID_FIELD_NUMBER: _ClassVar[int]
    INSTANCE_ID_FIELD_NUMBER: _ClassVar[int]
    CLIENT_ID_FIELD_NUMBER: _ClassVar[int]
    IDENTITY_FIELD_NUMBER: _ClassVar[int]
    HOST_FIELD_NUMBER: _ClassVar[int]
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    GLOBS_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    group_id: int
    uuid: bytes
    instance_id: str
    client_id: str
    identity: str
    host: str
    topics: _containers.RepeatedScalarFieldContainer[str]
    globs: _containers.RepeatedScalarFieldContainer[str]
    lease_ms: int
    def __init__(self, group_id: _Optional[int] = ..., uuid: _Optional[bytes] = ..., instance_id: _Optional[str] = ..., client_id: _Optional[str] = ..., identity: _Optional[str] = ..., host: _Optional[str] = ..., topics: _Optional[_Iterable[str]] = ..., globs: _Optional[_Iterable[str]] = ..., lease_ms: _Optional[int] = ...) -> None: ...

class SyncGroup(_message.Message):
    __slots__ = ("group_id", "generation", "members", "owners")
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    OWNERS_FIELD_NUMBER: _ClassVar[int]
    group_id: int
    generation: Generation
    members: _containers.RepeatedCompositeFieldContainer[GroupMember]
    owners: _containers.RepeatedCompositeFieldContainer[TopicMoves]
    def __init__(self, group_id: _Optional[int] = ..., generation: _Optional[_Union[Generation, _Mapping]] = ..., members: _Optional[_Iterable[_Union[GroupMember, _Mapping]]] = ..., owners: _Optional[_Iterable[_Union[TopicMoves, _Mapping]]] = ...) -> None: ...

class Generation(_message.Message):
    __slots__ = ("number", "protocol_type", "protocol", "leader", "size", "newest_topic_id")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    PROTOCOL_TYPE_FIELD_NUMBER: _ClassVar[int]
    PROTOCOL_FIELD_NUMBER: _ClassVar[int]
    LEADER_FIELD_NUMBER: _ClassVar[int]
    SIZE_FIELD_NUMBER: _ClassVar[int]
    NEWEST_TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    number: int
    protocol_type: str
    protocol: str
    leader: str
    size: int
    newest_topic_id: int
    def __init__(self, number: _Optional[int] = ..., protocol_type: _Optional[str] = ..., protocol: _Optional[str] = ..., leader: _Optional[str] = ..., size: _Optional[int] = ..., newest_topic_id: _Optional[int] = ...) -> None: ...

class ConsumerHeartbeat(_message.Message):
    __slots__ = ("group_id", "kafka_id", "epoch", "instance_id", "member", "owned")
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    KAFKA_ID_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    INSTANCE_ID_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    OWNED_FIELD_NUMBER: _ClassVar[int]
    group_id: int
    kafka_id: str
    epoch: int
    instance_id: str
    member: GroupMember
    owned: OwnedPartitions
    def __init__(self, group_id: _Optional[int] = ..., kafka_id: _Optional[str] = ..., epoch: _Optional[int] = ..., instance_id: _Optional[str] = ..., member: _Optional[_Union[GroupMember, _Mapping]] = ..., owned: _Optional[_Union[OwnedPartitions, _Mapping]] = ...) -> None: ...

class OwnedPartitions(_message.Message):
    __slots__ = ("topics",)
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    topics: _containers.RepeatedCompositeFieldContainer[TopicMoves]
    def __init__(self, topics: _Optional[_Iterable[_Union[TopicMoves, _Mapping]]] = ...) -> None: ...

class LeaveGroup(_message.Message):
    __slots__ = ("group_id", "member_ids", "reason")
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    MEMBER_IDS_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    group_id: int
    member_ids: _containers.RepeatedScalarFieldContainer[int]
    reason: str
    def __init__(self, group_id: _Optional[int] = ..., member_ids: _Optional[_Iterable[int]] = ..., reason: _Optional[str] = ...) -> None: ...

class AssignPartitions(_message.Message):
    __slots__ = ("group_id", "expected_epoch", "topics")
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    EXPECTED_EPOCH_FIELD_NUMBER: _ClassVar[int]
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    group_id: int
    expected_epoch: int
    topics: _containers.RepeatedCompositeFieldContainer[TopicMoves]
    def __init__(self, group_id: _Optional[int] = ..., expected_epoch: _Optional[int] = ..., topics: _Optional[_Iterable[_Union[TopicMoves, _Mapping]]] = ...) -> None: ...

class TopicMoves(_message.Message):
    __slots__ = ("topic_id", "partitions", "members", "offsets")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    OFFSETS_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    partitions: _containers.RepeatedScalarFieldContainer[int]
    members: _containers.RepeatedScalarFieldContainer[int]
    offsets: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, topic_id: _Optional[int] = ..., partitions: _Optional[_Iterable[int]] = ..., members: _Optional[_Iterable[int]] = ..., offsets: _Optional[_Iterable[int]] = ...) -> None: ...

class TakePartitions(_message.Message):
    __slots__ = ("group_id", "topics", "reason")
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    group_id: int
    topics: _containers.RepeatedCompositeFieldContainer[GrantedPartitions]
    reason: str
    def __init__(self, group_id: _Optional[int] = ..., topics: _Optional[_Iterable[_Union[GrantedPartitions, _Mapping]]] = ..., reason: _Optional[str] = ...) -> None: ...

class GrantedPartitions(_message.Message):
    __slots__ = ("topic_id", "partitions", "granted_at")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    GRANTED_AT_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    partitions: _containers.RepeatedScalarFieldContainer[int]
    granted_at: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, topic_id: _Optional[int] = ..., partitions: _Optional[_Iterable[int]] = ..., granted_at: _Optional[_Iterable[int]] = ...) -> None: ...

class CommitOffsets(_message.Message):
    __slots__ = ("group_id", "member_id", "topics", "release", "keep", "generation", "deletes")
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    MEMBER_ID_FIELD_NUMBER: _ClassVar[int]
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    KEEP_FIELD_NUMBER: _ClassVar[int]
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    DELETES_FIELD_NUMBER: _ClassVar[int]
    group_id: int
    member_id: int
    topics: _containers.RepeatedCompositeFieldContainer[TopicOffsets]
    release: bool
    keep: bool
    generation: int
    deletes: bool
    def __init__(self, group_id: _Optional[int] = ..., member_id: _Optional[int] = ..., topics: _Optional[_Iterable[_Union[TopicOffsets, _Mapping]]] = ..., release: bool = ..., keep: bool = ..., generation: _Optional[int] = ..., deletes: bool = ...) -> None: ...

class TopicOffsets(_message.Message):
    __slots__ = ("topic_id", "partitions", "offsets", "granted_at", "metadata", "leader_epochs")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    OFFSETS_FIELD_NUMBER: _ClassVar[int]
    GRANTED_AT_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    LEADER_EPOCHS_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    partitions: _containers.RepeatedScalarFieldContainer[int]
    offsets: _containers.RepeatedScalarFieldContainer[int]
    granted_at: _containers.RepeatedScalarFieldContainer[int]
    metadata: _containers.RepeatedScalarFieldContainer[str]
    leader_epochs: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, topic_id: _Optional[int] = ..., partitions: _Optional[_Iterable[int]] = ..., offsets: _Optional[_Iterable[int]] = ..., granted_at: _Optional[_Iterable[int]] = ..., metadata: _Optional[_Iterable[str]] = ..., leader_epochs: _Optional[_Iterable[int]] = ...) -> None: ...

class Settle(_message.Message):
    __slots__ = ("group_id", "topic_id", "partition", "granted_at", "first", "runs", "failed", "require_open", "given_up", "reason")
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    GRANTED_AT_FIELD_NUMBER: _ClassVar[int]
    FIRST_FIELD_NUMBER: _ClassVar[int]
    RUNS_FIELD_NUMBER: _ClassVar[int]
    FAILED_FIELD_NUMBER: _ClassVar[int]
    REQUIRE_OPEN_FIELD_NUMBER: _ClassVar[int]
    GIVEN_UP_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    group_id: int
    topic_id: int
    partition: int
    granted_at: int
    first: int
    runs: _containers.RepeatedScalarFieldContainer[int]
    failed: _containers.RepeatedCompositeFieldContainer[FailedRecord]
    require_open: bool
    given_up: GivenUp
    reason: str
    def __init__(self, group_id: _Optional[int] = ..., topic_id: _Optional[int] = ..., partition: _Optional[int] = ..., granted_at: _Optional[int] = ..., first: _Optional[int] = ..., runs: _Optional[_Iterable[int]] = ..., failed: _Optional[_Iterable[_Union[FailedRecord, _Mapping]]] = ..., require_open: bool = ..., given_up: _Optional[_Union[GivenUp, str]] = ..., reason: _Optional[str] = ...) -> None: ...

class MoveJobs(_message.Message):
    __slots__ = ("group_id", "topic_id", "begins", "lane", "read_from", "read_until", "partitions", "redriven", "request_id", "ends_unlisted", "lists")
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    BEGINS_FIELD_NUMBER: _ClassVar[int]
    LANE_FIELD_NUMBER: _ClassVar[int]
    READ_FROM_FIELD_NUMBER: _ClassVar[int]
    READ_UNTIL_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    REDRIVEN_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    ENDS_UNLISTED_FIELD_NUMBER: _ClassVar[int]
    LISTS_FIELD_NUMBER: _ClassVar[int]
    group_id: int
    topic_id: int
    begins: bool
    lane: int
    read_from: int
    read_until: int
    partitions: _containers.RepeatedCompositeFieldContainer[MovedJobs]
    redriven: int
    request_id: int
    ends_unlisted: bool
    lists: bool
    def __init__(self, group_id: _Optional[int] = ..., topic_id: _Optional[int] = ..., begins: bool = ..., lane: _Optional[int] = ..., read_from: _Optional[int] = ..., read_until: _Optional[int] = ..., partitions: _Optional[_Iterable[_Union[MovedJobs, _Mapping]]] = ..., redriven: _Optional[int] = ..., request_id: _Optional[int] = ..., ends_unlisted: bool = ..., lists: bool = ...) -> None: ...

class MovedJobs(_message.Message):
    __slots__ = ("partition", "granted_at", "parked", "redriven", "lowest", "due", "ended", "cancelled", "cancelled_timers", "revived", "adopted", "foreign", "expired", "searched_from", "searched_until")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    GRANTED_AT_FIELD_NUMBER: _ClassVar[int]
    PARKED_FIELD_NUMBER: _ClassVar[int]
    REDRIVEN_FIELD_NUMBER: _ClassVar[int]
    LOWEST_FIELD_NUMBER: _ClassVar[int]
    DUE_FIELD_NUMBER: _ClassVar[int]
    ENDED_FIELD_NUMBER: _ClassVar[int]
    CANCELLED_FIELD_NUMBER: _ClassVar[int]
    CANCELLED_TIMERS_FIELD_NUMBER: _ClassVar[int]
    REVIVED_FIELD_NUMBER: _ClassVar[int]
    ADOPTED_FIELD_NUMBER: _ClassVar[int]
    FOREIGN_FIELD_NUMBER: _ClassVar[int]
    EXPIRED_FIELD_NUMBER: _ClassVar[int]
    SEARCHED_FROM_FIELD_NUMBER: _ClassVar[int]
    SEARCHED_UNTIL_FIELD_NUMBER: _ClassVar[int]
    partition: int
    granted_at: int
    parked: _containers.RepeatedScalarFieldContainer[int]
    redriven: int
    lowest: int
    due: _containers.RepeatedScalarFieldContainer[int]
    ended: _containers.RepeatedCompositeFieldContainer[EndedTimer]
    cancelled: _containers.RepeatedScalarFieldContainer[int]
    cancelled_timers: _containers.RepeatedScalarFieldContainer[int]
    revived: _containers.RepeatedScalarFieldContainer[int]
    adopted: _containers.RepeatedScalarFieldContainer[int]
    foreign: _containers.RepeatedScalarFieldContainer[int]
    expired: _containers.RepeatedScalarFieldContainer[int]
    searched_from: int
    searched_until: int
    def __init__(self, partition: _Optional[int] = ..., granted_at: _Optional[int] = ..., parked: _Optional[_Iterable[int]] = ..., redriven: _Optional[int] = ..., lowest: _Optional[int] = ..., due: _Optional[_Iterable[int]] = ..., ended: _Optional[_Iterable[_Union[EndedTimer, _Mapping]]] = ..., cancelled: _Optional[_Iterable[int]] = ..., cancelled_timers: _Optional[_Iterable[int]] = ..., revived: _Optional[_Iterable[int]] = ..., adopted: _Optional[_Iterable[int]] = ..., foreign: _Optional[_Iterable[int]] = ..., expired: _Optional[_Iterable[int]] = ..., searched_from: _Optional[int] = ..., searched_until: _Optional[int] = ...) -> None: ...

class EndedTimer(_message.Message):
    __slots__ = ("offset", "attempts", "ready_ms")
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    READY_MS_FIELD_NUMBER: _ClassVar[int]
    offset: int
    attempts: int
    ready_ms: int
    def __init__(self, offset: _Optional[int] = ..., attempts: _Optional[int] = ..., ready_ms: _Optional[int] = ...) -> None: ...

class FailedRecord(_message.Message):
    __slots__ = ("offset", "attempts", "delay_ms", "since_ms")
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    DELAY_MS_FIELD_NUMBER: _ClassVar[int]
    SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    offset: int
    attempts: int
    delay_ms: int
    since_ms: int
    def __init__(self, offset: _Optional[int] = ..., attempts: _Optional[int] = ..., delay_ms: _Optional[int] = ..., since_ms: _Optional[int] = ...) -> None: ...

class SeekGroup(_message.Message):
    __slots__ = ("group_id", "topics", "drops_waiting")
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    DROPS_WAITING_FIELD_NUMBER: _ClassVar[int]
    group_id: int
    topics: _containers.RepeatedCompositeFieldContainer[TopicOffsets]
    drops_waiting: bool
    def __init__(self, group_id: _Optional[int] = ..., topics: _Optional[_Iterable[_Union[TopicOffsets, _Mapping]]] = ..., drops_waiting: bool = ...) -> None: ...

class ConfigureGroup(_message.Message):
    __slots__ = ("group_id", "settings", "expected")
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    EXPECTED_FIELD_NUMBER: _ClassVar[int]
    group_id: int
    settings: GroupSettings
    expected: GroupSettings
    def __init__(self, group_id: _Optional[int] = ..., settings: _Optional[_Union[GroupSettings, _Mapping]] = ..., expected: _Optional[_Union[GroupSettings, _Mapping]] = ...) -> None: ...

class DeleteGroup(_message.Message):
    __slots__ = ("group_id", "emptied_ms")
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    EMPTIED_MS_FIELD_NUMBER: _ClassVar[int]
    group_id: int
    emptied_ms: int
    def __init__(self, group_id: _Optional[int] = ..., emptied_ms: _Optional[int] = ...) -> None: ...

class SetSyncPolicy(_message.Message):
    __slots__ = ("policy",)
    POLICY_FIELD_NUMBER: _ClassVar[int]
    policy: SyncPolicy
    def __init__(self, policy: _Optional[_Union[SyncPolicy, str]] = ...) -> None: ...

class SetLogLimit(_message.Message):
    __slots__ = ("limit", "value")
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    limit: LogLimit
    value: int
    def __init__(self, limit: _Optional[_Union[LogLimit, str]] = ..., value: _Optional[int] = ...) -> None: ...

class Grant(_message.Message):
    __slots__ = ("grant_id", "clients", "rights")
    GRANT_ID_FIELD_NUMBER: _ClassVar[int]
    CLIENTS_FIELD_NUMBER: _ClassVar[int]
    RIGHTS_FIELD_NUMBER: _ClassVar[int]
    grant_id: int
    clients: str
    rights: Rights
    def __init__(self, grant_id: _Optional[int] = ..., clients: _Optional[str] = ..., rights: _Optional[_Union[Rights, _Mapping]] = ...) -> None: ...

class Rights(_message.Message):
    __slots__ = ("roles", "topics", "groups", "producers")
    ROLES_FIELD_NUMBER: _ClassVar[int]
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    PRODUCERS_FIELD_NUMBER: _ClassVar[int]
    roles: _containers.RepeatedScalarFieldContainer[str]
    topics: _containers.RepeatedScalarFieldContainer[str]
    groups: _containers.RepeatedScalarFieldContainer[str]
    producers: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, roles: _Optional[_Iterable[str]] = ..., topics: _Optional[_Iterable[str]] = ..., groups: _Optional[_Iterable[str]] = ..., producers: _Optional[_Iterable[str]] = ...) -> None: ...

class RemoveGrant(_message.Message):
    __slots__ = ("grant_id",)
    GRANT_ID_FIELD_NUMBER: _ClassVar[int]
    grant_id: int
    def __init__(self, grant_id: _Optional[int] = ...) -> None: ...

class NamedRole(_message.Message):
    __slots__ = ("name", "rights")
    NAME_FIELD_NUMBER: _ClassVar[int]
    RIGHTS_FIELD_NUMBER: _ClassVar[int]
    name: str
    rights: Rights
    def __init__(self, name: _Optional[str] = ..., rights: _Optional[_Union[Rights, _Mapping]] = ...) -> None: ...

class User(_message.Message):
    __slots__ = ("name", "verifiers", "version", "changed_ms", "expires_ms")
    NAME_FIELD_NUMBER: _ClassVar[int]
    VERIFIERS_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    CHANGED_MS_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_MS_FIELD_NUMBER: _ClassVar[int]
    name: str
    verifiers: _containers.RepeatedCompositeFieldContainer[ScramVerifier]
    version: int
    changed_ms: int
    expires_ms: int
    def __init__(self, name: _Optional[str] = ..., verifiers: _Optional[_Iterable[_Union[ScramVerifier, _Mapping]]] = ..., version: _Optional[int] = ..., changed_ms: _Optional[int] = ..., expires_ms: _Optional[int] = ...) -> None: ...

class ScramVerifier(_message.Message):
    __slots__ = ("mechanism", "salt", "iterations", "stored_key", "server_key")
    MECHANISM_FIELD_NUMBER: _ClassVar[int]
    SALT_FIELD_NUMBER: _ClassVar[int]
    ITERATIONS_FIELD_NUMBER: _ClassVar[int]
    STORED_KEY_FIELD_NUMBER: _ClassVar[int]
    SERVER_KEY_FIELD_NUMBER: _ClassVar[int]
    mechanism: str
    salt: bytes
    iterations: int
    stored_key: bytes
    server_key: bytes
    def __init__(self, mechanism: _Optional[str] = ..., salt: _Optional[bytes] = ..., iterations: _Optional[int] = ..., stored_key: _Optional[bytes] = ..., server_key: _Optional[bytes] = ...) -> None: ...

class SetQuota(_message.Message):
    __slots__ = ("clients", "produce_bytes_per_s", "consume_bytes_per_s", "requests_per_s", "max_groups", "max_members")
    CLIENTS_FIELD_NUMBER: _ClassVar[int]
    PRODUCE_BYTES_PER_S_FIELD_NUMBER: _ClassVar[int]
    CONSUME_BYTES_PER_S_FIELD_NUMBER: _ClassVar[int]
    REQUESTS_PER_S_FIELD_NUMBER: _ClassVar[int]
    MAX_GROUPS_FIELD_NUMBER: _ClassVar[int]
    MAX_MEMBERS_FIELD_NUMBER: _ClassVar[int]
    clients: str
    produce_bytes_per_s: int
    consume_bytes_per_s: int
    requests_per_s: int
    max_groups: int
    max_members: int
    def __init__(self, clients: _Optional[str] = ..., produce_bytes_per_s: _Optional[int] = ..., consume_bytes_per_s: _Optional[int] = ..., requests_per_s: _Optional[int] = ..., max_groups: _Optional[int] = ..., max_members: _Optional[int] = ...) -> None: ...

class MoveLogStart(_message.Message):
    __slots__ = ("raft_index", "topics", "archived_at", "keeps_undo", "dropped")
    RAFT_INDEX_FIELD_NUMBER: _ClassVar[int]
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    ARCHIVED_AT_FIELD_NUMBER: _ClassVar[int]
    KEEPS_UNDO_FIELD_NUMBER: _ClassVar[int]
    DROPPED_FIELD_NUMBER: _ClassVar[int]
    raft_index: int
    topics: _containers.RepeatedCompositeFieldContainer[TopicStart]
    archived_at: int
    keeps_undo: bool
    dropped: _containers.RepeatedCompositeFieldContainer[TopicStart]
    def __init__(self, raft_index: _Optional[int] = ..., topics: _Optional[_Iterable[_Union[TopicStart, _Mapping]]] = ..., archived_at: _Optional[int] = ..., keeps_undo: bool = ..., dropped: _Optional[_Iterable[_Union[TopicStart, _Mapping]]] = ...) -> None: ...

class TopicStart(_message.Message):
    __slots__ = ("topic_id", "start_offsets")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    START_OFFSETS_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    start_offsets: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, topic_id: _Optional[int] = ..., start_offsets: _Optional[_Iterable[int]] = ...) -> None: ...

class MoveStarts(_message.Message):
    __slots__ = ("topics", "dropped")
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    DROPPED_FIELD_NUMBER: _ClassVar[int]
    topics: _containers.RepeatedCompositeFieldContainer[TopicStart]
    dropped: _containers.RepeatedCompositeFieldContainer[TopicStart]
    def __init__(self, topics: _Optional[_Iterable[_Union[TopicStart, _Mapping]]] = ..., dropped: _Optional[_Iterable[_Union[TopicStart, _Mapping]]] = ...) -> None: ...

class Membership(_message.Message):
    __slots__ = ("members", "next_number")
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    NEXT_NUMBER_FIELD_NUMBER: _ClassVar[int]
    members: _containers.RepeatedCompositeFieldContainer[Member]
    next_number: int
    def __init__(self, members: _Optional[_Iterable[_Union[Member, _Mapping]]] = ..., next_number: _Optional[int] = ...) -> None: ...

class Member(_message.Message):
    __slots__ = ("node_id", "peer_address", "directory_id", "learner", "number")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    PEER_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    DIRECTORY_ID_FIELD_NUMBER: _ClassVar[int]
    LEARNER_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    peer_address: str
    directory_id: bytes
    learner: bool
    number: int
    def __init__(self, node_id: _Optional[str] = ..., peer_address: _Optional[str] = ..., directory_id: _Optional[bytes] = ..., learner: bool = ..., number: _Optional[int] = ...) -> None: ...

class StateSnapshot(_message.Message):
    __slots__ = ("raft_index", "time_ms", "feature_level", "sync_policy", "next_producer_id", "topics", "producers", "membership", "log_start", "groups", "archived", "deleted_before", "redactions", "quotas", "birth_id", "deleted_ms", "log_limits", "grants", "roles", "key_id", "key_counts", "users", "previous_state_bytes", "rewinds", "clock_steps", "epoch_starts", "partition_transactions", "pending_offsets", "bucket", "restored_folder", "lost", "first_producer_id", "former_buckets")
    RAFT_INDEX_FIELD_NUMBER: _ClassVar[int]
    TIME_MS_FIELD_NUMBER: _ClassVar[int]
    FEATURE_LEVEL_FIELD_NUMBER: _ClassVar[int]
    SYNC_POLICY_FIELD_NUMBER: _ClassVar[int]
    NEXT_PRODUCER_ID_FIELD_NUMBER: _ClassVar[int]
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    PRODUCERS_FIELD_NUMBER: _ClassVar[int]
    MEMBERSHIP_FIELD_NUMBER: _ClassVar[int]
    LOG_START_FIELD_NUMBER: _ClassVar[int]
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    ARCHIVED_FIELD_NUMBER: _ClassVar[int]
    DELETED_BEFORE_FIELD_NUMBER: _ClassVar[int]
    REDACTIONS_FIELD_NUMBER: _ClassVar[int]
    QUOTAS_FIELD_NUMBER: _ClassVar[int]
    BIRTH_ID_FIELD_NUMBER: _ClassVar[int]
    DELETED_MS_FIELD_NUMBER: _ClassVar[int]
    LOG_LIMITS_FIELD_NUMBER: _ClassVar[int]
    GRANTS_FIELD_NUMBER: _ClassVar[int]
    ROLES_FIELD_NUMBER: _ClassVar[int]
    KEY_ID_FIELD_NUMBER: _ClassVar[int]
    KEY_COUNTS_FIELD_NUMBER: _ClassVar[int]
    USERS_FIELD_NUMBER: _ClassVar[int]
    PREVIOUS_STATE_BYTES_FIELD_NUMBER: _ClassVar[int]
    REWINDS_FIELD_NUMBER: _ClassVar[int]
    CLOCK_STEPS_FIELD_NUMBER: _ClassVar[int]
    EPOCH_STARTS_FIELD_NUMBER: _ClassVar[int]
    PARTITION_TRANSACTIONS_FIELD_NUMBER: _ClassVar[int]
    PENDING_OFFSETS_FIELD_NUMBER: _ClassVar[int]
    BUCKET_FIELD_NUMBER: _ClassVar[int]
    RESTORED_FOLDER_FIELD_NUMBER: _ClassVar[int]
    LOST_FIELD_NUMBER: _ClassVar[int]
    FIRST_PRODUCER_ID_FIELD_NUMBER: _ClassVar[int]
    FORMER_BUCKETS_FIELD_NUMBER: _ClassVar[int]
    raft_index: int
    time_ms: int
    feature_level: int
    sync_policy: SyncPolicy
    next_producer_id: int
    topics: _containers.RepeatedCompositeFieldContainer[TopicState]
    producers: _containers.RepeatedCompositeFieldContainer[ProducerState]
    membership: bytes
    log_start: int
    groups: _containers.RepeatedCompositeFieldContainer[GroupState]
    archived: _containers.RepeatedCompositeFieldContainer[ArchivedTopicState]
    deleted_before: int
    redactions: _containers.RepeatedCompositeFieldContainer[RedactedTopic]
    quotas: _containers.RepeatedCompositeFieldContainer[SetQuota]
    birth_id: bytes
    deleted_ms: int
    log_limits: _containers.RepeatedCompositeFieldContainer[SetLogLimit]
    grants: _containers.RepeatedCompositeFieldContainer[Grant]
    roles: _containers.RepeatedCompositeFieldContainer[NamedRole]
    key_id: int
    key_counts: _containers.RepeatedCompositeFieldContainer[KeyCount]
    users: _containers.RepeatedCompositeFieldContainer[User]
    previous_state_bytes: int
    rewinds: _containers.RepeatedCompositeFieldContainer[Rewind]
    clock_steps: _containers.RepeatedCompositeFieldContainer[ClockStep]
    epoch_starts: _containers.RepeatedCompositeFieldContainer[EpochStart]
    partition_transactions: _containers.RepeatedCompositeFieldContainer[PartitionTransactions]
    pending_offsets: _containers.RepeatedCompositeFieldContainer[PendingOffset]
    bucket: str
    restored_folder: bytes
    lost: _containers.RepeatedCompositeFieldContainer[LostRange]
    first_producer_id: int
    former_buckets: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, raft_index: _Optional[int] = ..., time_ms: _Optional[int] = ..., feature_level: _Optional[int] = ..., sync_policy: _Optional[_Union[SyncPolicy, str]] = ..., next_producer_id: _Optional[int] = ..., topics: _Optional[_Iterable[_Union[TopicState, _Mapping]]] = ..., producers: _Optional[_Iterable[_Union[ProducerState, _Mapping]]] = ..., membership: _Optional[bytes] = ..., log_start: _Optional[int] = ..., groups: _Optional[_Iterable[_Union[GroupState, _Mapping]]] = ..., archived: _Optional[_Iterable[_Union[ArchivedTopicState, _Mapping]]] = ..., deleted_before: _Optional[int] = ..., redactions: _Optional[_Iterable[_Union[RedactedTopic, _Mapping]]] = ..., quotas: _Optional[_Iterable[_Union[SetQuota, _Mapping]]] = ..., birth_id: _Optional[bytes] = ..., deleted_ms: _Optional[int] = ..., log_limits: _Optional[_Iterable[_Union[SetLogLimit, _Mapping]]] = ..., grants: _Optional[_Iterable[_Union[Grant, _Mapping]]] = ..., roles: _Optional[_Iterable[_Union[NamedRole, _Mapping]]] = ..., key_id: _Optional[int] = ..., key_counts: _Optional[_Iterable[_Union[KeyCount, _Mapping]]] = ..., users: _Optional[_Iterable[_Union[User, _Mapping]]] = ..., previous_state_bytes: _Optional[int] = ..., rewinds: _Optional[_Iterable[_Union[Rewind, _Mapping]]] = ..., clock_steps: _Optional[_Iterable[_Union[ClockStep, _Mapping]]] = ..., epoch_starts: _Optional[_Iterable[_Union[EpochStart, _Mapping]]] = ..., partition_transactions: _Optional[_Iterable[_Union[PartitionTransactions, _Mapping]]] = ..., pending_offsets: _Optional[_Iterable[_Union[PendingOffset, _Mapping]]] = ..., bucket: _Optional[str] = ..., restored_folder: _Optional[bytes] = ..., lost: _Optional[_Iterable[_Union[LostRange, _Mapping]]] = ..., first_producer_id: _Optional[int] = ..., former_buckets: _Optional[_Iterable[str]] = ...) -> None: ...

class PartitionTransactions(_message.Message):
    __slots__ = ("topic_id", "partition", "open", "aborted")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    OPEN_FIELD_NUMBER: _ClassVar[int]
    ABORTED_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    partition: int
    open: _containers.RepeatedCompositeFieldContainer[FirstBatch]
    aborted: _containers.RepeatedCompositeFieldContainer[AbortedRange]
    def __init__(self, topic_id: _Optional[int] = ..., partition: _Optional[int] = ..., open: _Optional[_Iterable[_Union[FirstBatch, _Mapping]]] = ..., aborted: _Optional[_Iterable[_Union[AbortedRange, _Mapping]]] = ...) -> None: ...

class FirstBatch(_message.Message):
    __slots__ = ("producer_id", "offset", "time_ms")
    PRODUCER_ID_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    TIME_MS_FIELD_NUMBER: _ClassVar[int]
    producer_id: int
    offset: int
    time_ms: int
    def __init__(self, producer_id: _Optional[int] = ..., offset: _Optional[int] = ..., time_ms: _Optional[int] = ...) -> None: ...

class AbortedRange(_message.Message):
    __slots__ = ("producer_id", "first", "end", "raft_index")
    PRODUCER_ID_FIELD_NUMBER: _ClassVar[int]
    FIRST_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    RAFT_INDEX_FIELD_NUMBER: _ClassVar[int]
    producer_id: int
    first: int
    end: int
    raft_index: int
    def __init__(self, producer_id: _Optional[int] = ..., first: _Optional[int] = ..., end: _Optional[int] = ..., raft_index: _Optional[int] = ...) -> None: ...

class PendingOffset(_message.Message):
    __slots__ = ("group_id", "topic_id", "partition", "producer_id", "offset", "metadata", "deletes", "leader_epoch")
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    PRODUCER_ID_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    DELETES_FIELD_NUMBER: _ClassVar[int]
    LEADER_EPOCH_FIELD_NUMBER: _ClassVar[int]
    group_id: int
    topic_id: int
    partition: int
    producer_id: int
    offset: int
    metadata: str
    deletes: bool
    leader_epoch: int
    def __init__(self, group_id: _Optional[int] = ..., topic_id: _Optional[int] = ..., partition: _Optional[int] = ..., producer_id: _Optional[int] = ..., offset: _Optional[int] = ..., metadata: _Optional[str] = ..., deletes: bool = ..., leader_epoch: _Optional[int] = ...) -> None: ...

class EpochStart(_message.Message):
    __slots__ = ("raft_index", "term", "epoch")
    RAFT_INDEX_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    raft_index: int
    term: int
    epoch: int
    def __init__(self, raft_index: _Optional[int] = ..., term: _Optional[int] = ..., epoch: _Optional[int] = ...) -> None: ...

class Rewind(_message.Message):
    __slots__ = ("raft_index", "time_ms")
    RAFT_INDEX_FIELD_NUMBER: _ClassVar[int]
    TIME_MS_FIELD_NUMBER: _ClassVar[int]
    raft_index: int
    time_ms: int
    def __init__(self, raft_index: _Optional[int] = ..., time_ms: _Optional[int] = ...) -> None: ...

class ClockStep(_message.Message):
    __slots__ = ("time_ms", "size_ms")
    TIME_MS_FIELD_NUMBER: _ClassVar[int]
    SIZE_MS_FIELD_NUMBER: _ClassVar[int]
    time_ms: int
    size_ms: int
    def __init__(self, time_ms: _Optional[int] = ..., size_ms: _Optional[int] = ...) -> None: ...

class TopicState(_message.Message):
    __slots__ = ("topic_id", "name", "partitions", "created_ms", "settings", "thinned_at", "compacted_at", "restores", "written_at", "has_transactions", "has_grown", "delayed_ends", "has_dead_letters", "undone_at")
    class DelayedEndsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: int
        def __init__(self, key: _Optional[int] = ..., value: _Optional[int] = ...) -> None: ...
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    CREATED_MS_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    THINNED_AT_FIELD_NUMBER: _ClassVar[int]
    COMPACTED_AT_FIELD_NUMBER: _ClassVar[int]
    RESTORES_FIELD_NUMBER: _ClassVar[int]
    WRITTEN_AT_FIELD_NUMBER: _ClassVar[int]
    HAS_TRANSACTIONS_FIELD_NUMBER: _ClassVar[int]
    HAS_GROWN_FIELD_NUMBER: _ClassVar[int]
    DELAYED_ENDS_FIELD_NUMBER: _ClassVar[int]
    HAS_DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    UNDONE_AT_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    name: str
    partitions: _containers.RepeatedCompositeFieldContainer[PartitionState]
    created_ms: int
    settings: TopicSettings
    thinned_at: int
    compacted_at: int
    restores: _containers.RepeatedCompositeFieldContainer[RestoredEnds]
    written_at: int
    has_transactions: bool
    has_grown: bool
    delayed_ends: _containers.ScalarMap[int, int]
    has_dead_letters: bool
    undone_at: int
    def __init__(self, topic_id: _Optional[int] = ..., name: _Optional[str] = ..., partitions: _Optional[_Iterable[_Union[PartitionState, _Mapping]]] = ..., created_ms: _Optional[int] = ..., settings: _Optional[_Union[TopicSettings, _Mapping]] = ..., thinned_at: _Optional[int] = ..., compacted_at: _Optional[int] = ..., restores: _Optional[_Iterable[_Union[RestoredEnds, _Mapping]]] = ..., written_at: _Optional[int] = ..., has_transactions: bool = ..., has_grown: bool = ..., delayed_ends: _Optional[_Mapping[int, int]] = ..., has_dead_letters: bool = ..., undone_at: _Optional[int] = ...) -> None: ...

class RestoredEnds(_message.Message):
    __slots__ = ("raft_index", "ends")
    RAFT_INDEX_FIELD_NUMBER: _ClassVar[int]
    ENDS_FIELD_NUMBER: _ClassVar[int]
    raft_index: int
    ends: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, raft_index: _Optional[int] = ..., ends: _Optional[_Iterable[int]] = ...) -> None: ...

class PartitionState(_message.Message):
    __slots__ = ("start_offset", "next_offset")
    START_OFFSET_FIELD_NUMBER: _ClassVar[int]
    NEXT_OFFSET_FIELD_NUMBER: _ClassVar[int]
    start_offset: int
    next_offset: int
    def __init__(self, start_offset: _Optional[int] = ..., next_offset: _Optional[int] = ...) -> None: ...

class RedactedTopic(_message.Message):
    __slots__ = ("topic_id", "raft_index", "partitions", "changes_key", "earlier")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    RAFT_INDEX_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    CHANGES_KEY_FIELD_NUMBER: _ClassVar[int]
    EARLIER_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    raft_index: int
    partitions: _containers.RepeatedCompositeFieldContainer[RedactedPartition]
    changes_key: bool
    earlier: RedactedTopic
    def __init__(self, topic_id: _Optional[int] = ..., raft_index: _Optional[int] = ..., partitions: _Optional[_Iterable[_Union[RedactedPartition, _Mapping]]] = ..., changes_key: bool = ..., earlier: _Optional[_Union[RedactedTopic, _Mapping]] = ...) -> None: ...

class RedactedPartition(_message.Message):
    __slots__ = ("partition", "offsets")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    OFFSETS_FIELD_NUMBER: _ClassVar[int]
    partition: int
    offsets: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, partition: _Optional[int] = ..., offsets: _Optional[_Iterable[int]] = ...) -> None: ...

class KeyCount(_message.Message):
    __slots__ = ("key_id", "encryptions")
    KEY_ID_FIELD_NUMBER: _ClassVar[int]
    ENCRYPTIONS_FIELD_NUMBER: _ClassVar[int]
    key_id: int
    encryptions: int
    def __init__(self, key_id: _Optional[int] = ..., encryptions: _Optional[int] = ...) -> None: ...

class ArchivedTopicState(_message.Message):
    __slots__ = ("topic_id", "raft_index", "next_base", "files", "sizes", "records", "tombstones", "alone_before", "alone_since", "alone_since_ms", "deletes_gone", "deletes_since", "archived_ms", "redacted_through", "before", "dirty_bytes", "dirty_since_ms", "progress", "remote")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    RAFT_INDEX_FIELD_NUMBER: _ClassVar[int]
    NEXT_BASE_FIELD_NUMBER: _ClassVar[int]
    FILES_FIELD_NUMBER: _ClassVar[int]
    SIZES_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    TOMBSTONES_FIELD_NUMBER: _ClassVar[int]
    ALONE_BEFORE_FIELD_NUMBER: _ClassVar[int]
    ALONE_SINCE_FIELD_NUMBER: _ClassVar[int]
    ALONE_SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    DELETES_GONE_FIELD_NUMBER: _ClassVar[int]
    DELETES_SINCE_FIELD_NUMBER: _ClassVar[int]
    ARCHIVED_MS_FIELD_NUMBER: _ClassVar[int]
    REDACTED_THROUGH_FIELD_NUMBER: _ClassVar[int]
    BEFORE_FIELD_NUMBER: _ClassVar[int]
    DIRTY_BYTES_FIELD_NUMBER: _ClassVar[int]
    DIRTY_SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    REMOTE_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    raft_index: int
    next_base: int
    files: _containers.RepeatedScalarFieldContainer[int]
    sizes: _containers.RepeatedScalarFieldContainer[int]
    records: int
    tombstones: int
    alone_before: int
    alone_since: int
    alone_since_ms: int
    deletes_gone: _containers.RepeatedScalarFieldContainer[int]
    deletes_since: int
    archived_ms: int
    redacted_through: int
    before: ArchivedTopicState
    dirty_bytes: int
    dirty_since_ms: int
    progress: CompactionProgress
    remote: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, topic_id: _Optional[int] = ..., raft_index: _Optional[int] = ..., next_base: _Optional[int] = ..., files: _Optional[_Iterable[int]] = ..., sizes: _Optional[_Iterable[int]] = ..., records: _Optional[int] = ..., tombstones: _Optional[int] = ..., alone_before: _Optional[int] = ..., alone_since: _Optional[int] = ..., alone_since_ms: _Optional[int] = ..., deletes_gone: _Optional[_Iterable[int]] = ..., deletes_since: _Optional[int] = ..., archived_ms: _Optional[int] = ..., redacted_through: _Optional[int] = ..., before: _Optional[_Union[ArchivedTopicState, _Mapping]] = ..., dirty_bytes: _Optional[int] = ..., dirty_since_ms: _Optional[int] = ..., progress: _Optional[_Union[CompactionProgress, _Mapping]] = ..., remote: _Optional[_Iterable[int]] = ...) -> None: ...

class Stub(_message.Message):
    __slots__ = ("folder", "size", "index_position", "block_bytes", "crcs", "planned_after", "next_base", "first_append_time_ms", "last_append_time_ms", "ends", "sizes", "largest_ms")
    FOLDER_FIELD_NUMBER: _ClassVar[int]
    SIZE_FIELD_NUMBER: _ClassVar[int]
    INDEX_POSITION_FIELD_NUMBER: _ClassVar[int]
    BLOCK_BYTES_FIELD_NUMBER: _ClassVar[int]
    CRCS_FIELD_NUMBER: _ClassVar[int]
    PLANNED_AFTER_FIELD_NUMBER: _ClassVar[int]
    NEXT_BASE_FIELD_NUMBER: _ClassVar[int]
    FIRST_APPEND_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    LAST_APPEND_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    ENDS_FIELD_NUMBER: _ClassVar[int]
    SIZES_FIELD_NUMBER: _ClassVar[int]
    LARGEST_MS_FIELD_NUMBER: _ClassVar[int]
    folder: bytes
    size: int
    index_position: int
    block_bytes: int
    crcs: _containers.RepeatedScalarFieldContainer[int]
    planned_after: int
    next_base: int
    first_append_time_ms: int
    last_append_time_ms: int
    ends: _containers.RepeatedScalarFieldContainer[int]
    sizes: _containers.RepeatedScalarFieldContainer[int]
    largest_ms: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, folder: _Optional[bytes] = ..., size: _Optional[int] = ..., index_position: _Optional[int] = ..., block_bytes: _Optional[int] = ..., crcs: _Optional[_Iterable[int]] = ..., planned_after: _Optional[int] = ..., next_base: _Optional[int] = ..., first_append_time_ms: _Optional[int] = ..., last_append_time_ms: _Optional[int] = ..., ends: _Optional[_Iterable[int]] = ..., sizes: _Optional[_Iterable[int]] = ..., largest_ms: _Optional[_Iterable[int]] = ...) -> None: ...

class BucketManifest(_message.Message):
    __slots__ = ("cluster", "state", "chain", "term", "serial", "written_ms", "ownership", "releases", "earlier", "foreign", "former", "ancestors")
    CLUSTER_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    CHAIN_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    SERIAL_FIELD_NUMBER: _ClassVar[int]
    WRITTEN_MS_FIELD_NUMBER: _ClassVar[int]
    OWNERSHIP_FIELD_NUMBER: _ClassVar[int]
    RELEASES_FIELD_NUMBER: _ClassVar[int]
    EARLIER_FIELD_NUMBER: _ClassVar[int]
    FOREIGN_FIELD_NUMBER: _ClassVar[int]
    FORMER_FIELD_NUMBER: _ClassVar[int]
    ANCESTORS_FIELD_NUMBER: _ClassVar[int]
    cluster: str
    state: StateSnapshot
    chain: int
    term: int
    serial: int
    written_ms: int
    ownership: Ownership
    releases: Releases
    earlier: _containers.RepeatedScalarFieldContainer[str]
    foreign: _containers.RepeatedScalarFieldContainer[str]
    former: StateSnapshot
    ancestors: _containers.RepeatedCompositeFieldContainer[EndedEpoch]
    def __init__(self, cluster: _Optional[str] = ..., state: _Optional[_Union[StateSnapshot, _Mapping]] = ..., chain: _Optional[int] = ..., term: _Optional[int] = ..., serial: _Optional[int] = ..., written_ms: _Optional[int] = ..., ownership: _Optional[_Union[Ownership, _Mapping]] = ..., releases: _Optional[_Union[Releases, _Mapping]] = ..., earlier: _Optional[_Iterable[str]] = ..., foreign: _Optional[_Iterable[str]] = ..., former: _Optional[_Union[StateSnapshot, _Mapping]] = ..., ancestors: _Optional[_Iterable[_Union[EndedEpoch, _Mapping]]] = ...) -> None: ...

class EndedEpoch(_message.Message):
    __slots__ = ("epoch", "term", "serial", "end_index")
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    SERIAL_FIELD_NUMBER: _ClassVar[int]
    END_INDEX_FIELD_NUMBER: _ClassVar[int]
    epoch: bytes
    term: int
    serial: int
    end_index: int
    def __init__(self, epoch: _Optional[bytes] = ..., term: _Optional[int] = ..., serial: _Optional[int] = ..., end_index: _Optional[int] = ...) -> None: ...

class Ownership(_message.Message):
    __slots__ = ("epoch", "runs", "first_index", "is_owner", "is_disputed", "quiet_since_ms", "waiting_since_ms")
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    RUNS_FIELD_NUMBER: _ClassVar[int]
    FIRST_INDEX_FIELD_NUMBER: _ClassVar[int]
    IS_OWNER_FIELD_NUMBER: _ClassVar[int]
    IS_DISPUTED_FIELD_NUMBER: _ClassVar[int]
    QUIET_SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    WAITING_SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    epoch: bytes
    runs: _containers.RepeatedScalarFieldContainer[str]
    first_index: int
    is_owner: bool
    is_disputed: bool
    quiet_since_ms: int
    waiting_since_ms: int
    def __init__(self, epoch: _Optional[bytes] = ..., runs: _Optional[_Iterable[str]] = ..., first_index: _Optional[int] = ..., is_owner: bool = ..., is_disputed: bool = ..., quiet_since_ms: _Optional[int] = ..., waiting_since_ms: _Optional[int] = ...) -> None: ...

class Releases(_message.Message):
    __slots__ = ("topic_ids", "stubs", "times_ms", "causes", "replaced", "restorable")
    TOPIC_IDS_FIELD_NUMBER: _ClassVar[int]
    STUBS_FIELD_NUMBER: _ClassVar[int]
    TIMES_MS_FIELD_NUMBER: _ClassVar[int]
    CAUSES_FIELD_NUMBER: _ClassVar[int]
    REPLACED_FIELD_NUMBER: _ClassVar[int]
    RESTORABLE_FIELD_NUMBER: _ClassVar[int]
    topic_ids: _containers.RepeatedScalarFieldContainer[int]
    stubs: _containers.RepeatedScalarFieldContainer[int]
    times_ms: _containers.RepeatedScalarFieldContainer[int]
    causes: _containers.RepeatedScalarFieldContainer[int]
    replaced: _containers.RepeatedScalarFieldContainer[int]
    restorable: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, topic_ids: _Optional[_Iterable[int]] = ..., stubs: _Optional[_Iterable[int]] = ..., times_ms: _Optional[_Iterable[int]] = ..., causes: _Optional[_Iterable[int]] = ..., replaced: _Optional[_Iterable[int]] = ..., restorable: _Optional[_Iterable[int]] = ...) -> None: ...

class SetBucket(_message.Message):
    __slots__ = ("url", "left_behind", "forgets_former")
    URL_FIELD_NUMBER: _ClassVar[int]
    LEFT_BEHIND_FIELD_NUMBER: _ClassVar[int]
    FORGETS_FORMER_FIELD_NUMBER: _ClassVar[int]
    url: str
    left_behind: str
    forgets_former: bool
    def __init__(self, url: _Optional[str] = ..., left_behind: _Optional[str] = ..., forgets_former: bool = ...) -> None: ...

class ProducerState(_message.Message):
    __slots__ = ("producer_id", "epoch", "streams", "name", "identity", "mark", "last_transaction", "opener", "opened_ms", "kafka", "lost_streams", "transactional")
    PRODUCER_ID_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    STREAMS_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    IDENTITY_FIELD_NUMBER: _ClassVar[int]
    MARK_FIELD_NUMBER: _ClassVar[int]
    LAST_TRANSACTION_FIELD_NUMBER: _ClassVar[int]
    OPENER_FIELD_NUMBER: _ClassVar[int]
    OPENED_MS_FIELD_NUMBER: _ClassVar[int]
    KAFKA_FIELD_NUMBER: _ClassVar[int]
    LOST_STREAMS_FIELD_NUMBER: _ClassVar[int]
    TRANSACTIONAL_FIELD_NUMBER: _ClassVar[int]
    producer_id: int
    epoch: int
    streams: _containers.RepeatedCompositeFieldContainer[ProducerStream]
    name: str
    identity: str
    mark: int
    last_transaction: LastTransaction
    opener: int
    opened_ms: int
    kafka: bool
    lost_streams: bool
    transactional: TransactionalState
    def __init__(self, producer_id: _Optional[int] = ..., epoch: _Optional[int] = ..., streams: _Optional[_Iterable[_Union[ProducerStream, _Mapping]]] = ..., name: _Optional[str] = ..., identity: _Optional[str] = ..., mark: _Optional[int] = ..., last_transaction: _Optional[_Union[LastTransaction, _Mapping]] = ..., opener: _Optional[int] = ..., opened_ms: _Optional[int] = ..., kafka: bool = ..., lost_streams: bool = ..., transactional: _Optional[_Union[TransactionalState, _Mapping]] = ...) -> None: ...

class TransactionalState(_message.Message):
    __slots__ = ("timeout_ms", "previous_id", "previous_epoch", "outcome", "request_index", "offsets_index", "active_ms", "stamp", "began_ms", "partitions", "groups")
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    PREVIOUS_ID_FIELD_NUMBER: _ClassVar[int]
    PREVIOUS_EPOCH_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    REQUEST_INDEX_FIELD_NUMBER: _ClassVar[int]
    OFFSETS_INDEX_FIELD_NUMBER: _ClassVar[int]
    ACTIVE_MS_FIELD_NUMBER: _ClassVar[int]
    STAMP_FIELD_NUMBER: _ClassVar[int]
    BEGAN_MS_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    timeout_ms: int
    previous_id: int
    previous_epoch: int
    outcome: TransactionOutcome
    request_index: int
    offsets_index: int
    active_ms: int
    stamp: int
    began_ms: int
    partitions: _containers.RepeatedCompositeFieldContainer[PartitionId]
    groups: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, timeout_ms: _Optional[int] = ..., previous_id: _Optional[int] = ..., previous_epoch: _Optional[int] = ..., outcome: _Optional[_Union[TransactionOutcome, str]] = ..., request_index: _Optional[int] = ..., offsets_index: _Optional[int] = ..., active_ms: _Optional[int] = ..., stamp: _Optional[int] = ..., began_ms: _Optional[int] = ..., partitions: _Optional[_Iterable[_Union[PartitionId, _Mapping]]] = ..., groups: _Optional[_Iterable[str]] = ...) -> None: ...

class GroupState(_message.Message):
    __slots__ = ("group_id", "name", "kind", "settings", "creator", "epoch", "generation", "emptied_ms", "members", "topics", "events", "has_committed", "classic", "is_incremental", "paused_stamp", "paused_ms")
    GROUP_ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    CREATOR_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    EMPTIED_MS_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    EVENTS_FIELD_NUMBER: _ClassVar[int]
    HAS_COMMITTED_FIELD_NUMBER: _ClassVar[int]
    CLASSIC_FIELD_NUMBER: _ClassVar[int]
    IS_INCREMENTAL_FIELD_NUMBER: _ClassVar[int]
    PAUSED_STAMP_FIELD_NUMBER: _ClassVar[int]
    PAUSED_MS_FIELD_NUMBER: _ClassVar[int]
    group_id: int
    name: str
    kind: GroupKind
    settings: GroupSettings
    creator: str
    epoch: int
    generation: int
    emptied_ms: int
    members: _containers.RepeatedCompositeFieldContainer[GroupMember]
    topics: _containers.RepeatedCompositeFieldContainer[GroupPartitions]
    events: _containers.RepeatedCompositeFieldContainer[GroupEvent]
    has_committed: bool
    classic: Generation
    is_incremental: bool
    paused_stamp: int
    paused_ms: int
    def __init__(self, group_id: _Optional[int] = ..., name: _Optional[str] = ..., kind: _Optional[_Union[GroupKind, str]] = ..., settings: _Optional[_Union[GroupSettings, _Mapping]] = ..., creator: _Optional[str] = ..., epoch: _Optional[int] = ..., generation: _Optional[int] = ..., emptied_ms: _Optional[int] = ..., members: _Optional[_Iterable[_Union[GroupMember, _Mapping]]] = ..., topics: _Optional[_Iterable[_Union[GroupPartitions, _Mapping]]] = ..., events: _Optional[_Iterable[_Union[GroupEvent, _Mapping]]] = ..., has_committed: bool = ..., classic: _Optional[_Union[Generation, _Mapping]] = ..., is_incremental: bool = ..., paused_stamp: _Optional[int] = ..., paused_ms: _Optional[int] = ...) -> None: ...

class GroupMember(_message.Message):
    __slots__ = ("member_id", "uuid", "instance_id", "client_id", "identity", "host", "topics", "globs", "lease_ms", "joined_ms", "kafka_id", "rebalance_ms", "metadata", "assignment", "matched", "regex", "assignor", "rack", "epoch", "previous_epoch", "announced", "acknowledged", "has_deleted")
    MEMBER_ID_FIELD_NUMBER: _ClassVar[int]
    UUID_FIELD_NUMBER: _ClassVar[int]
    INSTANCE_ID_FIELD_NUMBER: _ClassVar[int]
    CLIENT_ID_FIELD_NUMBER: _ClassVar[int]
    IDENTITY_FIELD_NUMBER: _ClassVar[int]
    HOST_FIELD_NUMBER: _ClassVar[int]
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    GLOBS_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    JOINED_MS_FIELD_NUMBER: _ClassVar[int]
    KAFKA_ID_FIELD_NUMBER: _ClassVar[int]
    REBALANCE_MS_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    ASSIGNMENT_FIELD_NUMBER: _ClassVar[int]
    MATCHED_FIELD_NUMBER: _ClassVar[int]
    REGEX_FIELD_NUMBER: _ClassVar[int]
    ASSIGNOR_FIELD_NUMBER: _ClassVar[int]
    RACK_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    PREVIOUS_EPOCH_FIELD_NUMBER: _ClassVar[int]
    ANNOUNCED_FIELD_NUMBER: _ClassVar[int]
    ACKNOWLEDGED_FIELD_NUMBER: _ClassVar[int]
    HAS_DELETED_FIELD_NUMBER: _ClassVar[int]
    member_id: int
    uuid: bytes
    instance_id: str
    client_id: str
    identity: str
    host: str
    topics: _containers.RepeatedScalarFieldContainer[str]
    globs: _containers.RepeatedScalarFieldContainer[str]
    lease_ms: int
    joined_ms: int
    kafka_id: str
    rebalance_ms: int
    metadata: bytes
    assignment: bytes
    matched: int
    regex: str
    assignor: str
    rack: str
    epoch: int
    previous_epoch: int
    announced: int
    acknowledged: int
    has_deleted: bool
    def __init__(self, member_id: _Optional[int] = ..., uuid: _Optional[bytes] = ..., instance_id: _Optional[str] = ..., client_id: _Optional[str] = ..., identity: _Optional[str] = ..., host: _Optional[str] = ..., topics: _Optional[_Iterable[str]] = ..., globs: _Optional[_Iterable[str]] = ..., lease_ms: _Optional[int] = ..., joined_ms: _Optional[int] = ..., kafka_id: _Optional[str] = ..., rebalance_ms: _Optional[int] = ..., metadata: _Optional[bytes] = ..., assignment: _Optional[bytes] = ..., matched: _Optional[int] = ..., regex: _Optional[str] = ..., assignor: _Optional[str] = ..., rack: _Optional[str] = ..., epoch: _Optional[int] = ..., previous_epoch: _Optional[int] = ..., announced: _Optional[int] = ..., acknowledged: _Optional[int] = ..., has_deleted: bool = ...) -> None: ...

class GroupPartitions(_message.Message):
    __slots__ = ("topic_id", "offsets", "commit_ms", "owners", "granted_at", "pending", "metadata", "stopped_at", "settled", "dead", "expired", "leader_epochs", "assignment_epochs", "gap_starts", "timers", "redriven", "cancellations", "unsearched")
    class MetadataEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: str
        def __init__(self, key: _Optional[int] = ..., value: _Optional[str] = ...) -> None: ...
    class StoppedAtEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: int
        def __init__(self, key: _Optional[int] = ..., value: _Optional[int] = ...) -> None: ...
    class SettledEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: SettledRecords
        def __init__(self, key: _Optional[int] = ..., value: _Optional[_Union[SettledRecords, _Mapping]] = ...) -> None: ...
    class UnsearchedEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: Unsearched
        def __init__(self, key: _Optional[int] = ..., value: _Optional[_Union[Unsearched, _Mapping]] = ...) -> None: ...
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    OFFSETS_FIELD_NUMBER: _ClassVar[int]
    COMMIT_MS_FIELD_NUMBER: _ClassVar[int]
    OWNERS_FIELD_NUMBER: _ClassVar[int]
    GRANTED_AT_FIELD_NUMBER: _ClassVar[int]
    PENDING_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    STOPPED_AT_FIELD_NUMBER: _ClassVar[int]
    SETTLED_FIELD_NUMBER: _ClassVar[int]
    DEAD_FIELD_NUMBER: _ClassVar[int]
    EXPIRED_FIELD_NUMBER: _ClassVar[int]
    LEADER_EPOCHS_FIELD_NUMBER: _ClassVar[int]
    ASSIGNMENT_EPOCHS_FIELD_NUMBER: _ClassVar[int]
    GAP_STARTS_FIELD_NUMBER: _ClassVar[int]
    TIMERS_FIELD_NUMBER: _ClassVar[int]
    REDRIVEN_FIELD_NUMBER: _ClassVar[int]
    CANCELLATIONS_FIELD_NUMBER: _ClassVar[int]
    UNSEARCHED_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    offsets: _containers.RepeatedScalarFieldContainer[int]
    commit_ms: _containers.RepeatedScalarFieldContainer[int]
    owners: _containers.RepeatedScalarFieldContainer[int]
    granted_at: _containers.RepeatedScalarFieldContainer[int]
    pending: _containers.RepeatedScalarFieldContainer[int]
    metadata: _containers.ScalarMap[int, str]
    stopped_at: _containers.ScalarMap[int, int]
    settled: _containers.MessageMap[int, SettledRecords]
    dead: int
    expired: int
    leader_epochs: _containers.RepeatedScalarFieldContainer[int]
    assignment_epochs: _containers.RepeatedScalarFieldContainer[int]
    gap_starts: _containers.RepeatedScalarFieldContainer[int]
    timers: QueueTimers
    redriven: int
    cancellations: _containers.RepeatedScalarFieldContainer[int]
    unsearched: _containers.MessageMap[int, Unsearched]
    def __init__(self, topic_id: _Optional[int] = ..., offsets: _Optional[_Iterable[int]] = ..., commit_ms: _Optional[_Iterable[int]] = ..., owners: _Optional[_Iterable[int]] = ..., granted_at: _Optional[_Iterable[int]] = ..., pending: _Optional[_Iterable[int]] = ..., metadata: _Optional[_Mapping[int, str]] = ..., stopped_at: _Optional[_Mapping[int, int]] = ..., settled: _Optional[_Mapping[int, SettledRecords]] = ..., dead: _Optional[int] = ..., expired: _Optional[int] = ..., leader_epochs: _Optional[_Iterable[int]] = ..., assignment_epochs: _Optional[_Iterable[int]] = ..., gap_starts: _Optional[_Iterable[int]] = ..., timers: _Optional[_Union[QueueTimers, _Mapping]] = ..., redriven: _Optional[int] = ..., cancellations: _Optional[_Iterable[int]] = ..., unsearched: _Optional[_Mapping[int, Unsearched]] = ...) -> None: ...

class Unsearched(_message.Message):
    __slots__ = ("first", "end", "skipped_ms")
    FIRST_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    SKIPPED_MS_FIELD_NUMBER: _ClassVar[int]
    first: int
    end: int
    skipped_ms: int
    def __init__(self, first: _Optional[int] = ..., end: _Optional[int] = ..., skipped_ms: _Optional[int] = ...) -> None: ...

class QueueTimers(_message.Message):
    __slots__ = ("heads", "marks", "waiting")
    class WaitingEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: WaitingJobs
        def __init__(self, key: _Optional[int] = ..., value: _Optional[_Union[WaitingJobs, _Mapping]] = ...) -> None: ...
    HEADS_FIELD_NUMBER: _ClassVar[int]
    MARKS_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    heads: _containers.RepeatedScalarFieldContainer[int]
    marks: _containers.RepeatedScalarFieldContainer[int]
    waiting: _containers.MessageMap[int, WaitingJobs]
    def __init__(self, heads: _Optional[_Iterable[int]] = ..., marks: _Optional[_Iterable[int]] = ..., waiting: _Optional[_Mapping[int, WaitingJobs]] = ...) -> None: ...

class OffsetSet(_message.Message):
    __slots__ = ("highs", "lows")
    HIGHS_FIELD_NUMBER: _ClassVar[int]
    LOWS_FIELD_NUMBER: _ClassVar[int]
    highs: _containers.RepeatedScalarFieldContainer[int]
    lows: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, highs: _Optional[_Iterable[int]] = ..., lows: _Optional[_Iterable[bytes]] = ...) -> None: ...

class WaitingJobs(_message.Message):
    __slots__ = ("count", "due", "older_low", "newer_low", "cancelled", "listed", "listed_due", "ended")
    COUNT_FIELD_NUMBER: _ClassVar[int]
    DUE_FIELD_NUMBER: _ClassVar[int]
    OLDER_LOW_FIELD_NUMBER: _ClassVar[int]
    NEWER_LOW_FIELD_NUMBER: _ClassVar[int]
    CANCELLED_FIELD_NUMBER: _ClassVar[int]
    LISTED_FIELD_NUMBER: _ClassVar[int]
    LISTED_DUE_FIELD_NUMBER: _ClassVar[int]
    ENDED_FIELD_NUMBER: _ClassVar[int]
    count: int
    due: int
    older_low: int
    newer_low: int
    cancelled: _containers.RepeatedScalarFieldContainer[int]
    listed: OffsetSet
    listed_due: OffsetSet
    ended: OffsetSet
    def __init__(self, count: _Optional[int] = ..., due: _Optional[int] = ..., older_low: _Optional[int] = ..., newer_low: _Optional[int] = ..., cancelled: _Optional[_Iterable[int]] = ..., listed: _Optional[_Union[OffsetSet, _Mapping]] = ..., listed_due: _Optional[_Union[OffsetSet, _Mapping]] = ..., ended: _Optional[_Union[OffsetSet, _Mapping]] = ...) -> None: ...

class SettledRecords(_message.Message):
    __slots__ = ("runs", "failed", "reopened", "passed")
    class ReopenedEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: int
        def __init__(self, key: _Optional[int] = ..., value: _Optional[int] = ...) -> None: ...
    RUNS_FIELD_NUMBER: _ClassVar[int]
    FAILED_FIELD_NUMBER: _ClassVar[int]
    REOPENED_FIELD_NUMBER: _ClassVar[int]
    PASSED_FIELD_NUMBER: _ClassVar[int]
    runs: _containers.RepeatedScalarFieldContainer[int]
    failed: _containers.RepeatedCompositeFieldContainer[FailedRecord]
    reopened: _containers.ScalarMap[int, int]
    passed: OffsetSet
    def __init__(self, runs: _Optional[_Iterable[int]] = ..., failed: _Optional[_Iterable[_Union[FailedRecord, _Mapping]]] = ..., reopened: _Optional[_Mapping[int, int]] = ..., passed: _Optional[_Union[OffsetSet, _Mapping]] = ...) -> None: ...

class GroupEvent(_message.Message):
    __slots__ = ("time_ms", "stamp", "kind", "member_id", "topic_id", "partition", "partitions", "reason")
    TIME_MS_FIELD_NUMBER: _ClassVar[int]
    STAMP_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    MEMBER_ID_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    time_ms: int
    stamp: int
    kind: str
    member_id: int
    topic_id: int
    partition: int
    partitions: int
    reason: str
    def __init__(self, time_ms: _Optional[int] = ..., stamp: _Optional[int] = ..., kind: _Optional[str] = ..., member_id: _Optional[int] = ..., topic_id: _Optional[int] = ..., partition: _Optional[int] = ..., partitions: _Optional[int] = ..., reason: _Optional[str] = ...) -> None: ...

class LastTransaction(_message.Message):
    __slots__ = ("epoch", "number", "digest", "raft_index", "time_ms")
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    RAFT_INDEX_FIELD_NUMBER: _ClassVar[int]
    TIME_MS_FIELD_NUMBER: _ClassVar[int]
    epoch: int
    number: int
    digest: int
    raft_index: int
    time_ms: int
    def __init__(self, epoch: _Optional[int] = ..., number: _Optional[int] = ..., digest: _Optional[int] = ..., raft_index: _Optional[int] = ..., time_ms: _Optional[int] = ...) -> None: ...

class ProducerStream(_message.Message):
    __slots__ = ("topic_id", "partition", "next_sequence", "recent", "epoch")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    NEXT_SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    RECENT_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    topic_id: int
    partition: int
    next_sequence: int
    recent: _containers.RepeatedCompositeFieldContainer[ProducedBatch]
    epoch: int
    def __init__(self, topic_id: _Optional[int] = ..., partition: _Optional[int] = ..., next_sequence: _Optional[int] = ..., recent: _Optional[_Iterable[_Union[ProducedBatch, _Mapping]]] = ..., epoch: _Optional[int] = ...) -> None: ...

class ProducedBatch(_message.Message):
    __slots__ = ("sequence", "count", "base_offset", "time_ms", "raft_index")
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    BASE_OFFSET_FIELD_NUMBER: _ClassVar[int]
    TIME_MS_FIELD_NUMBER: _ClassVar[int]
    RAFT_INDEX_FIELD_NUMBER: _ClassVar[int]
    sequence: int
    count: int
    base_offset: int
    time_ms: int
    raft_index: int
    def __init__(self, sequence: _Optional[int] = ..., count: _Optional[int] = ..., base_offset: _Optional[int] = ..., time_ms: _Optional[int] = ..., raft_index: _Optional[int] = ...) -> None: ...
