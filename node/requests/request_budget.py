"""Limits the memory of the requests that a node holds, across all client listeners.

A listener charges a request before it reads the body, and releases the charge with the response. That covers
the time in which the request is queued, forwarded or replicated. While a charge waits, nothing more is read
from its sender.

The budget is split into pools, so that one kind of request cannot starve another. Raft's port uses none.

Nodes never wait for each other's memory in a cycle, because each kind of request waits only for later kinds:

1. A client's request holds memory here while it waits for the node to which it was forwarded.
2. A forwarded request is never forwarded again. It needs no memory that clients hold: while forwarded
   requests hold less than a quarter of a pool, the oldest one that waits is granted, even above the limit.
3. One node's Status call to another never waits for memory.
4. Raft uses no request memory.

A half-received request is charged as a whole, because only reading it shows whether it is slow. If it is,
and others wait, it moves to the slow lane, which has half of the pool. If that is full, the request is
parked: its charge shrinks to the bytes received, and reading pauses until the slow lane has space. The slow
lane holds whole charges and disregards parked bytes, so half-received requests never wait in a cycle either.

The budget has no I/O or clock of its own. It acts through each `Sender`, and ticks through a `CallLater`.
"""

from __future__ import annotations

import asyncio
import enum
import logging
from collections import Counter
from collections.abc import Callable, Iterable
from typing import Final, Protocol, TypeAlias

logger = logging.getLogger("quorumlog.node.base.request_budget")  # its released name

# The largest small request. A connection may also buffer this much of a request before it is charged, so
# merely announcing a request reserves nothing.
SMALL_BYTES: Final = 64 * 1024
_OVERHEAD_BYTES: Final = 256  # per request, so that the number of empty ones is bounded too

# These times are counted in ticks, and only while others wait. A pause of the node is held against nobody.
TICK_S: Final = 0.25
IDLE_S: Final = 0.5  # until an expected request loses its reservation
STALLED_S: Final = 3.0  # for the next SMALL_BYTES of a request; it allows for several TCP retransmissions
STUCK_S: Final = 10.0  # until a pool that admits nothing drops the sender that holds most of it
ARRIVAL_S: Final = 4.0  # a request is late if its pace needs longer; well below the clients' timeouts
TRIAL_S: Final = 1.0  # of arriving late, until a request is slow; it allows for TCP's slow start

# Forwarded requests only need to keep moving, and their guarantee may come on top of a full pool.
_FORWARDED_SHARE: Final = 1 / 4
# For the slow lane, and again for parked bytes. So the slow requests that filled a pool can all be set aside.
_SLOW_SHARE: Final = 1 / 2
# A parked request keeps this much without a charge. One that waits can have as much, from one socket read.
_UNCHARGED_BYTES: Final = 4 * SMALL_BYTES

CallLater: TypeAlias = Callable[[float, Callable[[], None]], object]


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


class Lane(enum.Enum):
    """How a charge got its memory, if not by waiting in order."""

    OVERTAKING = enum.auto()  # by the guarantee for forwarded requests
    SLOW = enum.auto()
    PARKED = enum.auto()  # it waits for the slow lane, and holds only what it has received


class _Upload:
    """The pace at which a half-received request arrives."""

    __slots__ = ("_age_s", "_late_s", "_received_at_tick", "received")

    def __init__(self) -> None:
        self.received = self._received_at_tick = 0
        self._age_s = self._late_s = 0.0

    @property
    def is_slow(self) -> bool:
        return self._late_s >= TRIAL_S

    def tick(self, size: int) -> None:
        """Silence does not make a request slow, or a pause would put a fast sender behind the slow ones."""
        self._age_s += TICK_S
        if self._received_at_tick < self.received < size * self._age_s / ARRIVAL_S:
            self._late_s += TICK_S
        self._received_at_tick = self.received


