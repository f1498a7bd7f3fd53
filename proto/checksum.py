"""The crc32c checksum that all of quorumlog's formats use, and its masked form.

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
    """Return the crc32c of `data`, continuing from `crc`, the checksum of the preceding data.

    The C extension accepts only bytes, so other buffers are copied (2 us for 64 KiB).
    """
    if type(data) is not bytes:
        data = bytes(data)
    # `extend` is the slower call, so avoid it for a new checksum.
    return int(google_crc32c.extend(crc, data) if crc else google_crc32c.value(data))


def masked(crc: int) -> int:
    """Mask a crc, so that it is safe for all-zero data and for data that embeds its own checksum.

    An all-zero header (a preallocated page that was never written) must be invalid. With an initial value of
    zero, the unmasked crc32c of zeros would make it valid.
    """
    return ((crc >> 15 | crc << 17) + _MASK_DELTA) & _LOW_32_BITS


def key_id_of(key: bytes) -> int:
    """Return the id of an encryption key: a non-zero 32-bit fingerprint that is not secret."""
    return int.from_bytes(blake2b(b"quorumlog key id", key=key, digest_size=4).digest(), "big") or 1
