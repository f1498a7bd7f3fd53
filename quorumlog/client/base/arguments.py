"""Validates arguments at the call site, so that a mistake raises before anything is accepted.

A value of the wrong type raises WrongType (a TypeError), a value out of range InvalidRequest. Both name the
argument, what is expected and what was given. A checked value has exactly the type that the encoders
need: a numpy integer becomes an int, a bytearray becomes bytes, which cannot change any more.
"""

from __future__ import annotations

import datetime as dt
import math
import operator
from collections.abc import Callable, Iterable, Mapping
from itertools import islice
from typing import Any, Final, TypeAlias, TypeVar

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

from quorumlog.client.base.errors import InvalidName, InvalidRequest, RecordTooLarge, UnknownOption, WrongType
from quorumlog.proto.delays import MAX_DELAY_MS
from quorumlog.proto.null_header import NULL_HEADER_VALUE
from quorumlog.proto.protocol import MESSAGE_BYTES_MAX, RECORD_BYTES_MAX
from quorumlog.proto.units import DURATION, duration_us

Content: TypeAlias = "bytes | bytearray | memoryview"
Headers: TypeAlias = tuple[tuple[str, bytes], ...]
HeadersArgument: TypeAlias = "Mapping[str, Content] | Iterable[tuple[str, Content]] | None"
Timestamp: TypeAlias = "int | dt.datetime"

_Item = TypeVar("_Item")
_Message = TypeVar("_Message", bound=Message)

UINT32_MAX: Final = 2**32 - 1
INT64_MAX: Final = 2**63 - 1
OFFSET_MAX: Final = INT64_MAX  # no log reaches this; the protocol's field has one more bit
PARTITION_MAX: Final = UINT32_MAX
MS_MAX: Final = 2**31 - 1  # about 25 days: the longest timeout, here and in Kafka's clients
HEADERS_MAX: Final = RECORD_BYTES_MAX // 4  # of a record: even an empty one takes four bytes
_TOPIC_LENGTH_SENT: Final = 1_000  # the cluster explains its rules for names up to this length
_MOST: Final = {  # the maximum for each protobuf field type
    FieldDescriptor.TYPE_UINT32: UINT32_MAX,
    FieldDescriptor.TYPE_UINT64: INT64_MAX,
    FieldDescriptor.TYPE_SINT64: INT64_MAX,
}
# Half the range of 64 bits, so that the distance between two timestamps of a batch fits, too.
TIMESTAMP_MS_MIN: Final = -(1 << 62)
TIMESTAMP_MS_MAX: Final = (1 << 62) - 1

Duration: TypeAlias = "str | dt.timedelta"


def whole_number(name: str, value: object, least: int, most: int) -> int:
    """Validate an integer argument. Raises WrongType (also for a float or bool), InvalidRequest."""
    number = value if type(value) is int else _index(name, value)
    if not least <= number <= most:
        raise InvalidRequest(f"{name}: expected {least} to {most}, got {shown(number)}")
    return number


def partition_number(value: object) -> int:
    """Validate a partition number. Raises WrongType, InvalidRequest."""
    return whole_number("partition", value, 0, PARTITION_MAX)


def topic_id(value: object) -> int:
    """Validate an optional topic id, and return 0 for None. Raises WrongType, InvalidRequest."""
    return 0 if value is None else whole_number("topic_id", value, 1, INT64_MAX)


def timestamp_ms(value: object) -> int:
    """Validate a timestamp and convert it to milliseconds since 1970. A naive datetime is local time."""
    if isinstance(value, dt.datetime):
        value = round(epoch_s("timestamp_ms", value) * 1000)
    elif isinstance(value, float):
        raise WrongType(
            f"timestamp_ms: expected whole milliseconds or a datetime, got {value!r}; "
            "with time.time() use int(time.time() * 1000)"
        )
    return whole_number("timestamp_ms", value, TIMESTAMP_MS_MIN, TIMESTAMP_MS_MAX)


def timeout_s(value_ms: object, name: str = "timeout_ms") -> float:
    """Return a timeout in seconds. Raises WrongType, InvalidRequest."""
    if isinstance(value_ms, float):
        if not (math.isfinite(value_ms) and 0 <= value_ms <= MS_MAX):
            raise InvalidRequest(f"{name}: expected 0 to {MS_MAX}, got {value_ms!r}")
        return value_ms / 1000
    return whole_number(name, value_ms, 0, MS_MAX) / 1000


