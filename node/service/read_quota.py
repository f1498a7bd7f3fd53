"""ReadQuota: the only code that charges a client's quota of bytes read. tools/lint.py checks that."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from quorumlog.node.requests.throttle import READING, Throttle


@dataclass(slots=True)
class ReadQuota:
    """One client's read quota. A reader that learns its size late passes with 0, and then calls `owe`."""

    _throttle: Throttle
    _owner: Callable[[], str]  # called only if a quota is set, because gRPC has to look the address up

    @property
    def is_exceeded(self) -> bool:
        """Whether the client has to wait before it reads more."""
        return self._throttle.is_active and self._throttle.debt_s(self._owner(), READING) > 0

    @property
    def burst_bytes(self) -> int:
        """How much an idle client may read at once; 0 if it has no quota."""
        return self._throttle.burst(self._owner(), READING)

    async def allow(self, size: int = 0) -> int:
        """Charge a unary call, and return the milliseconds that it waited. Raises Refusal (BUSY)."""
        return await self._throttle.allow(self._owner(), READING, size) if self._throttle.is_active else 0

    async def wait(self, size: int = 0) -> int:
        """Charge a stream, which is only slowed down. Return the milliseconds that it waited."""
        return await self._throttle.wait(self._owner(), READING, size) if self._throttle.is_active else 0

    def owe(self, size: int) -> None:
        """Charge bytes that are sent without a wait. They delay the client's next read."""
        if self._throttle.is_active:
            self._throttle.owe(self._owner(), READING, size)

    def owe_through(self, charge: Callable[[str, int], None], size: int) -> None:
        """Like `owe`, for a protocol that delays the next read itself, as Kafka's does by muting."""
        charge(READING, size)
