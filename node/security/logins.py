"""Checks passwords and tokens against the SCRAM verifiers in the replicated state.

- Passwords are hashed in a single thread, so logins use at most one core and never block the event loop.
- An unknown user gets the same delay, rate limits and error as a wrong password.
- gRPC sends the password with every call, so a successful login is cached per connection. A cache per user
  would let an attacker test guesses against it without the rate limit.
"""

from __future__ import annotations

import asyncio
import hashlib
import hmac
import ipaddress
import math
import os
import time
from collections import OrderedDict
from concurrent.futures import ThreadPoolExecutor
from typing import Final, NamedTuple
from urllib.parse import unquote

from quorumlog.node.logs.audit import audit
from quorumlog.node.raft_group.refusal import Refusal
from quorumlog.node.security.access import Principal
from quorumlog.node.security.grants import Grants
from quorumlog.proto import entry_pb2
from quorumlog.proto.identity import Identity
from quorumlog.proto.login import scram
from quorumlog.proto.login.authorization import credentials_in
from quorumlog.proto.reason import Reason

WAITING_MAX: Final = 256  # checks that wait for the thread
CONNECTIONS_MAX: Final = 8192  # the number of connections with a cached login

_WRONG: Final = "wrong user, password or token"
_MISSING: Final = "expected a user and password, or a token"
_TOO_MANY: Final = "too many login attempts; try again in a second"
_DECOY: Final = entry_pb2.ScramVerifier(
    mechanism=scram.SHA_256,
    salt=bytes(scram.SALT_BYTES_MIN),
    iterations=scram.ITERATIONS_MAX,
    stored_key=bytes(32),
)

REMEMBERED_MAX: Final = 20_000


class Limit(NamedTuple):
    """A rate limit for failed logins: `burst` failures at once, and then one every `pause_s` seconds."""

    burst: int
    pause_s: float


OF_USER: Final = Limit(20, 1.0)  # per user and address
# Higher, so that one program with an old password does not block others on its host.
OF_ADDRESS: Final = Limit(100, 0.1)


class LoginRateLimiter:
    """Limits how fast passwords can be guessed.

    Limits are per source address, because a limit per user alone would let anyone lock that user out. An
    attempt counts as a failure until it succeeds, so parallel guesses gain nothing.
    """

    def __init__(self) -> None:
        # When each key's failures expire; least recently used first.
        self._forgiven_s: OrderedDict[str, float] = OrderedDict()

    def begin(self, peer: str, user: str, now_s: float) -> bool:
        """Count a login attempt. Return False if it exceeds the rate limit and must be rejected."""
        forgiven_s = {}
        for key, limit in _limits(peer, user).items():
            owed_s = max(0.0, self._forgiven_s.get(key, now_s) - now_s)
            if round(owed_s / limit.pause_s, 3) > limit.burst - 1:
                return False
            forgiven_s[key] = now_s + owed_s + limit.pause_s
        for key, moment_s in forgiven_s.items():
            self._forgiven_s[key] = moment_s
            self._forgiven_s.move_to_end(key)
        while len(self._forgiven_s) > REMEMBERED_MAX:
            self._forgiven_s.popitem(last=False)
        return True

    def succeeded(self, peer: str, user: str) -> None:
        """Take a successful login off the count of attempts. Earlier failures still count."""
        for key, limit in _limits(peer, user).items():
            if key in self._forgiven_s:
                self._forgiven_s[key] -= limit.pause_s


def _limits(peer: str, user: str) -> dict[str, Limit]:
    source = _source(peer)
    return {source: OF_ADDRESS, f"{source} {user}": OF_USER}


def _source(peer: str) -> str:
    """Return the key by which a peer's logins are rate-limited: its IPv4 address, or its IPv6 /64 prefix."""
    host = unquote(peer).partition(":")[2].rpartition(":")[0].strip("[]")
    try:
        address = ipaddress.IPv6Address(host)
    except ValueError:
        return host
    return str(address.ipv4_mapped or address.packed[:8].hex())


class _Login(NamedTuple):
    fingerprint: bytes  # a hash of the authorization header
    check: asyncio.Task[Principal | None]


class Challenge(NamedTuple):
    """The state of a SCRAM login in progress. An unknown user gets dummy credentials that always fail."""

    user: entry_pb2.User | None
    verifier: entry_pb2.ScramVerifier