class Charge:
    """One request's part of a pool. It waits if it does not fit, if others wait, or if it is parked."""

    __slots__ = (
        "awaiting",
        "is_forwarded",
        "is_waiting",
        "lane",
        "pool",
        "quiet_s",
        "sender",
        "size",
        "upload",
    )

    def __init__(self, pool: Pool, size: int, sender: Sender, is_forwarded: bool = False) -> None:
        self.pool = pool
        self.size = size + _OVERHEAD_BYTES
        self.sender = sender
        self.is_forwarded = is_forwarded
        self.lane: Lane | None = None
        self.awaiting: Awaiting | None = None
        self.quiet_s = 0.0
        self.upload: _Upload | None = None
        self.is_waiting = False
        pool.add(self)

    def note_progress(self, size: int) -> None:
        """Record that `size` more bytes have arrived. Then check `is_waiting`: the charge may be parked."""
        upload = self.upload = self.upload or _Upload()
        if upload.received % SMALL_BYTES + size >= SMALL_BYTES:
            self.quiet_s = 0.0
        upload.received += size
        if self.lane is Lane.PARKED and upload.received + _OVERHEAD_BYTES >= self.size:
            self.correct(self.size - _OVERHEAD_BYTES, self.pool)  # the last read has completed it

    @property
    def is_slow(self) -> bool:
        """Whether the rest of the request arrives too slowly."""
        return self.awaiting is Awaiting.REST and self.upload is not None and self.upload.is_slow

    def correct(self, size: int, pool: Pool) -> None:
        """Charge `pool` for memory that is in use, instead of an estimate, even above its limit."""
        before = self.pool
        before.remove(self)
        self.pool = pool
        self.size = size + _OVERHEAD_BYTES
        pool.hold(self)
        if before.waiting or before.parked:
            before.grant()

    def overdraws(self, most_bytes: int) -> bool:
        """Return whether this is a large request that takes its lane above `most_bytes`, with others.

        Other lanes do not count, or a request would be refused for memory that the pool has granted.
        """
        return self.size > SMALL_BYTES and self.pool.bytes_in(self.lane) > max(self.size, most_bytes)

    def release(self) -> None:
        """Return the bytes, or stop waiting for them. It is idempotent."""
        pool = self.pool
        pool.remove(self)
        if pool.waiting or pool.parked:
            pool.grant()


