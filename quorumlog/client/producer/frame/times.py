"""Converts a column to record timestamps, with the results of arguments.timestamp_ms()."""

from __future__ import annotations

import datetime as dt
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from quorumlog.client.base.arguments import TIMESTAMP_MS_MAX, TIMESTAMP_MS_MIN, timestamp_ms, whole_number
from quorumlog.client.base.errors import InvalidRequest, WrongType

_EPOCH: Final = dt.datetime.fromisoformat("1970-01-01")


def check_present(name: str, column: pa.Array) -> None:
    """Raise InvalidRequest if a row has no time."""
    if column.null_count:
        raise InvalidRequest(f"timestamp: column {name!r} has missing values; fill them or drop their rows")


def timestamps_ms(name: str, column: pa.Array) -> pa.Array:
    """Return milliseconds since 1970. A naive time is local time. Raises WrongType, InvalidRequest."""
    check_present(name, column)
    if pa.types.is_integer(column.type):
        for extreme in pc.min_max(column).as_py().values():
            whole_number(f"timestamp: column {name!r}", extreme or 0, TIMESTAMP_MS_MIN, TIMESTAMP_MS_MAX)
        return column.cast(pa.int64())
    if not pa.types.is_timestamp(column.type):
        raise WrongType(f"timestamp: expected times or whole milliseconds in {name!r}, got {column.type}")
    times = column.view(pa.timestamp(column.type.unit))
    if times.type.unit == "ns":
        times = pc.floor_temporal(times, unit="microsecond")
    times = times.cast(pa.timestamp("us"))
    if not column.type.tz:
        times = pc.subtract(times, _local_offsets(times))
    seconds = pc.divide(times.view(pa.int64()).cast(pa.float64(), safe=False), 1e6)
    return pc.round(pc.multiply(seconds, 1e3)).cast(pa.int64())  # by floats, to round as send() does


def _local_offsets(times: pa.Array) -> pa.Array:
    """Return each local time's UTC offset. It is looked up once per hour, unless it changes within one."""
    starts = pc.floor_temporal(times, unit="hour").dictionary_encode()
    hours = starts.dictionary.to_pylist()
    offsets = [_offset(hour) for hour in hours]
    if offsets != [_offset(hour.replace(minute=59, second=59)) for hour in hours]:
        starts = pc.floor_temporal(times, unit="second").dictionary_encode()
        offsets = [_offset(second) for second in starts.dictionary.to_pylist()]
    return pa.array(offsets, pa.duration("us")).take(starts.indices)


def _offset(local: dt.datetime) -> dt.timedelta:
    return local - _EPOCH - dt.timedelta(milliseconds=timestamp_ms(local))
