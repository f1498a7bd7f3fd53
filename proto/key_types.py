"""The types of private keys with which gRPC can complete a TLS handshake."""

from __future__ import annotations

import binascii
import re
from contextlib import suppress
from typing import Final

# Key types by DER object identifier, because a client has no library that parses keys.
_UNUSABLE: Final = {
    bytes.fromhex("06032b6570"): "Ed25519",
    bytes.fromhex("06032b6571"): "Ed448",
    bytes.fromhex("06052b81040023"): "P-521",
}
_KEY: Final = re.compile(rb"PRIVATE KEY-----(.*?)-----END", re.DOTALL)


def why_unusable(pem: bytes) -> str:
    """Return why gRPC cannot use the private key in a PEM file, or "" if no problem is known."""
    with suppress(binascii.Error):
        der = binascii.a2b_base64(found[1]) if (found := _KEY.search(pem)) else b""
        for identifier, name in _UNUSABLE.items():
            if identifier in der:
                return f"gRPC does not support {name} keys: use ECDSA with P-256 or P-384, or RSA"
    return ""
