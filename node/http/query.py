"""Parsers for query parameters. Each raises Refusal (BAD_REQUEST) for an invalid value."""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Final

from starlette.requests import Request

from quorumlog.node.base.refusal import Refusal
from quorumlog.proto.reason import Reason

ROWS_MAX: Final = 500  # per response


def as_number(name: str, text: str) -> int:
    """Parse a non-negative integer that fits into 63 bits."""
    if not re.fullmatch(r"[0-9]{1,18}", text):
        raise Refusal(Reason.BAD_REQUEST, f"{name}: expected a number, got {text[:64]!r}")
    return int(text)


def number(request: Request, name: str) -> int | None:
    """Return a numeric parameter, or None if it is absent."""
    text = request.query_params.get(name)
    return None if text is None else as_number(name, text)


def choice(request: Request, name: str, choices: Collection[str]) -> str:
    """Return a parameter that is one of `choices`. The first choice is the default."""
    text = request.query_params.get(name, next(iter(choices)))
    if text not in choices:
        raise Refusal(Reason.BAD_REQUEST, f"{name}: expected one of {', '.join(choices)}, got {text[:64]!r}")
    return text


def rows(request: Request) -> slice:
    """Return the slice that the `skip` and `limit` parameters select."""
    skip = number(request, "skip") or 0
    return slice(skip, skip + min(number(request, "limit") or ROWS_MAX, ROWS_MAX))
