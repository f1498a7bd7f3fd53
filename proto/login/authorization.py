"""The `authorization` header of a request, in HTTP syntax.

    Basic <base64 of user:password>
    Bearer qlt.<user>.<64 hex digits>

A token is a random password that names its user, so a program needs one secret and nothing else.
"""

from __future__ import annotations

import base64
import re
import secrets
from typing import Final

from quorumlog.proto.identity import is_name

AUTHORIZATION: Final = "authorization"
PASSWORD_BYTES_MAX: Final = 1024

_TOKEN: Final = re.compile(r"qlt\.(.{1,64})\.[0-9a-f]{64}")


def new_token(user: str) -> str:
    """Return a token with 256 random bits."""
    return f"qlt.{user}.{secrets.token_hex(32)}"


def user_of(token: str) -> str:
    """Return the user that a token names, or "" if the text is not a token."""
    match = _TOKEN.fullmatch(token)
    return match[1] if match is not None and is_name(match[1]) else ""


def basic(user: str, password: str) -> str:
    """Return the `authorization` header value for a user and password."""
    return f"Basic {base64.b64encode(f'{user}:{password}'.encode()).decode()}"


def bearer(token: str) -> str:
    """Return the `authorization` header value for a token."""
    return f"Bearer {token}"


def credentials_in(authorization: str) -> tuple[str, bytes] | None:
    """Parse an `authorization` header into the user and the password or token; None if it is malformed."""
    scheme, _, value = authorization.partition(" ")
    if scheme.lower() == "bearer":
        return (user, value.encode()) if (user := user_of(value)) else None
    if scheme.lower() != "basic":
        return None
    try:
        name, _, password = base64.b64decode(value, validate=True).partition(b":")
        user = name.decode()
    except ValueError:
        return None
    # HMAC pads its key with zeros: "secret\0" would pass for "secret".
    is_password = 0 < len(password) <= PASSWORD_BYTES_MAX and b"\0" not in password
    return (user, password) if is_name(user) and is_password else None
