"""What a consumer reads."""

from __future__ import annotations

import datetime as dt

import pytest

from quorumlog.client import Record


@pytest.mark.parametrize(
    ("timestamp_ms", "expected"),
    [
        (0, dt.datetime(1970, 1, 1, tzinfo=dt.UTC)),
        (-1, dt.datetime(1969, 12, 31, 23, 59, 59, 999_000, dt.UTC)),
        (1_700_000_000_001, dt.datetime(2023, 11, 14, 22, 13, 20, 1000, dt.UTC)),
        (253_402_300_799_999, dt.datetime(9999, 12, 31, 23, 59, 59, 999_000, dt.UTC)),
        (253_402_300_800_000, dt.datetime.max.replace(tzinfo=dt.UTC)),
        (2**63 - 1, dt.datetime.max.replace(tzinfo=dt.UTC)),
        (-(2**63), dt.datetime.min.replace(tzinfo=dt.UTC)),
    ],
)
def test_the_time_of_a_record_is_the_nearest_that_python_has(
    timestamp_ms: int, expected: dt.datetime
) -> None:
    """A producer may send any 64 bits."""
    assert Record("orders", 0, 0, timestamp_ms, 0, None, None, ()).datetime == expected
