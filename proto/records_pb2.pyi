from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Record(_message.Message):
    __slots__ = ("value", "key", "headers", "timestamp_ms", "partition", "offset", "append_time_ms")
    VALUE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    HEADERS_FIELD_NUMBER: _ClassVar[int]
    TIMESTAMP_MS_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    APPEND_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    value: bytes
    key: bytes
    headers: _containers.RepeatedCompositeFieldContainer[RecordHeader]
    timestamp_ms: int
    partition: int
    offset: int
    append_time_ms: int
    def __init__(self, value: _Optional[bytes] = ..., key: _Optional[bytes] = ..., headers: _Optional[_Iterable[_Union[RecordHeader, _Mapping]]] = ..., timestamp_ms: _Optional[int] = ..., partition: _Optional[int] = ..., offset: _Optional[int] = ..., append_time_ms: _Optional[int] = ...) -> None: ...

class RecordHeader(_message.Message):
    __slots__ = ("name", "value")
    NAME_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    name: str
    value: bytes
    def __init__(self, name: _Optional[str] = ..., value: _Optional[bytes] = ...) -> None: ...

class ProduceRecordsRequest(_message.Message):
    __slots__ = ("topic", "records", "partition", "expected_end_offset", "producer_id", "sequence", "open_producer", "pipelined", "conditional")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    EXPECTED_END_OFFSET_FIELD_NUMBER: _ClassVar[int]
    PRODUCER_ID_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    OPEN_PRODUCER_FIELD_NUMBER: _ClassVar[int]
    PIPELINED_FIELD_NUMBER: _ClassVar[int]
    CONDITIONAL_FIELD_NUMBER: _ClassVar[int]
    topic: str
    records: _containers.RepeatedCompositeFieldContainer[Record]
    partition: int
    expected_end_offset: int
    producer_id: bytes
    sequence: int
    open_producer: bool
    pipelined: bool
    conditional: ConditionalRecords
    def __init__(self, topic: _Optional[str] = ..., records: _Optional[_Iterable[_Union[Record, _Mapping]]] = ..., partition: _Optional[int] = ..., expected_end_offset: _Optional[int] = ..., producer_id: _Optional[bytes] = ..., sequence: _Optional[int] = ..., open_producer: bool = ..., pipelined: bool = ..., conditional: _Optional[_Union[ConditionalRecords, _Mapping]] = ...) -> None: ...

class ConditionalRecords(_message.Message):
    __slots__ = ("records", "if_unchanged")
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    IF_UNCHANGED_FIELD_NUMBER: _ClassVar[int]
    records: _containers.RepeatedCompositeFieldContainer[Record]
    if_unchanged: Record
    def __init__(self, records: _Optional[_Iterable[_Union[Record, _Mapping]]] = ..., if_unchanged: _Optional[_Union[Record, _Mapping]] = ...) -> None: ...

class ProduceRecordsResponse(_message.Message):
    __slots__ = ("positions", "token", "duplicate", "producer_id")
    POSITIONS_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    DUPLICATE_FIELD_NUMBER: _ClassVar[int]
    PRODUCER_ID_FIELD_NUMBER: _ClassVar[int]
    positions: _containers.RepeatedCompositeFieldContainer[RecordPosition]
    token: bytes
    duplicate: bool
    producer_id: bytes
    def __init__(self, positions: _Optional[_Iterable[_Union[RecordPosition, _Mapping]]] = ..., token: _Optional[bytes] = ..., duplicate: bool = ..., producer_id: _Optional[bytes] = ...) -> None: ...

class RecordPosition(_message.Message):
    __slots__ = ("partition", "offset")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    partition: int
    offset: int
    def __init__(self, partition: _Optional[int] = ..., offset: _Optional[int] = ...) -> None: ...

