"""Write: a request that only the leader can do."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Protocol

from quorumlog.node.service.call import Call, StreamCall


@dataclass(frozen=True, slots=True)
class Write:
    """One request. `apply` does it on this node within the given seconds."""

    method: str  # its full name, such as /quorumlog.v1.Log/Produce
    raw: bytes
    call: Call
    timeout_s: float
    apply: Callable[[float], Awaitable[bytes]]


class WriteRouter(Protocol):
    """Finds the leader: this node, or another that gets the request's bytes. See node/peers/router.py."""

    async def submit(self, write: Write) -> bytes:
        """Return the response. Raises what `apply` raises, or the leader's refusal."""

    async def relay(self, method: str, call: StreamCall, connect_s: float) -> bool:
        """Connect a stream with the leader until it ends; return False at once if this node leads."""
