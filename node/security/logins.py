"""Checks passwords and tokens against the SCRAM verifiers in the replicated state.

- Passwords are hashed in a single thread, so logins use at most one core and never block the event loop.
- The attempts of one address are checked in turn, and each meets the rate limit when its turn comes. So a
  burst of right passwords succeeds, and a burst of guesses stops at the limit.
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
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Final, NamedTuple, TypeAlias
from urllib.parse import unquote

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.logs.audit import audit
from quorumlog.node.security.access import Principal
from quorumlog.node.security.grants import Grants
from quorumlog.proto import entry_pb2
from quorumlog.proto.grpc_names import host_of
from quorumlog.proto.identity import Identity
from quorumlog.proto.login import scram
from quorumlog.proto.login.authorization import credentials_in
from quorumlog.proto.reason import Reason
from quorumlog.proto.tasks import spawn

WAITING_PER_SOURCE_MAX: Final = 256  # pending attempts of one address: a few seconds of hashing
WAITING_MAX: Final = 3 * WAITING_PER_SOURCE_MAX  # of all addresses, so that one cannot lock the others out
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
    host = host_of(unquote(peer).partition(":")[2])
    try:
        address = ipaddress.IPv6Address(host)
    except ValueError:
        return host
    return str(address.ipv4_mapped or address.packed[:8].hex())


_Check: TypeAlias = asyncio.Task[Principal | Refusal]


class _Login(NamedTuple):
    fingerprint: bytes  # a hash of the authorization header
    check: _Check


class Challenge(NamedTuple):
    """The state of a SCRAM login in progress. An unknown user gets dummy credentials that always fail."""

    name: str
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
        self._waiting: dict[_Check, str] = {}  # with their source addresses, oldest first

    async def authenticate(self, authorization: str, peer: str) -> Principal:
        """Authenticate a user by password or token. Raises Refusal (UNAUTHENTICATED, BUSY, NOT_CAUGHT_UP)."""
        fingerprint = hashlib.blake2s(authorization.encode(errors="replace"), key=self._key).digest()
        login = self._by_peer.pop(peer, None)
        if login is None or login.fingerprint != fingerprint or not self._still_counts(login):
            login = _Login(fingerprint, self._begin(authorization, peer))
        self._by_peer[peer] = login
        if len(self._by_peer) > CONNECTIONS_MAX:
            self._by_peer.popitem(last=False)
        outcome = await asyncio.shield(login.check)  # other calls may wait for it, too
        if isinstance(outcome, Refusal) and self._by_peer.get(peer) is login:
            del self._by_peer[peer]
        return _valid(outcome)

    def challenge(self, name: str, mechanism: str) -> Challenge:
        """Begin a SCRAM exchange. Only its proof counts as an attempt. Raises Refusal (NOT_CAUGHT_UP)."""
        user = self._grants.user(name)
        for verifier in user.verifiers if user is not None else ():
            if verifier.mechanism == mechanism:
                return Challenge(name, user, verifier)
        # The same salt at every node and attempt, as a real user has.
        salt = hmac.digest(self._grants.users_secret(), f"{mechanism} {name}".encode(), "sha256")
        decoy = entry_pb2.ScramVerifier(
            mechanism=mechanism, salt=salt[: scram.SALT_BYTES_MIN], iterations=scram.ITERATIONS_MAX
        )
        return Challenge(name, None, decoy)

    async def check_proof(
        self, challenge: Challenge, transcript: bytes, proof: bytes, peer: str
    ) -> Principal:
        """End a SCRAM exchange, and return the user. Raises Refusal (UNAUTHENTICATED, BUSY)."""
        verify = partial(scram.proves, challenge.verifier, transcript, proof)
        return _valid(await asyncio.shield(self._enqueue(challenge.name, challenge.user, verify, peer)))

    def close(self) -> None:
        """Cancel the pending password checks, and stop the hashing thread."""
        for check in self._waiting:
            check.cancel()
        self._thread.shutdown(cancel_futures=True)

    def _still_counts(self, login: _Login) -> bool:
        if not login.check.done():
            return True
        principal = login.check.result()
        if isinstance(principal, Refusal):
            return False
        user = self._grants.user(principal.identity.name)
        return user is not None and user.version == principal.identity.user_version

    def _begin(self, authorization: str, peer: str) -> _Check:
        """Start checking a password."""
        credentials = credentials_in(authorization)
        if credentials is None:
            if self._attempts.begin(peer, "", self._clock()):
                audit("login_failed", is_denied=True, peer=peer, why=_MISSING)
            raise Refusal(Reason.UNAUTHENTICATED, _MISSING)
        name, password = credentials
        user = self._grants.user(name)
        verifier = _DECOY if user is None else min(user.verifiers, key=lambda each: each.mechanism)
        return self._enqueue(name, user, partial(scram.matches, verifier, password), peer)

    def _enqueue(
        self, name: str, user: entry_pb2.User | None, verify: Callable[[], bool], peer: str
    ) -> _Check:
        """Queue an attempt behind the others from its address. Raises Refusal (BUSY) if too many wait."""
        source = _source(peer)
        ahead = [check for check, each in self._waiting.items() if each == source]
        if len(ahead) >= WAITING_PER_SOURCE_MAX or len(self._waiting) >= WAITING_MAX:
            raise Refusal(Reason.BUSY, _TOO_MANY)
        check = spawn(self._check(name, user, verify, peer, ahead[-1] if ahead else None))
        self._waiting[check] = source
        check.add_done_callback(self._waiting.pop)
        return check

    async def _check(
        self,
        name: str,
        user: entry_pb2.User | None,
        verify: Callable[[], bool],
        peer: str,
        after: _Check | None,
    ) -> Principal | Refusal:
        """Verify one attempt. A refusal is returned, not raised, because its caller may have disconnected."""
        if after is not None:
            await asyncio.wait([after])
        if not self._attempts.begin(peer, name[:249], self._clock()):
            return Refusal(Reason.BUSY, _TOO_MANY)  # not audited, or anyone could flood the audit log
        if not await asyncio.get_running_loop().run_in_executor(self._thread, verify) or user is None:
            # An unknown name is not logged: it may be a password in the wrong field.
            audit("login_failed", is_denied=True, caller=user.name if user else "", peer=peer, why=_WRONG)
            return Refusal(Reason.UNAUTHENTICATED, _WRONG)
        self._attempts.succeeded(peer, user.name)
        return Principal(Identity(user.name, user_version=user.version), user.expires_ms / 1000 or math.inf)


def _valid(outcome: Principal | Refusal) -> Principal:
    if isinstance(outcome, Refusal):
        raise outcome
    if time.time() >= outcome.expires_s:
        raise Refusal(Reason.UNAUTHENTICATED, f"the token of {outcome.identity} has expired")
    return outcome
