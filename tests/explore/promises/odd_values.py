"""Values that no signature asks for."""

from __future__ import annotations

import datetime as dt
import math
import random
from collections.abc import Iterator
from decimal import Decimal
from fractions import Fraction
from typing import Any


class Hostile:
    """Raises whatever is asked of it."""

    def __index__(self) -> int:
        raise OverflowError("no index")

    def __len__(self) -> int:
        raise MemoryError("no length")

    def __iter__(self) -> Iterator[Any]:
        raise RuntimeError("no iteration")

    def __repr__(self) -> str:
        raise RuntimeError("no repr")

    def __bool__(self) -> bool:
        raise ValueError("no truth")


class Index:
    """An integer that is no int."""

    def __index__(self) -> int:
        return 0


class Text(str):
    """A str that is no plain one."""

    __slots__ = ()

    def encode(self, *_: Any, **__: Any) -> bytes:
        raise RuntimeError("no encoding")


ODD: tuple[Any, ...] = (
    *(
        None,
        True,
        False,
        0,
        -1,
        1,
        2**31 - 1,
        2**31,
        2**32 - 1,
        2**32,
        2**63 - 1,
        2**63,
        2**64,
        -(2**63),
        10**5000,
    ),
    *(0.0, 0.5, -1.5, 1e300, math.nan, math.inf, -math.inf, Decimal("1.5"), Fraction(1, 3), 1j),
    *("", "x", "earliest", "-1h", "+5", "\ud800", "\0", "ü" * 300, "0", "one\n", "127.0.0.1:1", Text("one")),
    *(b"", b"x", b"\xff", bytearray(b"x"), memoryview(b"abcdef")[::2], bytes(2_000_000)),
    *(
        [],
        (),
        {},
        set(),
        [None],
        (1, 2, 3),
        {"a": 1},
        [b"x", "y"],
        {("one", 0): 0},
        [("one", 0)],
        [("one", "0")],
    ),
    *(
        dt.datetime.min,
        dt.datetime.max,
        dt.datetime(2025, 1, 1),
        dt.timedelta.max,
        dt.timedelta.min,
        dt.timedelta(0),
    ),
    *(
        dt.date(2025, 1, 1),
        object(),
        object,
        print,
        lambda *_: 1 / 0,
        Hostile(),
        Index(),
        Ellipsis,
    ),
)


def odd(dice: random.Random) -> Any:
    """Return one of them, or a generator, which can be used only once."""
    return dice.choice((*ODD, (each for each in (b"x", None))))
