"""Inflates a request's gzip body in slices, into no more memory than was reserved for it."""

from __future__ import annotations

import zlib
from typing import Final

from quorumlog.node.base.conversion_budget import ConversionQueue
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.http.api.errors import HttpRefusal, invalid

_GZIP_FORMAT: Final = 16 + zlib.MAX_WBITS
_SIZE_BYTES: Final = 4  # a gzip stream ends with its inflated size
_STEP_BYTES: Final = 32 * 1024  # of input, and of output
_BYTES_PER_US: Final = 128


def inflated_bytes_max(body: bytearray, limit_bytes: int) -> int:
    """Return the memory to reserve for `inflate`, which holds the body to the size that it states."""
    return min(int.from_bytes(body[-_SIZE_BYTES:], "little"), limit_bytes)


async def inflate(body: bytearray, limit_bytes: int, conversions: ConversionQueue) -> bytearray:
    """Return the content of exactly one gzip stream. Raises Refusal.

    A stated size above the limit is not refused unseen, because a truncated body ends in arbitrary bytes.
    """
    reserved = inflated_bytes_max(body, limit_bytes)
    inflater = zlib.decompressobj(_GZIP_FORMAT)
    content = bytearray()
    position = 0
    async with conversions.permit((len(body) + reserved) // _BYTES_PER_US) as permit:
        while not inflater.eof:
            step = body[position : position + _STEP_BYTES]
            try:
                part = inflater.decompress(step, _STEP_BYTES)
            except zlib.error as error:
                raise _malformed(f"it is corrupt ({error})") from None
            if not step and not part:
                raise _malformed("it is truncated")
            used = len(step) - len(inflater.unused_data if inflater.eof else inflater.unconsumed_tail)
            position += used
            content += part
            _check_size(len(content), reserved, limit_bytes)
            await permit.spend((used + len(part)) // _BYTES_PER_US)
    if position < len(body):
        raise _malformed(f"{len(body) - position} bytes follow it")
    return content


def _check_size(size: int, reserved: int, limit_bytes: int) -> None:
    if size > limit_bytes:
        raise HttpRefusal(413, f"body: it inflates to more than {limit_bytes} bytes; split the request")
    if size > reserved:
        raise _malformed("it is truncated, or other bytes follow it")


def _malformed(problem: str) -> Refusal:
    return invalid("body", f"expected one gzip stream, but {problem}")
