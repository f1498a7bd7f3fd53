"""OffsetRange: the values of `quorumlog consume -o`, with the grammar of rpk and -N of kcat. No I/O.

    N  +N  -N  start  end       start there, then follow
    START:END  START:  :END     each is one of the above; END itself is excluded
    @TIME                       start at the first record appended then or later, then follow
    @TIME:TIME  @TIME:  @:TIME  the second may also be `end`, or a duration after the first

A time is 2025-01-31, 2025-01-31T12:00 (local, unless it has a zone: Z, +01:00), seconds since 1970 (9 to 12
digits), milliseconds (13 digits or more), or relative to now: -90s, -1h30m, -2d.
"""

from __future__ import annotations

import datetime as dt
from dataclasses import dataclass
from typing import TypeAlias

from quorumlog.client.base.arguments import parse_duration
from quorumlog.client.base.errors import UnknownOption

Bound: TypeAlias = "str | int | dt.datetime"  # "earliest", "latest", "+N"; N or -N; a time

_EARLIEST = ("start", "beginning", "earliest")
_LATEST = ("end", "latest")
_SECONDS_DIGITS = 9  # fewer digits are a date without hyphens, or a mistake
_MILLISECONDS_DIGITS = 13


@dataclass(frozen=True, slots=True)
class OffsetRange:
    """The records from `start` up to, but excluding, `end`. With no end, the consumer waits for more."""

    start: Bound = "earliest"
    end: Bound | None = None

    def __str__(self) -> str:
        if isinstance(self.start, dt.datetime) or isinstance(self.end, dt.datetime):
            start = "" if self.start == "earliest" else _text(self.start)
            return f"@{start}" if self.end is None else f"@{start}:{_text(self.end)}"
        return _text(self.start) if self.end is None else f"{_text(self.start)}:{_text(self.end)}"


def parse_range(text: str, now: dt.datetime) -> OffsetRange:
    """Parse a range. Raises ValueError, with a message for the user."""
    if text.startswith("@"):
        return _times(text[1:], now)
    first, _, last = text.partition(":")
    if not first and not last:
        raise ValueError("expected an offset, got nothing")
    start = _bound(first) if first else "earliest"
    end = _bound(last) if last else None
    if isinstance(start, int) and isinstance(end, int) and (start < 0) == (end < 0) and end < start:
        raise ValueError(f"{text} ends before it starts")
    return OffsetRange(start, end)


def _bound(text: str) -> Bound:
    if text in _EARLIEST:
        return "earliest"
    if text in _LATEST:
        return "latest"
    number = text.removeprefix("-").removeprefix("+") if text[:2] not in ("-+", "+-") else ""
    if number.isascii() and number.isdecimal():
        if text.startswith("+"):
            return f"+{int(number)}"
        return int(text) or ("latest" if text.startswith("-") else 0)  # -0: none of the last records
    if text[:1] == "-" and _is_duration(text[1:]):
        raise ValueError(f"for a time relative to now, write @{text}")
    raise ValueError(f"expected start, end, N, +N, -N, a range FROM:TO or @TIME, got {text!r}")


def _times(text: str, now: dt.datetime) -> OffsetRange:
    """Parse TIME or TIME:TIME. A time may itself contain colons, so each colon is tried as the separator."""
    whole = _moment(text, now)
    if whole is not None:
        return OffsetRange(whole)
    for cut in (position for position in range(len(text) - 1, -1, -1) if text[position] == ":"):
        first, last = text[:cut], text[cut + 1 :]
        start = _moment(first, now) if first else "earliest"
        if start is None or not (first or last):
            continue
        end = _end(last, start, now)
        if last and end is None:
            continue
        if isinstance(start, dt.datetime) and isinstance(end, dt.datetime) and end < start:
            raise ValueError(f"@{text} ends before it starts")
        return OffsetRange(start, end)
    raise ValueError(
        f"expected @TIME or @TIME:TIME, with times such as 2025-01-31T12:00, seconds or milliseconds since "
        f"1970, or -1h30m for an hour and a half ago; got @{text}"
    )


def _end(text: str, start: Bound, now: dt.datetime) -> Bound | None:
    if text == "end":
        return "latest"
    if isinstance(start, dt.datetime) and _is_duration(text):
        try:
            return start + parse_duration(text)
        except OverflowError:
            raise ValueError(f"{text} after {start.isoformat()} is beyond the year {dt.MAXYEAR}") from None
    return _moment(text, now)


def _moment(text: str, now: dt.datetime) -> dt.datetime | None:
    """Parse a time, or return None if the text is not one."""
    try:
        if _is_epoch(text):
            seconds = int(text) / 1000 if len(text) >= _MILLISECONDS_DIGITS else int(text)
            return dt.datetime.fromtimestamp(seconds, dt.UTC)
        if text.startswith("-"):
            return now - parse_duration(text[1:])
        moment = dt.datetime.fromisoformat(text)
        return moment if moment.tzinfo is not None else moment.astimezone()
    except (ValueError, OverflowError, OSError):
        return None


def _is_epoch(text: str) -> bool:
    return text.isascii() and text.isdecimal() and len(text) >= _SECONDS_DIGITS


def _is_duration(text: str) -> bool:
    try:
        parse_duration(text)
    except (ValueError, OverflowError):
        return False
    return True


def _text(bound: Bound) -> str:
    if isinstance(bound, dt.datetime):
        return bound.isoformat()
    return {"earliest": "start", "latest": "end"}.get(str(bound), str(bound))


def parse_offset(text: str, option: str = "--offset") -> OffsetRange:
    """Parse an offset or time range from the command line, such as 100:200 or @-1h. Raises UnknownOption."""
    try:
        return parse_range(text, dt.datetime.now(dt.UTC))
    except ValueError as error:
        raise UnknownOption(f"{option}: {error}", hint="see quorumlog consume --help") from None


def parse_time(text: str | None, option: str) -> dt.datetime | None:
    """Parse an option that is one time, if it was given. Raises UnknownOption."""
    if text is None:
        return None
    moment = _moment(text.removeprefix("@"), dt.datetime.now(dt.UTC))
    if moment is None:
        raise UnknownOption(f"{option}: expected a time such as 2025-01-31T12:00 or -1h30m, got {text!r}")
    return moment


def parse_place(text: str, option: str) -> Bound:
    """Parse the position up to which records are deleted or skipped. Raises UnknownOption.

    A time in the future or without a zone is refused, because it could select every record: @20200101120000
    looks like a date, but is read as milliseconds since 1970.
    """
    found = parse_offset(text, option)
    if found.end is not None:
        raise UnknownOption(f"{option}: expected a single position, got {text!r}")
    place = found.start
    if isinstance(place, dt.datetime) and (problem := _why_unsafe(text, place)):
        advice = "write a past time as @2025-01-31T12:00+01:00 or @-1h, or `end` for all records"
        raise UnknownOption(f"{option}: {text} {problem}", hint=advice)
    return place


def _why_unsafe(text: str, time: dt.datetime) -> str | None:
    from quorumlog.client.admin.slips import is_in_future, is_naive

    typed = text[1:].removesuffix(":")
    if not _is_epoch(typed) and is_naive(typed):
        return "has no time zone, or no time of day before it"
    if is_in_future(time.timestamp() * 1000):
        return f"is {time.isoformat(' ', 'seconds')}, in the future"
    return None
