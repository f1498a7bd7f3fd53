from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class SegmentFile(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    SEGMENT_LOG: _ClassVar[SegmentFile]
    SEGMENT_VIEW: _ClassVar[SegmentFile]
    SEGMENT_STATE: _ClassVar[SegmentFile]
    SEGMENT_ARCHIVE: _ClassVar[SegmentFile]
SEGMENT_LOG: SegmentFile
SEGMENT_VIEW: SegmentFile
SEGMENT_STATE: SegmentFile
SEGMENT_ARCHIVE: SegmentFile

class PeerMessage(_message.Message):
    __slots__ = ("term", "hello", "hello_refused", "request_vote", "vote", "append_entries", "append_reply", "stale_term", "pre_vote", "pre_vote_reply", "timeout_now", "read_index", "read_index_reply", "install_snapshot", "snapshot_reply", "fetch_segment", "segment_chunk", "hold_files", "files_held", "confirmations", "check_space", "check_space_reply", "check_links", "check_links_reply", "echo")
    TERM_FIELD_NUMBER: _ClassVar[int]
    HELLO_FIELD_NUMBER: _ClassVar[int]
    HELLO_REFUSED_FIELD_NUMBER: _ClassVar[int]
    REQUEST_VOTE_FIELD_NUMBER: _ClassVar[int]
    VOTE_FIELD_NUMBER: _ClassVar[int]
    APPEND_ENTRIES_FIELD_NUMBER: _ClassVar[int]
    APPEND_REPLY_FIELD_NUMBER: _ClassVar[int]
    STALE_TERM_FIELD_NUMBER: _ClassVar[int]
    PRE_VOTE_FIELD_NUMBER: _ClassVar[int]
    PRE_VOTE_REPLY_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_NOW_FIELD_NUMBER: _ClassVar[int]
    READ_INDEX_FIELD_NUMBER: _ClassVar[int]
    READ_INDEX_REPLY_FIELD_NUMBER: _ClassVar[int]
    INSTALL_SNAPSHOT_FIELD_NUMBER: _ClassVar[int]
    SNAPSHOT_REPLY_FIELD_NUMBER: _ClassVar[int]
    FETCH_SEGMENT_FIELD_NUMBER: _ClassVar[int]
    SEGMENT_CHUNK_FIELD_NUMBER: _ClassVar[int]
    HOLD_FILES_FIELD_NUMBER: _ClassVar[int]
    FILES_HELD_FIELD_NUMBER: _ClassVar[int]
    CONFIRMATIONS_FIELD_NUMBER: _ClassVar[int]
    CHECK_SPACE_FIELD_NUMBER: _ClassVar[int]
    CHECK_SPACE_REPLY_FIELD_NUMBER: _ClassVar[int]
    CHECK_LINKS_FIELD_NUMBER: _ClassVar[int]
    CHECK_LINKS_REPLY_FIELD_NUMBER: _ClassVar[int]
    ECHO_FIELD_NUMBER: _ClassVar[int]
    term: int
    hello: Hello
    hello_refused: HelloRefused
    request_vote: RequestVote
    vote: Vote
    append_entries: AppendEntries
    append_reply: AppendReply
    stale_term: StaleTerm
    pre_vote: PreVote
    pre_vote_reply: PreVoteReply
    timeout_now: TimeoutNow
    read_index: ReadIndex
    read_index_reply: ReadIndexReply
    install_snapshot: InstallSnapshot
    snapshot_reply: SnapshotReply
    fetch_segment: FetchSegment
    segment_chunk: SegmentChunk
    hold_files: HoldFiles
    files_held: FilesHeld
    confirmations: Confirmations
    check_space: CheckSpace
    check_space_reply: CheckSpaceReply
    check_links: CheckLinks
    check_links_reply: CheckLinksReply
    echo: Echo
    def __init__(self, term: _Optional[int] = ..., hello: _Optional[_Union[Hello, _Mapping]] = ..., hello_refused: _Optional[_Union[HelloRefused, _Mapping]] = ..., request_vote: _Optional[_Union[RequestVote, _Mapping]] = ..., vote: _Optional[_Union[Vote, _Mapping]] = ..., append_entries: _Optional[_Union[AppendEntries, _Mapping]] = ..., append_reply: _Optional[_Union[AppendReply, _Mapping]] = ..., stale_term: _Optional[_Union[StaleTerm, _Mapping]] = ..., pre_vote: _Optional[_Union[PreVote, _Mapping]] = ..., pre_vote_reply: _Optional[_Union[PreVoteReply, _Mapping]] = ..., timeout_now: _Optional[_Union[TimeoutNow, _Mapping]] = ..., read_index: _Optional[_Union[ReadIndex, _Mapping]] = ..., read_index_reply: _Optional[_Union[ReadIndexReply, _Mapping]] = ..., install_snapshot: _Optional[_Union[InstallSnapshot, _Mapping]] = ..., snapshot_reply: _Optional[_Union[SnapshotReply, _Mapping]] = ..., fetch_segment: _Optional[_Union[FetchSegment, _Mapping]] = ..., segment_chunk: _Optional[_Union[SegmentChunk, _Mapping]] = ..., hold_files: _Optional[_Union[HoldFiles, _Mapping]] = ..., files_held: _Optional[_Union[FilesHeld, _Mapping]] = ..., confirmations: _Optional[_Union[Confirmations, _Mapping]] = ..., check_space: _Optional[_Union[CheckSpace, _Mapping]] = ..., check_space_reply: _Optional[_Union[CheckSpaceReply, _Mapping]] = ..., check_links: _Optional[_Union[CheckLinks, _Mapping]] = ..., check_links_reply: _Optional[_Union[CheckLinksReply, _Mapping]] = ..., echo: _Optional[_Union[Echo, _Mapping]] = ...) -> None: ...

class Hello(_message.Message):
    __slots__ = ("protocol", "cluster_id", "group", "node_id", "directory_id", "session", "configuration", "feature_level_max", "incarnation", "durable_index", "birth_id", "listeners", "logged_birth_id", "dialled", "is_voter", "release")
    PROTOCOL_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    DIRECTORY_ID_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    CONFIGURATION_FIELD_NUMBER: _ClassVar[int]
    FEATURE_LEVEL_MAX_FIELD_NUMBER: _ClassVar[int]
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    DURABLE_INDEX_FIELD_NUMBER: _ClassVar[int]
    BIRTH_ID_FIELD_NUMBER: _ClassVar[int]
    LISTENERS_FIELD_NUMBER: _ClassVar[int]
    LOGGED_BIRTH_ID_FIELD_NUMBER: _ClassVar[int]
    DIALLED_FIELD_NUMBER: _ClassVar[int]
    IS_VOTER_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    protocol: int
    cluster_id: bytes
    group: int
    node_id: str
    directory_id: bytes
    session: int
    configuration: int
    feature_level_max: int
    incarnation: int
    durable_index: int
    birth_id: bytes
    listeners: _containers.RepeatedCompositeFieldContainer[Listener]
    logged_birth_id: bytes
    dialled: str
    is_voter: bool
    release: str
    def __init__(self, protocol: _Optional[int] = ..., cluster_id: _Optional[bytes] = ..., group: _Optional[int] = ..., node_id: _Optional[str] = ..., directory_id: _Optional[bytes] = ..., session: _Optional[int] = ..., configuration: _Optional[int] = ..., feature_level_max: _Optional[int] = ..., incarnation: _Optional[int] = ..., durable_index: _Optional[int] = ..., birth_id: _Optional[bytes] = ..., listeners: _Optional[_Iterable[_Union[Listener, _Mapping]]] = ..., logged_birth_id: _Optional[bytes] = ..., dialled: _Optional[str] = ..., is_voter: bool = ..., release: _Optional[str] = ...) -> None: ...

class Listener(_message.Message):
    __slots__ = ("name", "address")
    NAME_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    name: str
    address: str
    def __init__(self, name: _Optional[str] = ..., address: _Optional[str] = ...) -> None: ...

class HelloRefused(_message.Message):
    __slots__ = ("reason", "forgotten", "misdialled", "foreign")
    REASON_FIELD_NUMBER: _ClassVar[int]
    FORGOTTEN_FIELD_NUMBER: _ClassVar[int]
    MISDIALLED_FIELD_NUMBER: _ClassVar[int]
    FOREIGN_FIELD_NUMBER: _ClassVar[int]
    reason: str
    forgotten: bool
    misdialled: bool
    foreign: bool
    def __init__(self, reason: _Optional[str] = ..., forgotten: bool = ..., misdialled: bool = ..., foreign: bool = ...) -> None: ...

class Confirmed(_message.Message):
    __slots__ = ("node_id", "directory_id", "incarnation", "term", "index", "weak_index")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    DIRECTORY_ID_FIELD_NUMBER: _ClassVar[int]
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    WEAK_INDEX_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    directory_id: bytes
    incarnation: int
    term: int
    index: int
    weak_index: int
    def __init__(self, node_id: _Optional[str] = ..., directory_id: _Optional[bytes] = ..., incarnation: _Optional[int] = ..., term: _Optional[int] = ..., index: _Optional[int] = ..., weak_index: _Optional[int] = ...) -> None: ...

class Confirmations(_message.Message):
    __slots__ = ("confirmed",)
    CONFIRMED_FIELD_NUMBER: _ClassVar[int]
    confirmed: _containers.RepeatedCompositeFieldContainer[Confirmed]
    def __init__(self, confirmed: _Optional[_Iterable[_Union[Confirmed, _Mapping]]] = ...) -> None: ...

class RequestVote(_message.Message):
    __slots__ = ("last_log_index", "last_log_term", "transfer")
    LAST_LOG_INDEX_FIELD_NUMBER: _ClassVar[int]
    LAST_LOG_TERM_FIELD_NUMBER: _ClassVar[int]
    TRANSFER_FIELD_NUMBER: _ClassVar[int]
    last_log_index: int
    last_log_term: int
    transfer: bool
    def __init__(self, last_log_index: _Optional[int] = ..., last_log_term: _Optional[int] = ..., transfer: bool = ...) -> None: ...

class Vote(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class AppendEntries(_message.Message):
    __slots__ = ("previous_index", "previous_term", "commit_index", "count", "round", "sync_policy")
    PREVIOUS_INDEX_FIELD_NUMBER: _ClassVar[int]
    PREVIOUS_TERM_FIELD_NUMBER: _ClassVar[int]
    COMMIT_INDEX_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    ROUND_FIELD_NUMBER: _ClassVar[int]
    SYNC_POLICY_FIELD_NUMBER: _ClassVar[int]
    previous_index: int
    previous_term: int
    commit_index: int
    count: int
    round: int
    sync_policy: int
    def __init__(self, previous_index: _Optional[int] = ..., previous_term: _Optional[int] = ..., commit_index: _Optional[int] = ..., count: _Optional[int] = ..., round: _Optional[int] = ..., sync_policy: _Optional[int] = ...) -> None: ...

class AppendReply(_message.Message):
    __slots__ = ("outcome", "index", "round", "voter", "entry_term", "awaited", "clock_ms", "synced_index", "lacks_files")
    class Outcome(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        ALIVE: _ClassVar[AppendReply.Outcome]
        MATCHED: _ClassVar[AppendReply.Outcome]
        RESET: _ClassVar[AppendReply.Outcome]
        NO_SPACE: _ClassVar[AppendReply.Outcome]
    ALIVE: AppendReply.Outcome
    MATCHED: AppendReply.Outcome
    RESET: AppendReply.Outcome
    NO_SPACE: AppendReply.Outcome
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    ROUND_FIELD_NUMBER: _ClassVar[int]
    VOTER_FIELD_NUMBER: _ClassVar[int]
    ENTRY_TERM_FIELD_NUMBER: _ClassVar[int]
    AWAITED_FIELD_NUMBER: _ClassVar[int]
    CLOCK_MS_FIELD_NUMBER: _ClassVar[int]
    SYNCED_INDEX_FIELD_NUMBER: _ClassVar[int]
    LACKS_FILES_FIELD_NUMBER: _ClassVar[int]
    outcome: AppendReply.Outcome
    index: int
    round: int
    voter: bool
    entry_term: int
    awaited: bool
    clock_ms: int
    synced_index: int
    lacks_files: bool
    def __init__(self, outcome: _Optional[_Union[AppendReply.Outcome, str]] = ..., index: _Optional[int] = ..., round: _Optional[int] = ..., voter: bool = ..., entry_term: _Optional[int] = ..., awaited: bool = ..., clock_ms: _Optional[int] = ..., synced_index: _Optional[int] = ..., lacks_files: bool = ...) -> None: ...

class StaleTerm(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class PreVote(_message.Message):
    __slots__ = ("next_term", "last_log_index", "last_log_term")
    NEXT_TERM_FIELD_NUMBER: _ClassVar[int]
    LAST_LOG_INDEX_FIELD_NUMBER: _ClassVar[int]
    LAST_LOG_TERM_FIELD_NUMBER: _ClassVar[int]
    next_term: int
    last_log_index: int
    last_log_term: int
    def __init__(self, next_term: _Optional[int] = ..., last_log_index: _Optional[int] = ..., last_log_term: _Optional[int] = ...) -> None: ...

class PreVoteReply(_message.Message):
    __slots__ = ("next_term", "granted")
    NEXT_TERM_FIELD_NUMBER: _ClassVar[int]
    GRANTED_FIELD_NUMBER: _ClassVar[int]
    next_term: int
    granted: bool
    def __init__(self, next_term: _Optional[int] = ..., granted: bool = ...) -> None: ...

class TimeoutNow(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class CheckSpace(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class CheckSpaceReply(_message.Message):
    __slots__ = ("has_space",)
    HAS_SPACE_FIELD_NUMBER: _ClassVar[int]
    has_space: bool
    def __init__(self, has_space: bool = ...) -> None: ...

class CheckLinks(_message.Message):
    __slots__ = ("number", "size")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    SIZE_FIELD_NUMBER: _ClassVar[int]
    number: int
    size: int
    def __init__(self, number: _Optional[int] = ..., size: _Optional[int] = ...) -> None: ...

class CheckLinksReply(_message.Message):
    __slots__ = ("number", "took_us")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    TOOK_US_FIELD_NUMBER: _ClassVar[int]
    number: int
    took_us: int
    def __init__(self, number: _Optional[int] = ..., took_us: _Optional[int] = ...) -> None: ...

class Echo(_message.Message):
    __slots__ = ("number", "is_reply")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    IS_REPLY_FIELD_NUMBER: _ClassVar[int]
    number: int
    is_reply: bool
    def __init__(self, number: _Optional[int] = ..., is_reply: bool = ...) -> None: ...

class ReadIndex(_message.Message):
    __slots__ = ("request",)
    REQUEST_FIELD_NUMBER: _ClassVar[int]
    request: int
    def __init__(self, request: _Optional[int] = ...) -> None: ...

class ReadIndexReply(_message.Message):
    __slots__ = ("request", "index")
    REQUEST_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    request: int
    index: int
    def __init__(self, request: _Optional[int] = ..., index: _Optional[int] = ...) -> None: ...

class InstallSnapshot(_message.Message):
    __slots__ = ("base", "previous_term", "previous_chain", "ordinal", "size", "crc32c", "position", "previous_base")
    BASE_FIELD_NUMBER: _ClassVar[int]
    PREVIOUS_TERM_FIELD_NUMBER: _ClassVar[int]
    PREVIOUS_CHAIN_FIELD_NUMBER: _ClassVar[int]
    ORDINAL_FIELD_NUMBER: _ClassVar[int]
    SIZE_FIELD_NUMBER: _ClassVar[int]
    CRC32C_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    PREVIOUS_BASE_FIELD_NUMBER: _ClassVar[int]
    base: int
    previous_term: int
    previous_chain: int
    ordinal: int
    size: int
    crc32c: int
    position: int
    previous_base: int
    def __init__(self, base: _Optional[int] = ..., previous_term: _Optional[int] = ..., previous_chain: _Optional[int] = ..., ordinal: _Optional[int] = ..., size: _Optional[int] = ..., crc32c: _Optional[int] = ..., position: _Optional[int] = ..., previous_base: _Optional[int] = ...) -> None: ...

class SnapshotReply(_message.Message):
    __slots__ = ("base", "position", "installed", "voter")
    BASE_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    INSTALLED_FIELD_NUMBER: _ClassVar[int]
    VOTER_FIELD_NUMBER: _ClassVar[int]
    base: int
    position: int
    installed: bool
    voter: bool
    def __init__(self, base: _Optional[int] = ..., position: _Optional[int] = ..., installed: bool = ..., voter: bool = ...) -> None: ...

class HoldFiles(_message.Message):
    __slots__ = ("files",)
    FILES_FIELD_NUMBER: _ClassVar[int]
    files: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, files: _Optional[_Iterable[int]] = ...) -> None: ...

class FilesHeld(_message.Message):
    __slots__ = ("files", "unpublished_topics", "unpublished_replaces")
    FILES_FIELD_NUMBER: _ClassVar[int]
    UNPUBLISHED_TOPICS_FIELD_NUMBER: _ClassVar[int]
    UNPUBLISHED_REPLACES_FIELD_NUMBER: _ClassVar[int]
    files: _containers.RepeatedScalarFieldContainer[int]
    unpublished_topics: _containers.RepeatedScalarFieldContainer[int]
    unpublished_replaces: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, files: _Optional[_Iterable[int]] = ..., unpublished_topics: _Optional[_Iterable[int]] = ..., unpublished_replaces: _Optional[_Iterable[int]] = ...) -> None: ...

class FetchSegment(_message.Message):
    __slots__ = ("base", "file", "position")
    BASE_FIELD_NUMBER: _ClassVar[int]
    FILE_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    base: int
    file: SegmentFile
    position: int
    def __init__(self, base: _Optional[int] = ..., file: _Optional[_Union[SegmentFile, str]] = ..., position: _Optional[int] = ...) -> None: ...

class SegmentChunk(_message.Message):
    __slots__ = ("base", "file", "position", "size", "previous_term", "previous_chain")
    BASE_FIELD_NUMBER: _ClassVar[int]
    FILE_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    SIZE_FIELD_NUMBER: _ClassVar[int]
    PREVIOUS_TERM_FIELD_NUMBER: _ClassVar[int]
    PREVIOUS_CHAIN_FIELD_NUMBER: _ClassVar[int]
    base: int
    file: SegmentFile
    position: int
    size: int
    previous_term: int
    previous_chain: int
    def __init__(self, base: _Optional[int] = ..., file: _Optional[_Union[SegmentFile, str]] = ..., position: _Optional[int] = ..., size: _Optional[int] = ..., previous_term: _Optional[int] = ..., previous_chain: _Optional[int] = ...) -> None: ...
