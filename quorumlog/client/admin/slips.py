"""Recognizes positions that are probably mistakes, for the calls that delete or skip records. No I/O.

The client and the CLI share these rules. A consumer accepts such positions, because reading loses nothing.
"""

from __future__ import annotations

import datetime as dt
import time
from collections.abc import Iterable
from typing import Final

from quorumlog.client.base.arguments import shown
from quorumlog.client.base.errors import UnknownOption
from quorumlog.client.consumer.starts import Start, StartAt, parse_start

_CLOCK_SKEW_MS: Final = 60_000  # the program may have read the time on another host
_ADVICE: Final = 'pass "latest" if you mean all records'


def parse_position(position: Start, name: str) -> StartAt:
    """Parse the position up to which records are deleted or skipped. Raises UnknownOption."""
    if isinstance(position, dt.timedelta) and position < dt.timedelta():
        raise UnknownOption(
            f"{name}: an age cannot be negative, got {shown(position)}",
            hint='for 30 days ago, pass timedelta(days=30) or "-30d"',
        )
    return parse_start(position, name=name)


def is_in_future(where: StartAt) -> bool:
    """Return whether a position is a time that is further ahead than clocks differ."""
    return where.append_time_ms is not None and where.append_time_ms > time.time() * 1000 + _CLOCK_SKEW_MS


def is_beyond(where: StartAt, ends: Iterable[int]) -> bool:
    """Return whether a position is an offset after all of these end offsets."""
    return where.offset is not None and all(where.offset > end for end in ends)


def future_warning(where: StartAt, name: str) -> str | None:
    """Return the warning for a time in the future, or None for any other position."""
    if not is_in_future(where):
        return None
    problem = "is a time in the future, so it covers all records; a time without a zone is local time"
    return f"`{name}` {problem}; {_ADVICE}"


def beyond_warning(where: StartAt, name: str, ends: Iterable[int]) -> str | None:
    """Return the warning for an offset beyond the end of every partition, or None for any other position."""
    if not is_beyond(where, ends):
        return None
    problem = f"is the offset {where.offset}, beyond the end of every partition, so it covers all records"
    return f"`{name}` {problem}; pass a time as a datetime, and {_ADVICE}"
