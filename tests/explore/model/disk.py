"""Which records a directory holds. Each record has a mark of its own, and the search knows no file format."""

from __future__ import annotations

import re
from collections import defaultdict

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

from quorumlog.proto.checksum import key_id_of
from tests.support.keys import NEW, OLD, id_of

KEYS = {id_of(key): key for key in (OLD, NEW)}
PLAIN = "none"

_MARK = re.compile(rb"<record (\d+)>")
_BY_PREFIX = {key_id_of(key).to_bytes(4, "little"): key for key in KEYS.values()}
_PREFIX = re.compile(b"(" + b"|".join(map(re.escape, _BY_PREFIX)) + b")")
_NONCE_BYTES = 12
_FIRST_BLOCK = (2).to_bytes(4, "big")  # GCM is CTR from this counter on, so a body needs no known end
_CHUNK_BYTES = 1 << 16


def mark_of(number):
    return b"<record %d>" % number


def copies_in(directory):
    """Return, by record number, the key and file of each copy."""
    found = defaultdict(set)
    for path in directory.rglob("*"):
        if path.is_file():
            for key_id, content in _readings(_written(path)):
                for number in _MARK.findall(content):
                    found[int(number)].add((key_id, str(path.relative_to(directory))))
    return found


def _written(path):
    """Return a file without its preallocated space."""
    zeros = bytes(_CHUNK_BYTES)
    with path.open("rb") as file:
        return b"".join(chunk for chunk in iter(lambda: file.read(_CHUNK_BYTES), b"") if chunk != zeros)


def _readings(content):
    """Yield the content, and what follows each key id in it when that is decrypted."""
    yield PLAIN, content
    matches = list(_PREFIX.finditer(content))
    # Ciphertext can contain a key id by chance, so each reading continues past the next one.
    ends = [*(each.start() for each in matches[2:]), None, None]
    for match, end in zip(matches, ends, strict=False):
        prefix, rest = match[0], content[match.end() : end]
        if len(rest) > _NONCE_BYTES:
            key = _BY_PREFIX[prefix]
            cipher = Cipher(algorithms.AES(key), modes.CTR(rest[:_NONCE_BYTES] + _FIRST_BLOCK))
            yield id_of(key), cipher.decryptor().update(rest[_NONCE_BYTES:])
