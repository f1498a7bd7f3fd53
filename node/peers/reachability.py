"""Checks that members' addresses work. Otherwise a wrong address looks like a node that is slow to start.

While a new cluster waits for its members, the nodes log the peer names that DNS cannot resolve. Before adding
a member, the leader connects to it, because a node with a wrong address would remain a learner forever.
"""

from __future__ import annotations

import asyncio
import logging
import socket
from collections.abc import Awaitable, Callable, Mapping
from typing import Final

from quorumlog.node.config.parse import Address
from quorumlog.proto.grpc_names import split_address

logger = logging.getLogger(__name__)

_PAUSE_S: Final = 1.0
_REDIAL_S = 0.2  # the node may still be starting


async def why_unknown(host: str) -> str:
    """Return why a name does not resolve; empty if it does."""
    try:
        await asyncio.get_running_loop().getaddrinfo(host, None)
    except socket.gaierror as error:
        return error.strerror or str(error)
    return ""


async def watch_names(
    members: Mapping[str, Address],
    votes: Callable[[], bool],
    why_unknown: Callable[[str], Awaitable[str]] = why_unknown,
    pause_s: float = _PAUSE_S,
) -> None:
    """Log the member names that do not resolve, until all do or this node becomes a voter."""
    hosts = sorted({address.host for address in members.values() if not address.is_number})
    told: dict[str, str] = {}
    while not votes():
        missing = {host: why for host in hosts if (why := await why_unknown(host))}
        if missing != told:
            names = ", ".join(f"{host} ({why})" for host, why in missing.items())
            known = f"{len(hosts) - len(missing)} of {len(hosts)}"
            if missing:
                logger.warning("resolved the addresses of %s members; waiting for %s", known, names)
            else:
                logger.info("resolved the addresses of %s members", known)
            told = missing
        if not missing:
            return
        await asyncio.sleep(pause_s)


async def why_unreachable(address: str, timeout_s: float) -> str:
    """Return why a peer address is unreachable within the timeout; empty if it is reachable."""
    host, port = split_address(address)
    why = "no response"
    try:
        async with asyncio.timeout(timeout_s):
            while True:
                try:
                    _, writer = await asyncio.open_connection(host, port)
                except OSError as error:
                    why = error.strerror or str(error)
                    await asyncio.sleep(_REDIAL_S)
                    continue
                writer.transport.abort()
                return ""
    except TimeoutError:
        return f"{why} within {timeout_s:.1f} s"
