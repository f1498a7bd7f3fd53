"""Keyring: encrypts and decrypts the bodies of batches with AES-256-GCM.

    +--------+-------+-------------------------+------+
    | key id | nonce | encrypted: body, crc32c | tag  |    the tag covers the key id, too
    | u32 LE | 12 B  | n + 4 B                 | 16 B |
    +--------+-------+-------------------------+------+

The size and checksum in the offset index describe these encrypted bytes, so replication, scrub and repair
need no key. The inner checksum is the producer's: the consumer receives it, so verification is end-to-end.
"""

from __future__ import annotations

import struct
from base64 import b64decode, b64encode
from collections.abc import Iterable
from hashlib import blake2b
from os import urandom
from typing import TYPE_CHECKING, Final

from quorumlog.proto.checksum import crc32c, key_id_of
from quorumlog.proto.extras import require
from quorumlog.proto.protocol import KEY_BYTES
from quorumlog.storage.errors import KeyMissing, NotAuthentic
from quorumlog.storage.format import ROW_ENCRYPTED
from quorumlog.storage.format.offset_index import BatchRow

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

_U32: Final = struct.Struct("<I")
_NONCE_BYTES: Final = 12
_HEAD_BYTES: Final = _U32.size + _NONCE_BYTES


class BadKeys(ValueError):
    """The encryption keys are invalid. The error message never contains a key."""


class Keyring:
    """The encryption keys by id, in the order in which they were given. Immutable and thread-safe."""

    def __init__(self, keys: Iterable[bytes] = ()) -> None:
        """Load encryption keys. Raises BadKeys if two share an id, or MissingExtra without `cryptography`."""
        self._keys: dict[int, bytes] = {}
        for key in keys:
            if self._keys.setdefault(key_id_of(key), key) != key:
                raise BadKeys(f"two keys have the id {key_id_of(key):08x}: replace the newer one")
        self._ciphers = {key_id: _cipher_of(key) for key_id, key in self._keys.items()}
        self.ids = tuple(self._keys)

    @classmethod
    def from_text(cls, text: str) -> Keyring:
        """Read one key per line, in base64; `#` begins a comment. Raises BadKeys, MissingExtra."""
        lines = (line.partition("#")[0].strip() for line in text.splitlines())
        return cls(_parse_key(line, number) for number, line in enumerate(lines, 1) if line)

    def to_text(self) -> str:
        """Return the secret keys as `from_text` reads them, for a child process."""
        return "\n".join(b64encode(key).decode() for key in self._keys.values())

    def encrypt_body(self, key_id: int, body: bytes, crc: int) -> bytes:
        """Encrypt a body for storage. `crc` is the checksum of the plaintext. Raises KeyMissing."""
        head, nonce = _U32.pack(key_id), urandom(_NONCE_BYTES)
        return head + nonce + self._cipher(key_id).encrypt(nonce, body + _U32.pack(crc), head)

    def encrypt(self, key_id: int, row: BatchRow, body: bytes) -> tuple[BatchRow, bytes]:
        """Encrypt a batch for storage. Key 0 leaves it unencrypted. Raises KeyMissing."""
        assert not row.flags & ROW_ENCRYPTED, "the batch is already encrypted"
        if not key_id:
            return row, body
        body = self.encrypt_body(key_id, body, row.body_crc)
        return row._replace(body_size=len(body), body_crc=crc32c(body), flags=row.flags | ROW_ENCRYPTED), body

    def decrypt(self, row: BatchRow, body: bytes) -> tuple[BatchRow, bytes]:
        """Decrypt a stored batch. Raises KeyMissing, NotAuthentic."""
        if not row.flags & ROW_ENCRYPTED:
            return row, body
        cipher = self._cipher(stored_key_id(row, body))
        from cryptography.exceptions import InvalidTag

        head, nonce = body[: _U32.size], body[_U32.size : _HEAD_BYTES]
        try:
            plain = cipher.decrypt(nonce, memoryview(body)[_HEAD_BYTES:], head)
        except (InvalidTag, ValueError):  # ValueError: too short for a nonce
            raise NotAuthentic(
                f"the encrypted batch at offset {row.base_offset} failed authentication: it was altered"
            ) from None
        size = len(plain) - _U32.size
        (crc,) = _U32.unpack_from(plain, size)
        return row._replace(body_size=size, body_crc=crc, flags=row.flags & ~ROW_ENCRYPTED), plain[:size]

    def hash_secret(self, key_id: int) -> bytes:
        """Derive the secret for hashing record keys from an encryption key. Raises KeyMissing."""
        if not key_id:
            return b""
        if key_id not in self._keys:
            raise KeyMissing(key_id)
        return blake2b(b"quorumlog hash secret", key=self._keys[key_id], digest_size=KEY_BYTES).digest()

    def _cipher(self, key_id: int) -> AESGCM:
        cipher = self._ciphers.get(key_id)
        if cipher is None:
            raise KeyMissing(key_id)
        return cipher


def stored_key_id(row: BatchRow, body: bytes) -> int:
    """Return the id of the key that a stored batch needs, or 0 if it is not encrypted."""
    return int.from_bytes(body[: _U32.size], "little") if row.flags & ROW_ENCRYPTED else 0


def _parse_key(line: str, number: int) -> bytes:
    try:
        key = b64decode(line, validate=True)
    except ValueError:
        key = b""
    if len(key) != KEY_BYTES:
        raise BadKeys(
            f"line {number}: expected {KEY_BYTES} bytes in base64, as `quorumlog key new` writes them"
        )
    return key


def _cipher_of(key: bytes) -> AESGCM:
    # Imported here: a log without keys needs neither the package nor its memory.
    require("server", "encryption at rest", "cryptography")
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    return AESGCM(key)


NO_KEYS: Final = Keyring()
