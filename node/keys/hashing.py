"""The 32-bit hashes of keys. Stored files depend on them, so a change needs another magic in key_file.py."""

from __future__ import annotations

from array import array
from collections.abc import Iterable
from hashlib import blake2s
from typing import Final
from zlib import crc32

KEYED_US: Final = 1  # for one key; an unkeyed hash takes a tenth of that


def hashes_of(keys: Iterable[bytes], secret: bytes) -> array[int]:
    """Return the hash of each key. Nobody who lacks the `secret` can test a guess against the files."""
    if not secret:
        return array("I", list(map(crc32, keys)))
    return array("I", b"".join([blake2s(key, key=secret, digest_size=4).digest() for key in keys]))