class ConsumeRecordsRequest(_message.Message):
    __slots__ = ("topic", "partition", "offset", "from_start", "from_end", "from_time_ms", "max_records", "max_wait_ms", "after", "allow_stale", "topic_id", "exact", "single_partition", "with_append_times", "linearizable", "require_current", "all_partitions", "cursor", "until_end", "key", "reverse", "allow_missed_deletes")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    FROM_START_FIELD_NUMBER: _ClassVar[int]
    FROM_END_FIELD_NUMBER: _ClassVar[int]
    FROM_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    MAX_RECORDS_FIELD_NUMBER: _ClassVar[int]
    MAX_WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    ALLOW_STALE_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    EXACT_FIELD_NUMBER: _ClassVar[int]
    SINGLE_PARTITION_FIELD_NUMBER: _ClassVar[int]
    WITH_APPEND_TIMES_FIELD_NUMBER: _ClassVar[int]
    LINEARIZABLE_FIELD_NUMBER: _ClassVar[int]
    REQUIRE_CURRENT_FIELD_NUMBER: _ClassVar[int]
    ALL_PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    UNTIL_END_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    REVERSE_FIELD_NUMBER: _ClassVar[int]
    ALLOW_MISSED_DELETES_FIELD_NUMBER: _ClassVar[int]
    topic: str
    partition: int
    offset: int
    from_start: bool
    from_end: bool
    from_time_ms: int
    max_records: int
    max_wait_ms: int
    after: _containers.RepeatedScalarFieldContainer[bytes]
    allow_stale: bool
    topic_id: int
    exact: bool
    single_partition: bool
    with_append_times: bool
    linearizable: bool
    require_current: bool
    all_partitions: bool
    cursor: str
    until_end: bool
    key: bytes
    reverse: bool
    allow_missed_deletes: bool
    def __init__(self, topic: _Optional[str] = ..., partition: _Optional[int] = ..., offset: _Optional[int] = ..., from_start: bool = ..., from_end: bool = ..., from_time_ms: _Optional[int] = ..., max_records: _Optional[int] = ..., max_wait_ms: _Optional[int] = ..., after: _Optional[_Iterable[bytes]] = ..., allow_stale: bool = ..., topic_id: _Optional[int] = ..., exact: bool = ..., single_partition: bool = ..., with_append_times: bool = ..., linearizable: bool = ..., require_current: bool = ..., all_partitions: bool = ..., cursor: _Optional[str] = ..., until_end: bool = ..., key: _Optional[bytes] = ..., reverse: bool = ..., allow_missed_deletes: bool = ...) -> None: ...

class ConsumeRecordsResponse(_message.Message):
    __slots__ = ("records", "next_offset", "start_offset", "end_offset", "token", "topic_id", "partition_count", "cursor", "caught_up", "key", "in_log_order", "deletes_since")
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    NEXT_OFFSET_FIELD_NUMBER: _ClassVar[int]
    START_OFFSET_FIELD_NUMBER: _ClassVar[int]
    END_OFFSET_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITION_COUNT_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    CAUGHT_UP_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    IN_LOG_ORDER_FIELD_NUMBER: _ClassVar[int]
    DELETES_SINCE_FIELD_NUMBER: _ClassVar[int]
    records: _containers.RepeatedCompositeFieldContainer[Record]
    next_offset: int
    start_offset: int
    end_offset: int
    token: bytes
    topic_id: int
    partition_count: int
    cursor: str
    caught_up: bool
    key: bytes
    in_log_order: bool
    deletes_since: bytes
    def __init__(self, records: _Optional[_Iterable[_Union[Record, _Mapping]]] = ..., next_offset: _Optional[int] = ..., start_offset: _Optional[int] = ..., end_offset: _Optional[int] = ..., token: _Optional[bytes] = ..., topic_id: _Optional[int] = ..., partition_count: _Optional[int] = ..., cursor: _Optional[str] = ..., caught_up: bool = ..., key: _Optional[bytes] = ..., in_log_order: bool = ..., deletes_since: _Optional[bytes] = ...) -> None: ...
