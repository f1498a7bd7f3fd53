"""Leaves a silent node as soon as another one responds.

On a slow network every node is silent for seconds, so the links give up on one only after about 5 s. If
another node responds meanwhile, the network is not the cause. Reads then resume elsewhere, and so do the
calls that need a leader, if the others have elected one.
"""

from __future__ import annotations

import asyncio
from typing import Final

from quorumlog.client.connection.discovery import first_status
from quorumlog.client.connection.endpoints import Endpoints
from quorumlog.client.connection.link import Abandon
from quorumlog.client.connection.reaching import FetchStatus
from quorumlog.client.connection.stale_reads import is_current
from quorumlog.proto.tasks import spawn

_RESPONSE_S: Final = 0.5


class SilentNodes:
    """Asks the other nodes about each one that a link suspects, one request at a time."""

    def __init__(self, endpoints: Endpoints, fetch_status: FetchStatus) -> None:
        self._endpoints = endpoints
        self._fetch_status = fetch_status
        self._checks: dict[str, asyncio.Task[None]] = {}

    def suspect(self, address: str, abandon: Abandon) -> None:
        """Check a node that has not answered a keepalive."""
        if address not in self._checks:
            check = self._checks[address] = spawn(self._check(address, abandon))
            check.add_done_callback(lambda _: self._checks.pop(address))

    async def close(self) -> None:
        """Cancel the running checks."""
        checks = list(self._checks.values())
        for check in checks:
            check.cancel()
        await asyncio.gather(*checks, return_exceptions=True)

    async def _check(self, address: str, abandon: Abandon) -> None:
        others = [each.address for each in self._endpoints if each.address != address]
        found = await first_status(
            self._fetch_status, others, _RESPONSE_S, lambda _, status: is_current(status)
        )
        if found is not None:
            abandon(self._endpoints.node_at(address) not in ("", found[1].leader_id))
