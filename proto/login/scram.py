"""SCRAM verifiers (RFC 5802, RFC 7677): stored hashes that can check a password but cannot log in.

The supported mechanisms and iteration counts are Kafka's. As in Kafka, a password is hashed as its UTF-8
bytes, without SASLprep normalization.
"""

from __future__ import annotations

import hashlib
import hmac
from typing import Final

from quorumlog.proto.entry_pb2 import ScramVerifier

SHA_256: Final = "SCRAM-SHA-256"
SHA_512: Final = "SCRAM-SHA-512"
HASHES: Final = {SHA_256: "sha256", SHA_512: "sha512"}
ITERATIONS_MIN: Final = 4096
ITERATIONS_MAX: Final = 16384
SALT_BYTES_MIN: Final = 16
SALT_BYTES_MAX: Final = 64


def derive(mechanism: str, password: bytes, salt: bytes, iterations: int = ITERATIONS_MAX) -> ScramVerifier:
    """Derive a password's SCRAM verifier. This takes milliseconds, so keep it off the event loop."""
    name = HASHES[mechanism]
    salted = hashlib.pbkdf2_hmac(name, password, salt, iterations)
    return ScramVerifier(
        mechanism=mechanism,
        salt=salt,
        iterations=iterations,
        stored_key=hashlib.new(name, hmac.digest(salted, b"Client Key", name)).digest(),
        server_key=hmac.digest(salted, b"Server Key", name),
    )


def matches(verifier: ScramVerifier, password: bytes) -> bool:
    """Check a password against a SCRAM verifier. It takes equally long for any iteration count."""
    derived = derive(verifier.mechanism, password, verifier.salt, verifier.iterations)
    if rest := ITERATIONS_MAX - verifier.iterations:
        derive(verifier.mechanism, password, verifier.salt, rest)
    return hmac.compare_digest(derived.stored_key, verifier.stored_key)


def why_invalid(verifier: ScramVerifier) -> str:
    """Return why a verifier is invalid, or "" if it is valid."""
    if verifier.mechanism not in HASHES:
        return f"mechanism: expected {' or '.join(HASHES)}"
    if not ITERATIONS_MIN <= verifier.iterations <= ITERATIONS_MAX:
        return f"iterations: expected {ITERATIONS_MIN} to {ITERATIONS_MAX}, got {verifier.iterations}"
    if not SALT_BYTES_MIN <= len(verifier.salt) <= SALT_BYTES_MAX:
        return f"salt: expected {SALT_BYTES_MIN} to {SALT_BYTES_MAX} bytes, got {len(verifier.salt)}"
    size = hashlib.new(HASHES[verifier.mechanism]).digest_size
    if not len(verifier.stored_key) == len(verifier.server_key) == size:
        return f"stored_key, server_key: expected {size} bytes each"
    return ""


def proves(verifier: ScramVerifier, transcript: bytes, proof: bytes) -> bool:
    """Return whether a client's SCRAM proof over the transcript is valid."""
    name = HASHES[verifier.mechanism]
    signature = hmac.digest(verifier.stored_key, transcript, name)
    if len(proof) != len(signature):
        return False
    client_key = bytes(one ^ other for one, other in zip(proof, signature, strict=True))
    return hmac.compare_digest(hashlib.new(name, client_key).digest(), verifier.stored_key)


def server_signature(verifier: ScramVerifier, transcript: bytes) -> bytes:
    """Return SCRAM's ServerSignature, which proves that the server knows the user's stored credentials."""
    return hmac.digest(verifier.server_key, transcript, HASHES[verifier.mechanism])
