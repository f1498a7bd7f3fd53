"""Limits the memory of responses that clients have not read yet.

A response counts against the limit from before its records are read from disk until the transport has sent it
or the call has ended.

- When buffer space is low, responses get smaller. When there is none, they wait.
- A slow reader looks stalled while it works through the megabytes that its own gRPC library has buffered. So
  a stream ends with SLOW_READER only if it stalled for the write timeout while others waited for space.
  It ends when its client reads again: earlier would free nothing, as the transport keeps unread responses.
- Only closing the connection frees that memory. The node closes the connection that has been stalled longest
  when other responses wait for space, or when too many have exceeded the write timeout.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable
from typing import Final

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.signal import Signal
from quorumlog.proto.reason import Reason

logger = logging.getLogger("quorumlog.node.service.response_budget")  # its released name

SHARE_BYTES_MIN: Final = 16 * 1024
# One response may take this fraction of the free space: many slow readers get smaller messages.
_SHARE: Final = 1 / 8
# Overdue responses that the node tolerates: an application may be slow without harm.
_OVERDUE_MAX: Final = 64
# An active reader takes a response in milliseconds, so it keeps its connection even when space is low.
_SHORT_S: Final = 1.0
_SWEEP_S: Final = 1.0
_LOOK_AGAIN_S: Final = 0.1


class ResponseSlot:
    """The buffer space reserved for one response."""

    __slots__ = ("_budget", "_peer", "is_cut", "since_s", "size")

    def __init__(self, budget: ResponseBudget, size: int, since_s: float) -> None:
        self._budget = budget
        self._peer: Callable[[], str] | None = None
        self.size = size
        self.since_s = since_s
        self.is_cut = False

    @property
    def peer(self) -> str:
        """The address of the client that the response was sent to; empty until it is sent."""
        return self._peer() if self._peer is not None else ""

    def sent_to(self, peer: Callable[[], str]) -> None:
        """Record the connection that the response was sent to."""
        self._peer = peer

    def release(self, _: object = None) -> None:
        """Free the response's buffer space. It is idempotent, and can serve as a done callback."""
        self._peer = None
        self._budget.released(self)


class ResponseBudget:
    """Accounts for the unsent responses of one node. Used only on the event loop."""

    def __init__(self, write_timeout_s: float, disconnect: Callable[[str], None], limit_bytes: int) -> None:
        """Limit the memory of unsent responses. `disconnect` runs in a thread to drop a slow client."""
        self.write_timeout_s = write_timeout_s
        self.limit_bytes = limit_bytes
        self.held_bytes = 0
        self._disconnect = disconnect
        self._slots: dict[ResponseSlot, None] = {}  # the oldest first
        self._released = Signal()
        self._scarce_at_s = -math.inf  # when a response last waited for space

    def share(self) -> int:
        """Return the size limit for the next response."""
        return max(SHARE_BYTES_MIN, int((self.limit_bytes - self.held_bytes) * _SHARE))

    async def reserve(self, size: int) -> ResponseSlot:
        """Wait for this many bytes of buffer space. Raises Refusal (BUSY) on timeout."""
        if not self._has_capacity(size):
            await self._wait_for_capacity(size)
        return self.hold(size)

    def _has_capacity(self, size: int) -> bool:
        return not self.held_bytes or self.held_bytes + size <= self.limit_bytes

    async def _wait_for_capacity(self, size: int) -> None:
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + self.write_timeout_s
        while not self._has_capacity(size):
            self._scarce_at_s = loop.time()
            if loop.time() >= deadline_s:
                raise Refusal(
                    Reason.BUSY,
                    "the response buffer is full: clients have not "
                    f"read {self.held_bytes} bytes; retry later",
                )
            self._disconnect_oldest(loop.time() - _SHORT_S)
            await self._released.wait(self._released.count, _LOOK_AGAIN_S)

    def hold(self, size: int) -> ResponseSlot:
        """Count an already built response against the memory limit, without waiting for space."""
        slot = ResponseSlot(self, size, asyncio.get_running_loop().time())
        self._slots[slot] = None
        self.held_bytes += size
        return slot

    def released(self, slot: ResponseSlot) -> None:
        if slot in self._slots:
            del self._slots[slot]
            self.held_bytes -= slot.size
            assert self.held_bytes >= 0, self.held_bytes
            self._released.fire()

    def check_pace(self, late_s: float) -> None:
        """Raise Refusal (SLOW_READER) if a stall of `late_s` was too long, and others needed the space."""
        if late_s > self.write_timeout_s and asyncio.get_running_loop().time() - late_s <= self._scarce_at_s:
            raise Refusal(
                Reason.SLOW_READER,
                f"the client read nothing for {late_s:.0f} s; resume from the last offset received",
            )

    async def sweep(self) -> None:
        """Periodically disconnect the slowest clients if too many responses exceed the write timeout."""
        loop = asyncio.get_running_loop()
        while True:
            await asyncio.sleep(_SWEEP_S)
            before_s = loop.time() - self.write_timeout_s
            overdue = sum(slot.since_s <= before_s and not slot.is_cut for slot in self._slots)
            for _ in range(overdue - _OVERDUE_MAX):
                self._disconnect_oldest(before_s)

    def _disconnect_oldest(self, before_s: float) -> None:
        for slot in self._slots:
            if slot.since_s <= before_s and not slot.is_cut and slot.peer:
                slot.is_cut = True
                logger.warning("disconnecting %s: it is not reading its responses", slot.peer)
                self.disconnect(slot.peer)
                return

    def disconnect(self, peer: str) -> None:
        """Close a client's connection. Searching all descriptors takes milliseconds, so a thread does it."""
        asyncio.get_running_loop().run_in_executor(None, self._disconnect, peer)
