"""SASL authentication with PLAIN or SCRAM (RFC 5802, without channel binding)."""

from __future__ import annotations

import base64
import re
import secrets
from typing import Final

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.security.access import Principal
from quorumlog.node.security.logins import Challenge, Logins
from quorumlog.proto.login import scram
from quorumlog.proto.login.authorization import basic
from quorumlog.proto.reason import Reason

PLAIN: Final = "PLAIN"

_CLIENT_FIRST: Final = re.compile(r"([ny],(?:a=([^,]*))?,)(n=([^,]+),r=([^,]+)(?:,.*)?)", re.DOTALL)
_CLIENT_FINAL: Final = re.compile(r"(c=([^,]*),r=([^,]+)(?:,.*)?),p=([A-Za-z0-9+/=]+)", re.DOTALL)


class Sasl:
    """The state of one Kafka connection's SASL authentication. A connection may try only once."""

    def __init__(self, logins: Logins | None, peer: str) -> None:
        """Start a SASL exchange. `logins` verifies passwords; it is None if password logins are off."""
        self.mechanisms = [] if logins is None else [PLAIN, *scram.HASHES]
        self.mechanism = ""  # from the handshake
        self.user: Principal | None = None
        self.has_failed = False
        self.is_verifying = False  # the client waits for this node
        self._logins = logins
        self._peer = peer
        self._challenge: Challenge | None = None
        self._header = self._nonce = self._transcript = ""

    async def step(self, message: bytes) -> bytes:
        """Take the client's next message and return the server's. Raises Refusal."""
        logins = self._logins
        assert logins is not None, "a SASL exchange requires password logins to be enabled"
        self.is_verifying = True
        try:
            if self.mechanism == PLAIN:
                return await self._plain(logins, message.decode())
            if self._challenge is None:
                return self._first(logins, message.decode()).encode()
            return (await self._final(logins, self._challenge, message.decode())).encode()
        except ValueError:
            raise Refusal(Reason.UNAUTHENTICATED, f"not a valid {self.mechanism} message") from None
        finally:
            self.is_verifying = False

    async def _plain(self, logins: Logins, message: str) -> bytes:
        acting_as, user, password = message.split("\0")
        if acting_as not in ("", user) or ":" in user:
            raise ValueError("the SASL authorization id differs from the user name")
        self.user = await logins.authenticate(basic(user, password), self._peer)
        return b""

    def _first(self, logins: Logins, message: str) -> str:
        match = _CLIENT_FIRST.fullmatch(message)
        if match is None or match[2] not in (None, "", match[4]):
            raise ValueError("invalid client-first message")
        name = match[4].replace("=2C", ",").replace("=3D", "=")
        self._challenge = logins.challenge(name, self.mechanism)
        self._header, self._nonce = match[1], match[5] + secrets.token_urlsafe(24)
        verifier = self._challenge.verifier
        response = f"r={self._nonce},s={base64.b64encode(verifier.salt).decode()},i={verifier.iterations}"
        self._transcript = f"{match[3]},{response}"
        return response

    async def _final(self, logins: Logins, challenge: Challenge, message: str) -> str:
        match = _CLIENT_FINAL.fullmatch(message)
        # librdkafka before 2.6.1 prepends its own nonce a second time.
        if (
            match is None
            or not match[3].endswith(self._nonce)
            or base64.b64decode(match[2]).decode() != self._header
        ):
            raise ValueError("invalid client-final message")
        transcript = f"{self._transcript},{match[1]}".encode()
        self.user = await logins.check_proof(challenge, transcript, base64.b64decode(match[4]), self._peer)
        return f"v={base64.b64encode(scram.server_signature(challenge.verifier, transcript)).decode()}"
