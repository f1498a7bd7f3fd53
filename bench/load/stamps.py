"""Payloads of 100 B with their planned time of sending, by a clock that all processes share."""

from __future__ import annotations

import struct
import time

_STAMP = struct.Struct("<d92x")


def stamp(time_s: float) -> bytes:
    """Return the payload for a time of time.perf_counter()."""
    return _STAMP.pack(time_s)


def age_s(payload: bytes | None) -> float:
    """Return the time since a payload should have been sent."""
    now_s = time.perf_counter()
    assert payload is not None
    time_s: float = _STAMP.unpack_from(payload)[0]
    return now_s - time_s
