"""The initial connection: races the endpoints, with retries, and reports why each one fails."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import TypeAlias

from quorumlog.client.base import causes as known_causes
from quorumlog.client.base import errors
from quorumlog.client.base.errors import Attempt, QuorumlogError
from quorumlog.client.base.retries import Backoff
from quorumlog.client.connection.targets import SILENCE_S
from quorumlog.client.connection.tls import Tls
from quorumlog.proto import service_pb2
from quorumlog.proto.tasks import spawn

# The backoff between probes of an endpoint, which may still be starting.
_BACKOFF = Backoff(first_s=0.05, most_s=0.5)

# The minimum timeout of a probe, even near the deadline. Loopback responds faster than this.
MIN_LOOK_S = 0.05

# Permanent failures. After any other, a node is retried until the deadline.
_FINAL_CAUSES = (known_causes.TLS_FAILED, known_causes.NOT_GRPC)

# Requests the status of the node at an address, with a timeout in seconds. Raises QuorumlogError.
FetchStatus: TypeAlias = Callable[[str, float], Awaitable[service_pb2.StatusResponse]]


async def reach(
    fetch_status: FetchStatus,
    random: Callable[[], float],
    addresses: list[str],
    timeout_s: float,
    require_leader: bool,
) -> None:
    """Return as soon as one node responds and, with `require_leader`, knows the leader.

    After `timeout_s`, raises ConnectionFailed, NoLeader if nodes respond but know no leader, or an error that
    all nodes share (Unsupported, Unauthenticated). The error lists each endpoint and its failure.
    """
    deadline_s = time.monotonic() + timeout_s
    causes: dict[str, QuorumlogError] = {}
    has_failed = asyncio.Event()

    async def ask(address: str) -> bool:
        if address != addresses[0]:  # a healthy first node spares the others a connection from every client
            with suppress(TimeoutError):
                async with asyncio.timeout(min(SILENCE_S, timeout_s / 8)):
                    await has_failed.wait()
        return await _ask(fetch_status, random, address, deadline_s, causes, require_leader, has_failed)

    asking = {spawn(ask(address)) for address in addresses}
    try:
        while asking:
            done, asking = await asyncio.wait(asking, return_when=asyncio.FIRST_COMPLETED)
            if any(task.result() for task in done):
                return
    finally:
        for task in asking:
            task.cancel()
        await asyncio.gather(*asking, return_exceptions=True)
    raise _failure(causes, addresses, timeout_s)


def tls_hint(tls: Tls | None, error: QuorumlogError) -> str:
    """Return how the client's TLS settings may explain a failure to connect, or ""."""
    if tls is None and any(each.cause == known_causes.CLOSED_BY_PEER for each in error.attempts):
        return "a node that uses TLS closes plaintext connections: pass tls=Tls(ca, cert, key)"
    if tls is None or tls.cert or not isinstance(error, errors.ConnectionFailed):
        return ""
    if tls.user or tls.token:
        return "to use a password or token, connect to a node's login.listen address"
    return "a CA alone is enough only for a proxy: a node needs a client certificate, password or token"


async def _ask(
    fetch_status: FetchStatus,
    random: Callable[[], float],
    address: str,
    deadline_s: float,
    causes: dict[str, QuorumlogError],
    require_leader: bool,
    has_failed: asyncio.Event,
) -> bool:
    """Poll a node's status until it is usable. On failure, store the error in `causes` and return False."""
    failures = 0
    while failures == 0 or time.monotonic() < deadline_s:
        try:
            status = await fetch_status(address, max(MIN_LOOK_S, deadline_s - time.monotonic()))
            if status.leader_id or not require_leader:
                return True
            causes[address] = errors.NoLeader("", attempts=[Attempt(address, _no_leader(status))])
        except QuorumlogError as error:
            # A timeout at the deadline says less than an earlier error.
            if address not in causes or not isinstance(error, errors.Timeout):
                causes[address] = error
        has_failed.set()
        if _is_final(causes[address]):
            return False
        failures += 1
        pause_s = _BACKOFF.pause_s(failures, random)
        await asyncio.sleep(min(pause_s, max(0.0, deadline_s - time.monotonic())))
    return False


def _no_leader(status: service_pb2.StatusResponse) -> str:
    about = [f"{node.role} in term {status.term}" for node in status.nodes]
    about += [f"not voting: {node.not_voting}" for node in status.nodes if node.not_voting]
    return f"no known leader ({'; '.join(about)})"


def _is_final(error: QuorumlogError) -> bool:
    cause = error.attempts[-1].cause if error.attempts else ""
    return not error.retriable or cause.startswith(_FINAL_CAUSES)  # by text: only to fail sooner


def _failure(causes: Mapping[str, QuorumlogError], addresses: list[str], timeout_s: float) -> QuorumlogError:
    attempts = [attempt for address in addresses for attempt in causes[address].attempts]
    kinds = {type(error) for error in causes.values()}
    foreign_servers = [error for error in causes.values() if isinstance(error, errors.WrongCluster)]
    if foreign_servers:
        return errors.WrongCluster(foreign_servers[0].message, attempts=attempts)
    if errors.NoLeader in kinds:
        return errors.NoLeader(f"the cluster has no leader; waited {timeout_s:g} s", attempts=attempts)
    (first, *_) = causes.values()
    if len(kinds) == 1 and not first.retriable:
        return type(first)(first.message, attempts=attempts, hint=first.hint)
    waited = "" if all(map(_is_final, causes.values())) else f" within {timeout_s:g} s"
    return errors.ConnectionFailed(f"no node responded{waited}", attempts=attempts)
