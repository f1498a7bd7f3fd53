"""Converts one JSON value, which is not null, to what an Arrow type stores for it.

If the type has no equal value, a function returns None, or raises ValueError or ArithmeticError.
"""

from __future__ import annotations

import datetime as dt
import json
import math
import re
import struct
import sys
from base64 import b64decode, b64encode
from decimal import Context, Decimal, Inexact, InvalidOperation
from typing import Any, Final
from uuid import UUID

import pyarrow as pa

from quorumlog.client.column_types.to_json import DAY_S, FRACTION_DIGITS

_DATE: Final = re.compile(r"(\d{4})-(\d\d)-(\d\d)", re.ASCII)
_TIME: Final = re.compile(r"(\d\d):(\d\d)(?::(\d\d)(?:\.(\d+))?)?", re.ASCII)
_TIMESTAMP: Final = re.compile(
    r"(.{10})(?:[T ](\d\d)(?::(\d\d)(?::(\d\d)(?:\.(\d+))?)?)?(Z|[-+](\d\d)(?::?(\d\d))?)?)?", re.ASCII
)
_DURATION: Final = re.compile(
    r"(-?)P(?=.)(?:(\d+)D)?(?:T(?=.)(?:(\d+)H)?(?:(\d+)M)?(?:(\d+)(?:\.(\d+))?S)?)?", re.ASCII
)
_EPOCH_DAY: Final = dt.date(1970, 1, 1).toordinal()
_CYCLE_DAYS: Final = 146_097  # the calendar repeats after 400 years
_NARROW_FLOATS: Final = {16: struct.Struct("<e"), 32: struct.Struct("<f")}


class Fractional(str):
    """A JSON number with a fraction or an exponent, as it was written: decimals and text need every digit."""

    __slots__ = ()
    __repr__ = str.__str__


def null(_kind: pa.DataType, _value: Any) -> None:
    return None


def boolean(_kind: pa.DataType, value: Any) -> bool | None:
    return value if type(value) is bool else None


def integer(kind: pa.DataType, value: Any) -> int | None:
    least = -(1 << kind.bit_width - 1) if pa.types.is_signed_integer(kind) else 0
    return value if type(value) is int and least <= value < least + (1 << kind.bit_width) else None


def floating(kind: pa.DataType, value: Any) -> float | None:
    """A fraction becomes the nearest float64. A narrower type must keep all digits of that."""
    if type(value) is float:  # NaN and the infinities
        return value
    if type(value) not in (int, Fractional) or not math.isfinite(wide := float(value)):
        return None
    number = wide
    if layout := _NARROW_FLOATS.get(kind.bit_width):
        (number,) = layout.unpack(layout.pack(wide))
    if type(value) is int:
        return number if number == value else None
    if number == wide:
        return number
    digits = len(Decimal(repr(wide)).as_tuple().digits)
    return number if float(f"{number:.{digits}g}") == wide else None


def decimal(kind: pa.DataType, value: Any) -> bytes | None:
    if type(value) not in (str, int, Fractional):
        return None
    if type(value) is str and "_" in value:  # Python alone reads "2024_01" as a number
        return None
    exactly = Context(prec=kind.precision, traps=[Inexact, InvalidOperation])
    unscaled = exactly.quantize(exactly.scaleb(Decimal(value), kind.scale), 1)
    return int(unscaled).to_bytes(kind.byte_width, sys.byteorder, signed=True)


def string(_kind: pa.DataType, value: Any) -> bytes | None:
    return value.encode() if type(value) is str else None  # fails for half a surrogate pair


def text(_kind: pa.DataType, value: Any) -> bytes | None:
    """A string is itself, and any other value is its JSON."""
    try:
        return (value if isinstance(value, str) else _json(value)).encode()
    except RecursionError:
        return None


def _json(value: Any) -> str:
    if isinstance(value, dict):
        return "{" + ",".join([f"{_json(name)}:{_json(item)}" for name, item in value.items()]) + "}"
    if isinstance(value, list):
        return "[" + ",".join(map(_json, value)) + "]"
    return str(value) if type(value) in (int, Fractional) else json.dumps(value, ensure_ascii=False)


def binary(kind: pa.DataType, value: Any) -> bytes | None:
    if type(value) is not str:
        return None
    content = b64decode(value)
    if pa.types.is_fixed_size_binary(kind) and len(content) != kind.byte_width:
        return None
    return content if b64encode(content).decode() == value else None  # the decoder skips what it cannot use


def uuid(_kind: pa.DataType, value: Any) -> bytes | None:
    if type(value) is not str:
        return None
    parsed = UUID(value)
    return parsed.bytes if value.lower() in (str(parsed), parsed.hex) else None


def timestamp(kind: pa.DataType, value: Any) -> int | None:
    day, hour, minute, second, fraction, zone, zone_hour, zone_minute = _parts(_TIMESTAMP, value)
    if bool(zone) != bool(kind.tz):
        return None
    ahead_s = _seconds_of_day(zone_hour, zone_minute, "") * (-1 if zone.startswith("-") else 1)
    seconds = _days(day) * DAY_S + _seconds_of_day(hour, minute, second) - ahead_s
    return integer(pa.int64(), _ticks(kind, seconds, fraction))


def date(kind: pa.DataType, value: Any) -> int:
    return _days(value) * (1 if kind == pa.date32() else 1000 * DAY_S)


def time(kind: pa.DataType, value: Any) -> int:
    hour, minute, second, fraction = _parts(_TIME, value)
    return _ticks(kind, _seconds_of_day(hour, minute, second), fraction)


def duration(kind: pa.DataType, value: Any) -> int | None:
    sign, *counts, fraction = _parts(_DURATION, value)
    days, hours, minutes, seconds = (int(each or 0) for each in counts)
    ticks = _ticks(kind, days * DAY_S + hours * 3600 + minutes * 60 + seconds, fraction)
    return integer(pa.int64(), -ticks if sign else ticks)


def _parts(form: re.Pattern[str], value: Any) -> tuple[str, ...]:
    if type(value) is not str or (match := form.fullmatch(value)) is None:
        raise ValueError("not ISO 8601")
    return match.groups("")


def _days(value: Any) -> int:
    """Return the days since 1970. Arrow has a year 0, which Python lacks."""
    year, month, day = map(int, _parts(_DATE, value))
    return dt.date(year or 400, month, day).toordinal() - _EPOCH_DAY - (0 if year else _CYCLE_DAYS)


def _seconds_of_day(hour: str, minute: str, second: str) -> int:
    checked = dt.time(int(hour or 0), int(minute or 0), int(second or 0))
    return checked.hour * 3600 + checked.minute * 60 + checked.second


def _ticks(kind: pa.DataType, seconds: int, fraction: str) -> int:
    digits = FRACTION_DIGITS[kind.unit]
    if fraction[digits:].strip("0"):
        raise ValueError("finer than the unit")
    ticks_per_s: int = 10**digits
    return seconds * ticks_per_s + int(fraction[:digits].ljust(digits, "0") or 0)
