"""Readable times: ISO 8601 with milliseconds."""

from __future__ import annotations

import datetime as dt


def readable(time: dt.datetime) -> str:
    """Return 2025-01-31T12:00:00.123+00:00, in the time's own zone."""
    return time.isoformat(timespec="milliseconds")


def local(time: dt.datetime) -> dt.datetime:
    """Convert a time to the zone of this machine; keep it if the result is outside the years 1 to 9999."""
    try:
        return time.astimezone()
    except (OverflowError, OSError, ValueError):
        return time
