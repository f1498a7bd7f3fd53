"""Numbers on the command line. One that is not finite or exceeds its limits is a usage error."""

from __future__ import annotations

import math
from collections.abc import Callable

import click

from quorumlog.proto.units import duration_us, size_bytes

MAX_SECONDS = 10_000_000.0  # over a hundred days; fits 63 bits in milliseconds, too
MAX_INT32 = (1 << 31) - 1
MAX_INT63 = (1 << 62) - 1  # an offset, or a time in milliseconds
_NODES_MAX = 9  # one machine gains nothing from more


def size(text: str) -> int:
    """Return the bytes of a size such as 500kB, 5MB or 10GiB. Raises BadParameter."""
    try:
        return size_bytes(text)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None


def whole(least: int, most: int) -> Callable[[str], int]:
    """Return the type of an option for whole numbers from `least` to `most`."""

    def parse(text: str) -> int:
        try:
            number = int(text)
        except ValueError:
            raise click.BadParameter(f"expected a whole number, got {text[:40]!r}") from None
        if not least <= number <= most:
            raise click.BadParameter(f"expected {least} to {most}, got {text[:40]}")
        return number

    return parse


def real(most: float, *, above_zero: bool = False) -> Callable[[str], float]:
    """Return the type of an option for numbers from 0 to `most`."""

    def parse(text: str) -> float:
        try:
            number = float(text)
        except ValueError:
            raise click.BadParameter(f"expected a number, got {text[:40]!r}") from None
        if not (math.isfinite(number) and 0 <= number <= most) or (above_zero and number == 0):
            lowest = "more than 0 and at most" if above_zero else "0 to"
            raise click.BadParameter(f"expected {lowest} {most:.0f}, got {text[:40]}")
        return number

    return parse


def node_count(text: str) -> int:
    """Parse the number of nodes of a cluster on this machine."""
    count = int(text) if text.isascii() and text.isdecimal() else 0
    if not 1 <= count <= _NODES_MAX:
        raise click.BadParameter(f"expected 1 to {_NODES_MAX} nodes, got {text!r}")
    if count % 2 == 0:
        raise click.BadParameter(
            f"{count} nodes tolerate no more failures than {count - 1}: choose an odd number"
        )
    return count


def seconds(text: str) -> float:
    """Return the seconds of a duration such as 90s or 2d12h. Raises BadParameter."""
    try:
        return duration_us(text) / 1e6
    except ValueError as error:
        raise click.BadParameter(str(error)) from None


def timeout(*, above_zero: bool = False) -> Callable[[str], float]:
    """Return the type of an option for a number of seconds, or a duration such as 2m."""
    number = real(MAX_SECONDS, above_zero=above_zero)

    def parse(text: str) -> float:
        has_unit = str(text)[:1].isdecimal() and str(text)[-1].isalpha()  # a default is a float
        return number(str(seconds(text)) if has_unit else text)

    return parse


def first_port(text: str) -> int:
    """Parse the first of the ports of a local cluster."""
    port = int(text) if text.isascii() and text.isdecimal() else 0
    if not 1024 <= port <= 65_000:
        raise click.BadParameter(f"expected a port from 1024 to 65000, got {text!r}")
    return port
