"""crc32c, the checksum of every format of ours, and its mask.

crc32c finds every burst of up to 32 bits and every error of up to three bits in stored data, and the
processor computes it: 64 KiB take 3 us. It guards against accidents, not against an adversary.
"""

from __future__ import annotations

from collections.abc import Callable
from hashlib import blake2b
from typing import TypeAlias

import google_crc32c

# collections.abc.Buffer needs Python 3.12.
Buffer: TypeAlias = bytes | bytearray | memoryview

_MASK_DELTA = 0xA282EAD8  # LevelDB's constant; any odd-looking number would do
_LOW_32_BITS = 0xFFFFFFFF

# `crc32c` without its overhead, for short inputs on the path of every write.
crc32c_of_bytes: Callable[[bytes], int] = google_crc32c.value


def crc32c(data: Buffer, crc: int = 0) -> int:
    """Return the crc32c of `data`, going on from `crc`, the crc32c of the data before it.

    The extension takes nothing but bytes; anything else is copied (2 us for 64 KiB).
    """
    if type(data) is not bytes:
        data = bytes(data)
    # Without the test, a fresh sum would cost the slower of the two calls.
    return int(google_crc32c.extend(crc, data) if crc else google_crc32c.value(data))


def masked(crc: int) -> int:
    """Return `crc` so changed that the sum of zeros is not zero, nor that of a text which holds its own sum.

    A header of nothing but zeros (a preallocated, never written page) must not be valid, and the
    crc32c of zeros under an initial value of zero would be one.
    """
    return ((crc >> 15 | crc << 17) + _MASK_DELTA) & _LOW_32_BITS


def key_id_of(key: bytes) -> int:
    """Return the id of an encryption key: a fingerprint of 32 bits, never 0. It is no secret."""
    return int.from_bytes(blake2b(b"quorumlog key id", key=key, digest_size=4).digest(), "big") or 1