class Logins:
    """Authenticates users by password, token or SCRAM. Called from the event loop."""

    def __init__(self, grants: Grants) -> None:
        self._grants = grants
        self._attempts = LoginRateLimiter()
        self._clock = time.monotonic
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="login")
        self._key = os.urandom(32)
        self._by_peer: OrderedDict[str, _Login] = OrderedDict()
        self._waiting: set[asyncio.Task[Principal | None]] = set()

    async def authenticate(self, authorization: str, peer: str) -> Principal:
        """Authenticate a user by password or token. Raises Refusal (UNAUTHENTICATED, BUSY, NOT_CAUGHT_UP)."""
        fingerprint = hashlib.blake2s(authorization.encode(errors="replace"), key=self._key).digest()
        login = self._by_peer.pop(peer, None)
        if login is None or login.fingerprint != fingerprint or not self._still_counts(login):
            login = _Login(fingerprint, self._begin(authorization, peer))
        self._by_peer[peer] = login
        if len(self._by_peer) > CONNECTIONS_MAX:
            self._by_peer.popitem(last=False)
        return _valid(await asyncio.shield(login.check))  # other calls may wait for it, too

    def challenge(self, name: str, mechanism: str, peer: str) -> Challenge:
        """Begin a SCRAM exchange. Raises Refusal (BUSY, NOT_CAUGHT_UP)."""
        user = self._grants.user(name)
        if not self._attempts.begin(peer, name[:249], self._clock()):
            raise Refusal(Reason.BUSY, _TOO_MANY)
        for verifier in user.verifiers if user is not None else ():
            if verifier.mechanism == mechanism:
                return Challenge(user, verifier)
        # The same salt at every node and attempt, as a real user has.
        salt = hmac.digest(self._grants.users_secret(), f"{mechanism} {name}".encode(), "sha256")
        decoy = entry_pb2.ScramVerifier(
            mechanism=mechanism, salt=salt[: scram.SALT_BYTES_MIN], iterations=scram.ITERATIONS_MAX
        )
        return Challenge(None, decoy)

    def check_proof(self, challenge: Challenge, transcript: bytes, proof: bytes, peer: str) -> Principal:
        """End a SCRAM exchange, and return the user. Raises Refusal (UNAUTHENTICATED)."""
        return _valid(
            self._outcome(challenge.user, scram.proves(challenge.verifier, transcript, proof), peer)
        )

    def close(self) -> None:
        """Cancel the pending password checks, and stop the hashing thread."""
        for check in self._waiting:
            check.cancel()
        self._thread.shutdown(cancel_futures=True)

    def _still_counts(self, login: _Login) -> bool:
        if not login.check.done():
            return True
        principal = login.check.result()
        if principal is None:
            return False
        user = self._grants.user(principal.identity.name)
        return user is not None and user.version == principal.identity.user_version

    def _begin(self, authorization: str, peer: str) -> asyncio.Task[Principal | None]:
        """Start checking a password. Rate-limited attempts raise BUSY, and are kept out of the audit log."""
        credentials = credentials_in(authorization)
        if credentials is None:
            if self._attempts.begin(peer, "", self._clock()):
                audit("login_failed", is_denied=True, peer=peer, why=_MISSING)
            raise Refusal(Reason.UNAUTHENTICATED, _MISSING)
        name, password = credentials
        user = self._grants.user(name)
        if len(self._waiting) >= WAITING_MAX or not self._attempts.begin(peer, name, self._clock()):
            raise Refusal(Reason.BUSY, _TOO_MANY)
        check = asyncio.create_task(self._check(user, password, peer))
        self._waiting.add(check)
        check.add_done_callback(self._waiting.discard)
        return check

    async def _check(self, user: entry_pb2.User | None, password: bytes, peer: str) -> Principal | None:
        verifier = _DECOY if user is None else min(user.verifiers, key=lambda each: each.mechanism)
        loop = asyncio.get_running_loop()
        return self._outcome(
            user, await loop.run_in_executor(self._thread, scram.matches, verifier, password), peer
        )

    def _outcome(self, user: entry_pb2.User | None, is_right: bool, peer: str) -> Principal | None:
        if not is_right or user is None:
            # An unknown name is not logged: it may be a password in the wrong field.
            audit("login_failed", is_denied=True, caller=user.name if user else "", peer=peer, why=_WRONG)
            return None
        self._attempts.succeeded(peer, user.name)
        return Principal(Identity(user.name, user_version=user.version), user.expires_ms / 1000 or math.inf)


def _valid(principal: Principal | None) -> Principal:
    if principal is None:
        raise Refusal(Reason.UNAUTHENTICATED, _WRONG)
    if time.time() >= principal.expires_s:
        raise Refusal(Reason.UNAUTHENTICATED, f"the token of {principal.identity} has expired")
    return principal
