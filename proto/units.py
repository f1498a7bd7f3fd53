"""Durations and sizes as people write them: one grammar for the API, the CLI and the configuration.

A duration is one or more numbers with units, the largest unit first: 500ms, 1.5h, 2d12h, 1w, 7 days.
A size is a number of bytes, or a number with a unit: 500kB and 10 GB count in thousands, 64MiB in 1024s.
"""

from __future__ import annotations

import re
from typing import Final

DURATION: Final = "a duration such as 500ms, 90s, 1h30m or 7 days"
SIZE: Final = "a size such as 64MiB or 1.5GB, or a whole number of bytes"

_DAY_US: Final = 86_400_000_000
_DAYS_MAX: Final = 999_999_999  # the limit of a timedelta; in milliseconds it also fits the protocol
_BYTES_MAX: Final = (1 << 63) - 1
_LENGTH_MAX: Final = 100  # int() is slow with thousands of digits

_NUMBER: Final = r"([0-9]+)(?:\.([0-9]+))?\s*"
# Months and years differ in length. A capital M is refused, since it may mean months.
_UNITS_US: Final = {
    "w|weeks?": 7 * _DAY_US,
    "d|days?": _DAY_US,
    "h|hrs?|hours?": 3_600_000_000,
    "(?-i:m)|mins?|minutes?": 60_000_000,
    "s|secs?|seconds?": 1_000_000,
    "ms|milliseconds?": 1_000,
    "us|microseconds?": 1,
}
_DURATION: Final = "(?i)" + "".join(rf"(?:{_NUMBER}(?:{unit})\s*)?" for unit in _UNITS_US)
_SIZE: Final = rf"(?i){_NUMBER}([kmgtp]?)(i?)(?:b|bytes?)?"


def duration_us(text: str) -> int:
    """Return the microseconds of a duration. Raises ValueError."""
    parts = _parts(_DURATION, text, DURATION)
    total = sum(map(_times, parts[::2], parts[1::2], _UNITS_US.values()))
    if total > _DAYS_MAX * _DAY_US:
        raise ValueError(f"expected at most {_DAYS_MAX} days, got {text!r}")
    return total


def size_bytes(text: str) -> int:
    """Return the bytes of a size. Raises ValueError."""
    whole, fraction, prefix, binary = _parts(_SIZE, text, SIZE)
    if not prefix and fraction.strip("0"):  # the unit was forgotten
        raise ValueError(f"expected {SIZE}, got {text!r}")
    size = _times(whole, fraction, (1024 if binary else 1000) ** " KMGTP".index(prefix.casefold().upper()))
    if size > _BYTES_MAX:
        raise ValueError(f"expected at most {_BYTES_MAX} bytes, got {text!r}")
    return size


def exact_duration(duration_ms: int) -> str:
    """Format a duration without rounding, for duration_us(): 7d, 1h30m, 1s500ms."""
    text = ""
    for unit, size in (("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)):
        count, duration_ms = divmod(duration_ms, size)
        text += f"{count}{unit}" if count else ""
    return text or "0s"


def exact_size(size: int) -> str:
    """Format a size without rounding, for size_bytes(): 10GB, 4KiB, 1500."""
    units = {"GiB": 1 << 30, "GB": 10**9, "MiB": 1 << 20, "MB": 10**6, "KiB": 1 << 10, "kB": 1000}
    exact = (f"{size // each}{unit}" for unit, each in units.items() if size and size % each == 0)
    return min(exact, key=len, default=str(size))


def _parts(pattern: str, text: str, expected: str) -> tuple[str, ...]:
    match = re.fullmatch(pattern, text.strip()) if text.strip() and len(text) <= _LENGTH_MAX else None
    if match is None:
        raise ValueError(f"expected {expected}, got {text[:_LENGTH_MAX]!r}")
    return match.groups("")


def _times(whole: str, fraction: str, unit: int) -> int:
    """Multiply a decimal number by a unit in integer arithmetic, to avoid floating-point rounding errors."""
    return int(int(whole + fraction or 0) * unit // 10 ** len(fraction))
