"""Limits the memory of the requests that a node holds, across all client listeners. No I/O.

A listener charges a request before it reads the body, and releases the charge with the response. That covers
the time in which the request is queued, forwarded or replicated. While a charge waits, nothing more is read
from its sender. A request is charged as a whole, so half-received requests never wait for each other.

The budget is split into pools, so that one kind of request cannot starve another. Raft's port uses none.
"""

from __future__ import annotations

import asyncio
import enum
import logging
from collections import Counter
from typing import Final, Protocol

logger = logging.getLogger(__name__)

# The largest small request. A connection may also buffer this much of a request before it is charged, so
# merely announcing a request reserves nothing.
SMALL_BYTES: Final = 64 * 1024
_OVERHEAD_BYTES: Final = 256  # per request, so that the number of empty ones is bounded too

# These times are counted in ticks, and only while others wait. A pause of the node is held against nobody.
TICK_S: Final = 0.25
IDLE_S: Final = 0.5  # until an expected request loses its reservation
STALLED_S: Final = 3.0  # for the next SMALL_BYTES of a request; it allows for several TCP retransmissions
STUCK_S: Final = 10.0  # until a pool that admits nothing drops the sender that holds most of it


class Sender(Protocol):
    """The connection or call from which requests are read."""

    @property
    def peer(self) -> str:
        """The client's address."""

    def on_granted(self) -> None:
        """Schedule reading to resume, because a charge no longer waits."""

    def abort(self) -> None:
        """Close the connection immediately."""


class Awaiting(enum.Enum):
    """What the node needs from the sender of a charged request."""

    START = enum.auto()  # the request is only expected, and its size is an estimate
    REST = enum.auto()


class Charge:
    """One request's part of a pool. It waits if it does not fit, or if others wait."""

    __slots__ = ("_arrived", "awaiting", "is_waiting", "pool", "quiet_s", "sender", "size")

    def __init__(self, pool: Pool, size: int, sender: Sender) -> None:
        self.pool = pool
        self.size = size + _OVERHEAD_BYTES
        self.sender = sender
        self.awaiting: Awaiting | None = None
        self.quiet_s = 0.0
        self._arrived = 0
        self.is_waiting = False
        pool.add(self)

    def note_progress(self, size: int) -> None:
        """Record that `size` more bytes of the request have arrived."""
        self._arrived += size
        if self._arrived >= SMALL_BYTES:
            self._arrived = 0
            self.quiet_s = 0.0

    def correct(self, size: int, pool: Pool) -> None:
        """Charge `pool` for memory that is in use, instead of an estimate, even above its limit."""
        before = self.pool
        before.remove(self)
        self.pool = pool
        self.size = size + _OVERHEAD_BYTES
        pool.hold(self)
        if before.waiting:
            before.grant()

    def overdraws(self, most_bytes: int) -> bool:
        """Return whether this is a large request that takes its pool above `most_bytes`, with others."""
        return SMALL_BYTES < self.size < self.pool.used_bytes and self.pool.used_bytes > most_bytes

    def release(self) -> None:
        """Return the bytes, or stop waiting for them. It is idempotent."""
        pool = self.pool
        pool.remove(self)
        if pool.waiting:
            pool.grant()


