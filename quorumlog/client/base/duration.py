"""Durations as arguments: a timedelta, or text such as "90s" or "2d12h" (see proto/units.py)."""

from __future__ import annotations

import datetime as dt
from typing import TypeAlias

from quorumlog.client.base.arguments import shown
from quorumlog.client.base.errors import InvalidRequest, WrongType
from quorumlog.proto.units import DURATION, duration_us

Duration: TypeAlias = "str | dt.timedelta"


def parse_duration(text: str) -> dt.timedelta:
    """Return the duration that `text` means. Raises ValueError."""
    return dt.timedelta(microseconds=duration_us(text))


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
