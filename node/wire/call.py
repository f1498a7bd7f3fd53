"""WireCall and WireStream: calls of the fast wire, as the services know them."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager

from quorumlog.node.logs.request import note_message
from quorumlog.node.service.call import Caller, CallerGone, without_margin
from quorumlog.node.service.response_budget import ResponseBudget, ResponseSlot
from quorumlog.proto.wire.frames import Kind
from quorumlog.proto.wire.stream import Stream, StreamEnded


class WireCall:
    """See Call, which describes the methods."""

    __slots__ = ("_budget", "_peer", "_slot", "_until_s", "caller", "may_forward", "owner")

    def __init__(
        self, caller: Caller, peer: str, budget: ResponseBudget, timeout_ms: int, *, may_forward: bool
    ) -> None:
        """`peer`: the connection, as the budget cuts it. `timeout_ms`: 0 is any time."""
        self.caller = caller
        self.may_forward = may_forward
        identity = caller.identity
        self.owner = identity.name if identity is not None else peer
        self._peer = peer
        self._budget = budget
        self._slot: ResponseSlot | None = None
        self._until_s = asyncio.get_running_loop().time() + timeout_ms / 1000 if timeout_ms else None

    def time_left_s(self, default_s: float) -> float:
        """See Call."""
        if self._until_s is None:
            return default_s
        left_s = max(0.0, self._until_s - asyncio.get_running_loop().time())
        return min(without_margin(left_s), default_s)

    def share(self) -> int:
        """See Call."""
        return self._budget.share()

    async def reserve(self, size: int) -> None:
        """See Call."""
        self.release()
        self._slot = await self._budget.reserve(size)

    @contextmanager
    def holding(self, size: int) -> Iterator[ResponseSlot]:
        """Count a response that the connection has not taken yet."""
        slot, self._slot = self._slot or self._budget.hold(size), None
        slot.sent_to(lambda: self._peer)
        slot.since_s = asyncio.get_running_loop().time()
        try:
            yield slot
        finally:
            slot.release()

    def release(self) -> None:
        """Give back room that no response took."""
        if self._slot is not None:
            self._slot.release()
            self._slot = None


class WireStream(WireCall):
    """See StreamCall."""

    __slots__ = ("_stream",)

    def __init__(
        self,
        stream: Stream,
        caller: Caller,
        peer: str,
        budget: ResponseBudget,
        timeout_ms: int,
        *,
        may_forward: bool,
    ) -> None:
        """`stream`: its messages."""
        super().__init__(caller, peer, budget, timeout_ms, may_forward=may_forward)
        self._stream = stream

    async def accept(self) -> None:
        """See StreamCall."""
        self._stream.send(Kind.ACCEPTED)

    async def read(self) -> bytes | None:
        """See StreamCall."""
        message = await self._stream.read()
        self.caller.check_fresh()
        if message is not None:
            note_message(message)
        return message

    async def write(self, message: bytes) -> None:
        """See StreamCall."""
        self.caller.check_fresh()
        try:
            if self._stream.put(message):
                self.release()  # it has gone, or the connection's own buffer has it
                return
        except StreamEnded as error:
            raise CallerGone from error
        with self.holding(len(message)) as slot:
            await self._stream.has_room()
        self._budget.check_pace(asyncio.get_running_loop().time() - slot.since_s)
