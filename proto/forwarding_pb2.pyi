from quorumlog.proto import service_pb2 as _service_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class ForwardedCalls(_message.Message):
    __slots__ = ("calls", "cancelled", "lacks_memory")
    CALLS_FIELD_NUMBER: _ClassVar[int]
    CANCELLED_FIELD_NUMBER: _ClassVar[int]
    LACKS_MEMORY_FIELD_NUMBER: _ClassVar[int]
    calls: _containers.RepeatedCompositeFieldContainer[ForwardedCall]
    cancelled: _containers.RepeatedScalarFieldContainer[int]
    lacks_memory: bool
    def __init__(self, calls: _Optional[_Iterable[_Union[ForwardedCall, _Mapping]]] = ..., cancelled: _Optional[_Iterable[int]] = ..., lacks_memory: bool = ...) -> None: ...

class ForwardedCall(_message.Message):
    __slots__ = ("number", "method", "request", "timeout_us", "caller", "owner", "request_id", "traceparent", "stream_id")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    METHOD_FIELD_NUMBER: _ClassVar[int]
    REQUEST_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_US_FIELD_NUMBER: _ClassVar[int]
    CALLER_FIELD_NUMBER: _ClassVar[int]
    OWNER_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    TRACEPARENT_FIELD_NUMBER: _ClassVar[int]
    STREAM_ID_FIELD_NUMBER: _ClassVar[int]
    number: int
    method: int
    request: bytes
    timeout_us: int
    caller: bytes
    owner: str
    request_id: str
    traceparent: str
    stream_id: str
    def __init__(self, number: _Optional[int] = ..., method: _Optional[int] = ..., request: _Optional[bytes] = ..., timeout_us: _Optional[int] = ..., caller: _Optional[bytes] = ..., owner: _Optional[str] = ..., request_id: _Optional[str] = ..., traceparent: _Optional[str] = ..., stream_id: _Optional[str] = ...) -> None: ...

class ForwardedOutcomes(_message.Message):
    __slots__ = ("outcomes", "acknowledged", "is_draining")
    OUTCOMES_FIELD_NUMBER: _ClassVar[int]
    ACKNOWLEDGED_FIELD_NUMBER: _ClassVar[int]
    IS_DRAINING_FIELD_NUMBER: _ClassVar[int]
    outcomes: _containers.RepeatedCompositeFieldContainer[ForwardedOutcome]
    acknowledged: int
    is_draining: bool
    def __init__(self, outcomes: _Optional[_Iterable[_Union[ForwardedOutcome, _Mapping]]] = ..., acknowledged: _Optional[int] = ..., is_draining: bool = ...) -> None: ...

class ForwardedOutcome(_message.Message):
    __slots__ = ("number", "response", "failure")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    RESPONSE_FIELD_NUMBER: _ClassVar[int]
    FAILURE_FIELD_NUMBER: _ClassVar[int]
    number: int
    response: bytes
    failure: _service_pb2.Failure
    def __init__(self, number: _Optional[int] = ..., response: _Optional[bytes] = ..., failure: _Optional[_Union[_service_pb2.Failure, _Mapping]] = ...) -> None: ...

class MessageGroup(_message.Message):
    __slots__ = ("messages",)
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    messages: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, messages: _Optional[_Iterable[bytes]] = ...) -> None: ...