def topic_name(value: object) -> str:
    """Return a topic name as a str. Raises WrongType, InvalidName; the cluster checks the naming rules."""
    if type(value) is str and len(value) <= _TOPIC_LENGTH_SENT and value.isascii():
        return value  # this runs for every record
    if isinstance(value, str) and len(value) > _TOPIC_LENGTH_SENT:
        raise InvalidName(f"topic: expected at most 249 characters, got {len(value)}")
    return text("topic", value)


def text(name: str, value: object) -> str:
    """Validate a string argument and return it as a plain str. Raises WrongType, InvalidRequest."""
    if not isinstance(value, str):
        raise WrongType(f"{name}: expected a str, got {shown(value)}")
    if len(value) > MESSAGE_BYTES_MAX:
        raise InvalidRequest(
            f"{name}: exceeds the request limit of {MESSAGE_BYTES_MAX} bytes, got {len(value)} characters"
        )
    return _utf8(name, value)


def texts(name: str, value: Iterable[str]) -> list[str]:
    """Return one string or several as a list. Raises WrongType, InvalidRequest."""
    if not isinstance(value, Iterable):
        raise WrongType(f"{name}: expected a list of strings, got {shown(value)}")
    return [text(name, each) for each in ([value] if isinstance(value, str) else value)]


def request(kind: type[_Message], **given: Any) -> _Message:
    """Validate keyword arguments and build a protobuf request. Raises WrongType, InvalidRequest."""
    checked = dict(given)
    for name, value in given.items():
        field = kind.DESCRIPTOR.fields_by_name[name]
        if field.type == field.TYPE_STRING:
            checked[name] = text(name, value)
        elif field.type in _MOST:
            checked[name] = whole_number(name, value, 0, _MOST[field.type])
    return kind(**checked)


def content(name: str, value: object, *, has_serializer: bool = True) -> bytes | None:
    """Return a key or value as bytes, copying it if it is mutable. Raises WrongType."""
    if value is None or type(value) is bytes:
        return value
    if not isinstance(value, bytes | bytearray | memoryview):
        kind = type(value).__name__
        if not has_serializer:
            raise WrongType(f"{name}: expected bytes, got {kind}; encode it")
        raise WrongType(f"{name}: expected bytes or None, got {kind}; encode it, or set a {name}_serializer")
    return memoryview(value).tobytes()


def header_pairs(headers: object) -> Headers:
    """Return headers as pairs of a name and bytes, in order. Raises WrongType, InvalidRequest."""
    if not headers:
        return ()
    if type(headers) is dict and len(headers) <= HEADERS_MAX:  # the usual headers need no conversion
        usual = tuple(headers.items())
        for name, value in usual:
            if type(name) is not str or type(value) is not bytes or not name.isascii():
                break
        else:
            return usual
    given = headers.items() if isinstance(headers, Mapping) else headers
    if not isinstance(given, Iterable):
        raise WrongType(f"headers: expected a mapping or (name, bytes) pairs, got {shown(headers)}")
    pairs = tuple(islice(given, HEADERS_MAX + 1))
    if len(pairs) > HEADERS_MAX:
        raise RecordTooLarge(f"a record can have at most {HEADERS_MAX} headers")
    return tuple(map(_header, pairs))


def list_of(name: str, value: list[_Item] | None) -> list[_Item]:
    """Return a list argument unchanged, or an empty list for None. Raises WrongType for anything else."""
    if value is None:
        return []
    if not isinstance(value, list):
        raise WrongType(f"{name}: expected a list, got {shown(value)}")
    return value


def callback(name: str, value: Callable[..., object] | None) -> None:
    """Raise WrongType unless the value is callable or None."""
    if value is not None:
        function(name, value)


def function(name: str, value: object) -> None:
    """Raise WrongType unless the value is callable."""
    if not callable(value):
        raise WrongType(f"{name}: expected a function, got {shown(value)}")


def refuse_table(name: str, value: object) -> None:
    """Raise WrongType for a table: iterating over one gives its columns, their names, or batches of rows."""
    kind = type(value)
    is_frame = hasattr(kind, "__dataframe__") or hasattr(kind, "collect_schema")  # older pandas, lazy Polars
    has_columns = hasattr(kind, "columns") or hasattr(kind, "schema")  # a Series is an Arrow stream, too
    if is_frame or (has_columns and hasattr(kind, "__arrow_c_stream__")):
        raise WrongType(f"{name}: expected a list, got a {kind.__name__}; send its rows with send_frame()")


