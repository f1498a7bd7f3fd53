"""Converts a column to record timestamps, with the results of arguments.timestamp_ms()."""

from __future__ import annotations

import datetime as dt
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from quorumlog.client.base.arguments import timestamp_ms
from quorumlog.client.base.errors import InvalidRequest, WrongType
from quorumlog.client.column_types.to_json import DAY_S, check_years

_EPOCH: Final = dt.datetime.fromisoformat("1970-01-01")


def check_present(name: str, column: pa.Array) -> None:
    """Raise InvalidRequest if a row has no time."""
    if column.null_count:
        raise InvalidRequest(f"timestamp: column {name!r} has missing values; fill them or drop their rows")


def timestamps_ms(name: str, column: pa.Array) -> pa.Array:
    """Return milliseconds since 1970. A naive time is local time. Raises WrongType, ValueError."""
    check_present(name, column)
    if pa.types.is_integer(column.type):
        check_years(column, 1000 * DAY_S)  # which refuses microseconds and nanoseconds
        return column.cast(pa.int64())
    if not pa.types.is_timestamp(column.type):
        raise WrongType(f"timestamp: expected times or whole milliseconds in {name!r}, got {column.type}")
    times = column.view(pa.timestamp(column.type.unit))
    if times.type.unit == "ns":  # floor_temporal() would wrap around at the earliest times
        ticks = times.view(pa.int64())
        truncated = pc.divide(ticks, 1000)
        times = pc.subtract(truncated, pc.less(ticks, pc.multiply(truncated, 1000)).cast(pa.int64()))
    times = times.cast(pa.timestamp("us"))
    if not column.type.tz:
        try:
            times = pc.subtract(times, _local_offsets(times))
        except InvalidRequest:
            raise ValueError("a local time is too near the year 1 or 9999; give it a time zone") from None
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