class Pool:
    """A part of the budget. It grants charges in order of arrival, and one above its limit runs alone.

    "Alone" disregards the lanes. They may never be empty, so waiting for them would starve a large request.
    """

    def __init__(self, limit_bytes: int, call_later: CallLater, *, alternates: bool = False) -> None:
        """With `alternates`, every second grant goes to the newest charge, which thus passes a backlog."""
        self._call_later = call_later
        self._alternates = alternates
        self._grant_count = 0
        self._tick_count = 0
        self.limit_bytes = limit_bytes
        self.used_bytes = 0
        self.waiting: dict[Charge, int] = {}  # oldest first, with the tick at which each arrived
        self._waiting_forwarded: dict[Charge, None] = {}  # these are also in `waiting`
        self.parked: dict[Charge, int] = {}  # oldest first, with the bytes that each holds
        self._held: dict[Charge, None] = {}
        self._forwarded_bytes = 0  # in any lane or none
        self._lane_bytes = dict.fromkeys(Lane, 0)
        self._stuck_s = 0.0
        self._is_ticking = False

    def bytes_in(self, lane: Lane | None) -> int:
        """Return the bytes that a lane holds, or with None, those that were granted in order."""
        if lane is None:
            return self.used_bytes - sum(self._lane_bytes.values())
        return self._lane_bytes[lane]

    def is_wanted(self, for_s: float) -> bool:
        """Return whether a charge has waited for at least this long."""
        arrived = next(iter(self.waiting.values()), None)
        return arrived is not None and (self._tick_count - arrived) * TICK_S >= for_s

    def add(self, charge: Charge) -> None:
        # The comparison saves the usual request a call.
        if not self.waiting and (self.used_bytes + charge.size <= self.limit_bytes or self._fits(charge)):
            self.hold(charge)
        elif charge.is_forwarded and self._may_overtake():
            charge.lane = Lane.OVERTAKING
            self.hold(charge)
        else:
            self._enqueue(charge)

    def _enqueue(self, charge: Charge) -> None:
        charge.is_waiting = True
        self.waiting[charge] = self._tick_count
        if charge.is_forwarded:
            self._waiting_forwarded[charge] = None
        if not self._is_ticking:
            self._is_ticking = True
            self._call_later(TICK_S, self._on_timer)

    def hold(self, charge: Charge) -> None:
        self._held[charge] = None
        self.used_bytes += charge.size
        if charge.is_forwarded:
            self._forwarded_bytes += charge.size
        if charge.lane is not None:
            self._lane_bytes[charge.lane] += charge.size

    def remove(self, charge: Charge) -> None:
        if charge in self._held:
            del self._held[charge]
            self.used_bytes -= charge.size
            if charge.is_forwarded:
                self._forwarded_bytes -= charge.size
            if charge.lane is not None:
                self._lane_bytes[charge.lane] -= charge.size
        elif charge in self.parked:
            self._count_parked(-self.parked.pop(charge))
            charge.lane, charge.is_waiting = None, False
        else:
            charge.is_waiting = False
            self.waiting.pop(charge, None)
            self._waiting_forwarded.pop(charge, None)

    def grant(self) -> None:
        """Admit the waiting charges that fit now."""
        while self.parked and self._fits_slow_lane(charge := next(iter(self.parked))):
            charge.quiet_s = 0.0
            self._admit(charge, Lane.SLOW)
        while self.waiting and self._fits(charge := self._next()):
            self._stuck_s = 0.0
            self._grant_count += 1
            self._admit(charge, None)
        while self._waiting_forwarded and self._may_overtake():
            self._admit(next(iter(self._waiting_forwarded)), Lane.OVERTAKING)
            if not self.waiting:
                self._stuck_s = 0.0

    def _admit(self, charge: Charge, lane: Lane | None) -> None:
        self._move(charge, lane)
        charge.sender.on_granted()

    def _move(self, charge: Charge, lane: Lane | None) -> None:
        self.remove(charge)
        charge.lane = lane
        self.hold(charge)

    def _next(self) -> Charge:
        if self._alternates and self._grant_count % 2:
            return next(reversed(self.waiting))
        return next(iter(self.waiting))

    def _fits(self, charge: Charge) -> bool:
        return self.used_bytes + charge.size <= self.limit_bytes or not self.bytes_in(None)

    def _may_overtake(self) -> bool:
        return self._forwarded_bytes < self.limit_bytes * _FORWARDED_SHARE

    def _fits_slow_lane(self, charge: Charge) -> bool:
        used = self._lane_bytes[Lane.SLOW]
        return used + charge.size <= self.limit_bytes * _SLOW_SHARE or not used

    def _on_timer(self) -> None:
        self._is_ticking = bool(self.waiting or self.parked)
        if self._is_ticking:
            self._call_later(TICK_S, self._on_timer)
            self.tick()

    def tick(self) -> None:
        """Take memory back from senders that do not use it. It runs every TICK_S while charges wait."""
        self._tick_count += 1
        slow_count = sum(each.lane is Lane.SLOW for each in self._held)
        for charge in [each for each in self._held if self._is_timed(each)]:
            # Slow uploads may share one link, so each owes only its part of the lowest rate.
            shares_link = charge.lane is Lane.SLOW and charge.awaiting is Awaiting.REST
            charge.quiet_s += TICK_S / slow_count if shares_link else TICK_S
            if charge.awaiting is Awaiting.START and charge.quiet_s >= IDLE_S:
                self.remove(charge)
            elif charge.awaiting is Awaiting.REST and charge.quiet_s >= STALLED_S:
                _drop(charge.sender, "it stalled in the middle of a request")
            elif charge.quiet_s >= STUCK_S:
                _drop(charge.sender, f"its request of {charge.size} bytes does not finish")
        if self.waiting:
            self._stuck_s += TICK_S
            self._set_slow_aside()
        if not self.bytes_in(None):
            _halve_estimates(self.waiting)
        elif not self._forwarded_bytes:
            _halve_estimates(self._waiting_forwarded)
        self.grant()
        if self._stuck_s >= STUCK_S:
            self._stuck_s = 0.0
            self._drop_largest()

    def _is_timed(self, charge: Charge) -> bool:
        """Return whether others wait for a holder that owes bytes, or for the lane of a large one."""
        if charge.awaiting is not None:
            return bool(self.waiting) or charge.lane is Lane.SLOW
        if charge.lane is None or charge.size <= SMALL_BYTES:
            return False
        return bool(self.parked if charge.lane is Lane.SLOW else self._waiting_forwarded)

    def _set_slow_aside(self) -> None:
        """Move slow requests out of the way. Those with the fewest bytes are parked, which frees the most."""
        slow: dict[Charge, int] = {}
        for charge in self._held:
            if charge.lane is None and charge.awaiting is Awaiting.REST and charge.upload is not None:
                charge.upload.tick(charge.size)
                if charge.is_slow:
                    slow[charge] = charge.upload.received
        for charge in sorted(slow, key=slow.__getitem__, reverse=True):
            if not self.parked and self._fits_slow_lane(charge):
                self._move(charge, Lane.SLOW)
            else:
                self._try_park(charge, slow[charge])

    def _try_park(self, charge: Charge, received: int) -> None:
        """Park a charge if its bytes fit. Otherwise it continues, unless the pool becomes stuck."""
        kept = max(0, received - _UNCHARGED_BYTES)
        fits = self._lane_bytes[Lane.PARKED] + kept <= self.limit_bytes * _SLOW_SHARE
        if fits and received + _OVERHEAD_BYTES < charge.size:  # a streamed request can exceed its charge
            self.remove(charge)
            charge.lane, charge.is_waiting = Lane.PARKED, True
            self.parked[charge] = kept
            self._count_parked(kept)

    def _count_parked(self, size: int) -> None:
        self.used_bytes += size
        self._lane_bytes[Lane.PARKED] += size

    def _drop_largest(self) -> None:
        held: Counter[Sender] = Counter()
        for charge in self._held:
            if charge.lane is None and (charge.awaiting is None or charge.is_slow):
                held[charge.sender] += charge.size
        for sender, size in held.most_common(1):
            if size > SMALL_BYTES:
                _drop(sender, f"its requests of {size} bytes do not finish")