class Pool:
    """A part of the budget. It grants charges in order of arrival, and one above its limit runs alone."""

    def __init__(self, limit_bytes: int, *, alternates: bool = False) -> None:
        """With `alternates`, every second grant goes to the newest charge, which thus passes a backlog."""
        self._alternates = alternates
        self._grant_count = 0
        self.limit_bytes = limit_bytes
        self.used_bytes = 0
        self.waiting: dict[Charge, None] = {}  # oldest first
        self._held: dict[Charge, None] = {}
        self._stuck_s = 0.0
        self._timer: asyncio.TimerHandle | None = None

    def add(self, charge: Charge) -> None:
        if not self.waiting and self._fits(charge):
            self.hold(charge)
            return
        charge.is_waiting = True
        self.waiting[charge] = None
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(TICK_S, self._on_timer)

    def hold(self, charge: Charge) -> None:
        self._held[charge] = None
        self.used_bytes += charge.size

    def remove(self, charge: Charge) -> None:
        if charge in self._held:
            del self._held[charge]
            self.used_bytes -= charge.size
        else:
            self.waiting.pop(charge, None)

    def grant(self) -> None:
        """Admit the waiting charges that fit now."""
        while self.waiting and self._fits(charge := self._next()):
            del self.waiting[charge]
            charge.is_waiting = False
            self.hold(charge)
            self._stuck_s = 0.0
            self._grant_count += 1
            charge.sender.on_granted()

    def _next(self) -> Charge:
        if self._alternates and self._grant_count % 2:
            return next(reversed(self.waiting))
        return next(iter(self.waiting))

    def _fits(self, charge: Charge) -> bool:
        return self.used_bytes + charge.size <= self.limit_bytes or not self._held

    def _on_timer(self) -> None:
        self._timer = None
        if self.waiting:
            self._timer = asyncio.get_running_loop().call_later(TICK_S, self._on_timer)
            self.tick()

    def tick(self) -> None:
        """Take memory back from senders that do not use it. It runs every TICK_S while charges wait."""
        for charge in [each for each in self._held if each.awaiting is not None]:
            charge.quiet_s += TICK_S
            if charge.awaiting is Awaiting.START and charge.quiet_s >= IDLE_S:
                self.remove(charge)
            elif charge.quiet_s >= STALLED_S:
                _drop(charge.sender, "it stalled in the middle of a request")
        if not self._held:
            self._halve_estimates()
        self._stuck_s += TICK_S
        self.grant()
        if self._stuck_s >= STUCK_S:
            self._stuck_s = 0.0
            self._drop_largest()

    def _halve_estimates(self) -> None:
        """Admit twice as many after a round of idle streams, so that a thousand of them pass in seconds."""
        for charge in self.waiting:
            if charge.awaiting is Awaiting.START:
                charge.size //= 2

    def _drop_largest(self) -> None:
        held: Counter[Sender] = Counter()
        for charge in self._held:
            if charge.awaiting is None:
                held[charge.sender] += charge.size
        for sender, size in held.most_common(1):
            if size > SMALL_BYTES:
                _drop(sender, f"its requests of {size} bytes do not finish")


def _drop(sender: Sender, why: str) -> None:
    logger.warning("disconnecting %s: %s, and other requests are waiting for memory", sender.peer, why)
    sender.abort()


class RequestBudget:
    """Accounts for the requests of one node. Used only on the event loop."""

    def __init__(self, limit_bytes: int) -> None:
        self.limit_bytes = limit_bytes
        self.large = Pool(limit_bytes // 2)
        self.small = Pool(limit_bytes // 4)
        # For gRPC writes without an estimate, where a small writer looks like a bulk producer.
        self.unsized = Pool(limit_bytes // 4, alternates=True)
        self._pools = self.large, self.small, self.unsized

    @property
    def used_bytes(self) -> int:
        """The bytes of the requests in memory, and those reserved for requests that are being read."""
        return sum(pool.used_bytes for pool in self._pools)

    @property
    def waiting_count(self) -> int:
        """How many connections and gRPC calls are not read for lack of memory."""
        return sum(len(pool.waiting) for pool in self._pools)

    def is_wanted(self, size: int) -> bool:
        """Return whether others wait for the memory that a request of this size holds."""
        if size <= SMALL_BYTES:
            return bool(self.small.waiting)
        return bool(self.large.waiting or self.unsized.waiting)

    def pool_for(self, size: int) -> Pool:
        return self.small if size <= SMALL_BYTES else self.large

    def charge(self, size: int, sender: Sender) -> Charge:
        """Charge a request. If the result `is_waiting`, read nothing until `sender.on_granted` is called."""
        return Charge(self.pool_for(size), size, sender)