def epoch_s(name: str, moment: dt.datetime) -> float:
    """Convert a user's datetime to seconds since 1970. A naive one is local time. Raises InvalidRequest."""
    if moment != moment:
        raise InvalidRequest(f"{name}: expected a time, got the missing value {moment!r}")
    try:
        if type(moment) is dt.datetime:
            return moment.timestamp()
        # A subclass may differ: pandas takes a naive Timestamp as UTC.
        day = dt.date(moment.year, moment.month, moment.day)
        return dt.datetime.combine(day, dt.datetime.timetz(moment)).timestamp()
    except (OverflowError, OSError, ValueError) as error:
        raise InvalidRequest(f"{name}: {shown(moment)} cannot be converted: {error}") from None


def _header(pair: object) -> tuple[str, bytes]:
    if not (isinstance(pair, tuple) and len(pair) == 2):
        raise WrongType(f"headers: expected (name, bytes) pairs, got {shown(pair)}")
    name, value = pair
    if not isinstance(name, str) or not isinstance(value, bytes | bytearray | memoryview):
        raise WrongType(f"headers: expected (str, bytes), got {shown(pair)}")
    if value is NULL_HEADER_VALUE:
        return _utf8("headers", name), NULL_HEADER_VALUE
    return _utf8("headers", name), value if type(value) is bytes else memoryview(value).tobytes()


def _index(name: str, value: object) -> int:
    if isinstance(value, bool):
        raise WrongType(f"{name}: expected a whole number, got {value}")
    try:
        return operator.index(value)  # type: ignore[arg-type] # it checks that
    except TypeError:
        raise WrongType(f"{name}: expected a whole number, got {shown(value)}") from None


def _utf8(name: str, value: str) -> str:
    """Return a plain str, after checking that it can be encoded as UTF-8."""
    try:
        str.encode(value)
    except UnicodeEncodeError:
        raise InvalidRequest(f"{name}: expected text that UTF-8 can encode, got {shown(value)}") from None
    return value if type(value) is str else str.__str__(value)


def shown(value: object) -> str:
    """Return a short description of any value, for error messages."""
    try:
        text = repr(value[:101] if type(value) in (str, bytes, list) else value)  # type: ignore[index]
    except Exception:  # noqa: BLE001 - the caller's own repr(): the message must name the argument anyway
        text = ""
    return text if 0 < len(text) <= 100 else f"a value of type {type(value).__name__}"


def parse_duration(text: str) -> dt.timedelta:
    """Parse a duration such as "1h30m". Raises ValueError."""
    return dt.timedelta(microseconds=duration_us(text))


def delay_ms_of(delay: str | dt.timedelta | None, at: object, now_ms: int) -> int:
    """Return how long a job is to wait. Raises WrongType, InvalidRequest."""
    if at is not None and delay is not None:
        raise UnknownOption("pass either `delay` or `at`, not both")
    if at is None:
        delay_ms = 0 if delay is None else duration_ms("delay", delay)
    elif isinstance(at, dt.datetime):
        delay_ms = max(0, int(epoch_s("at", at) * 1000) - now_ms)
    else:
        raise WrongType(f"at: expected a datetime, got {shown(at)}")
    return whole_number("at" if at is not None else "delay", delay_ms, 0, MAX_DELAY_MS)


def duration_ms(name: str, value: object) -> int:
    """Convert a timedelta, or text such as "90s", to milliseconds. Raises WrongType, InvalidRequest."""
    try:
        found = parse_duration(value) if isinstance(value, str) else value
    except ValueError as error:
        raise InvalidRequest(f"{name}: {error}") from None
    if not isinstance(found, dt.timedelta):
        raise WrongType(f"{name}: expected a timedelta or {DURATION}, got {shown(value)}")
    if found < dt.timedelta():
        raise InvalidRequest(f"{name}: expected a non-negative duration, got {value!r}")
    if isinstance(value, str) and dt.timedelta() < found < dt.timedelta(
        milliseconds=1
    ):  # 0 may mean no limit
        raise InvalidRequest(f"{name}: expected 0 or at least 1ms, got {value!r}")
    return found // dt.timedelta(milliseconds=1)