def _halve_estimates(waiting: Iterable[Charge]) -> None:
    """Admit twice as many after a round of idle streams, so that a thousand of them pass in seconds."""
    for charge in waiting:
        if charge.awaiting is Awaiting.START:
            charge.size = max(charge.size // 2, _OVERHEAD_BYTES)


def _on_running_loop(delay_s: float, callback: Callable[[], None]) -> object:
    return asyncio.get_running_loop().call_later(delay_s, callback)


def _drop(sender: Sender, why: str) -> None:
    logger.warning("disconnecting %s: %s, and other requests are waiting for memory", sender.peer, why)
    sender.abort()


class RequestBudget:
    """Accounts for the requests of one node. Used only on the event loop."""

    def __init__(self, limit_bytes: int, call_later: CallLater = _on_running_loop) -> None:
        self.limit_bytes = limit_bytes
        self.large = Pool(limit_bytes // 2, call_later)
        self.small = Pool(limit_bytes // 4, call_later)
        # For gRPC writes without an estimate, where a small writer looks like a bulk producer.
        self.unsized = Pool(limit_bytes // 4, call_later, alternates=True)
        self._pools = self.large, self.small, self.unsized

    @property
    def used_bytes(self) -> int:
        """The bytes of the requests in memory, and those reserved for requests that are being read."""
        return sum(pool.used_bytes for pool in self._pools)

    @property
    def waiting_count(self) -> int:
        """How many connections and gRPC calls are not read for lack of memory."""
        return sum(len(pool.waiting) + len(pool.parked) for pool in self._pools)

    def is_wanted(self, size: int, for_s: float = 0.0) -> bool:
        """Return whether others have waited `for_s` for the memory that a request of this size holds."""
        if size <= SMALL_BYTES:
            return self.small.is_wanted(for_s)
        return self.large.is_wanted(for_s) or bool(self.large.parked) or self.unsized.is_wanted(for_s)

    def has_spare(self, size: int) -> bool:
        """Return whether the pool for requests of this size is less than half full."""
        pool = self.small if size <= SMALL_BYTES else self.large
        return 2 * pool.used_bytes < pool.limit_bytes

    def pool_for(self, size: int) -> Pool:
        return self.small if size <= SMALL_BYTES else self.large

    def charge(self, size: int, sender: Sender, *, is_forwarded: bool = False) -> Charge:
        """Charge a request. If the result `is_waiting`, read nothing until `sender.on_granted` is called."""
        return Charge(self.pool_for(size), size, sender, is_forwarded)
