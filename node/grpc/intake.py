"""Delays the reads of gRPC calls until the request budget has memory for them.

gRPC reveals a message's size only after receiving all of it, and a read cannot be taken back. So a read
reserves an estimate, which is corrected when the message arrives:

- A write is expected to be as large as the last ones on its stream, or else on its connection.
- Without those, it reserves a fixed size in a pool of its own. Every other request is expected to be small.
- An idle stream loses its reservation when others wait, though its read stays open.

So each open read can exceed the budget by one message. Far above the budget, such a message is refused.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

import grpc

from quorumlog.node.base.refusal import Refusal
from quorumlog.node.config.memory_sizes import MemorySizes
from quorumlog.node.requests.call_charges import CallCharges
from quorumlog.node.requests.request_budget import SMALL_BYTES, Awaiting, Charge, RequestBudget
from quorumlog.proto.methods import Method

_CONNECTIONS_MAX: Final = 4096  # twice the default of limits.connections; gRPC does not report closed ones
_CARRY_RECORDS: Final = frozenset(
    (
        Method.PRODUCE,
        Method.PRODUCE_STREAM,
        Method.RECORDS_PRODUCE,
        Method.RECORDS_PRODUCE_STREAM,
        Method.TRANSACT,
    )
)


class WriteSizes:
    """The size of the last write of each recent connection."""

    def __init__(self) -> None:
        self._sizes: OrderedDict[str, int] = OrderedDict()  # oldest first

    def take(self, peer: str) -> int | None:
        """Return the estimate for a connection's next write.

        A small one serves only one read at a time, or it would admit any number of large requests at once.
        """
        size = self._sizes.get(peer)
        if size is not None and size <= SMALL_BYTES:
            del self._sizes[peer]
        return size

    def record(self, peer: str, size: int) -> None:
        self._sizes[peer] = size
        if len(self._sizes) > _CONNECTIONS_MAX:
            self._sizes.popitem(last=False)


@dataclass(frozen=True, slots=True)
class IntakeLimits:
    """What the intakes of all calls share."""

    budget: RequestBudget
    sizes: MemorySizes
    disconnect: Callable[[str], None]
    shed: Callable[[str], Refusal]
    write_sizes: WriteSizes = field(default_factory=WriteSizes)


class Intake:
    """Reads and charges the requests of one call."""

    __slots__ = (
        "_carries_records",
        "_charges",
        "_context",
        "_expected",
        "_granted",
        "_limits",
        "_method",
        "_reserved",
        "is_forwarded",
    )

    def __init__(
        self, context: grpc.aio.ServicerContext[bytes, bytes], method: Method, limits: IntakeLimits
    ) -> None:
        self.is_forwarded = False  # another node has sent the call; set before the first read
        self._method = method
        self._context = context
        self._limits = limits
        self._charges = CallCharges(method)
        self._carries_records = method in _CARRY_RECORDS
        self._expected = None if self._carries_records else 0
        self._reserved: Charge | None = None  # for the read in progress
        self._granted: asyncio.Event | None = None

    async def read(self) -> object:
        """Wait for memory, then return the next message or gRPC's EOF. Raises Refusal (BUSY)."""
        self._charges.before_read()
        charge = self._reserved = self._reserve()
        self._mark_if_idle()
        try:
            if charge.is_waiting:
                self._granted = asyncio.Event()
                await self._granted.wait()
            message: object = await self._context.read()
            if isinstance(message, bytes) and not self._keep(charge, len(message)):
                del message  # the traceback would keep it
                raise self._limits.shed("the node has no memory for this request")
            return message
        finally:
            if self._reserved is not None:
                self._reserved = None
                charge.release()

    def before_write(self) -> None:
        self._charges.before_write()
        self._mark_if_idle()

    def close(self) -> None:
        self._charges.close()

    def _reserve(self) -> Charge:
        expected = self._expected
        if expected is None:
            expected = self._limits.write_sizes.take(self.peer)
        budget = self._limits.budget
        if expected is None:
            return Charge(budget.unsized, self._limits.sizes.unsized_write, self, self.is_forwarded)
        charge = budget.charge(expected, self, is_forwarded=self.is_forwarded)
        if charge.is_waiting and self.is_forwarded and self._method is Method.STATUS:
            charge.correct(expected, charge.pool)  # it must not wait: forwarded requests can wait for it
        return charge

    def _mark_if_idle(self) -> None:
        """Let the reservation expire, unless the client may await a response before it sends more."""
        if self._reserved is not None and not self._charges.held:
            self._reserved.awaiting = Awaiting.START

    def _keep(self, charge: Charge, size: int) -> bool:
        """Correct the estimate for a message that has arrived. Return False if it must be dropped."""
        budget = self._limits.budget
        if self._expected is None:
            self._limits.write_sizes.record(self.peer, size)
            self._expected = size
        elif self._carries_records:
            self._expected = max(size, self._expected // 2)  # a bulk producer also sends partial batches
        charge.awaiting = None
        if charge.pool is budget.unsized and size > SMALL_BYTES:
            charge.correct(size, budget.unsized)  # it must hold back the next read of that pool
        else:
            charge.correct(size, budget.pool_for(size))
        if charge.overdraws(self._limits.sizes.overdraft):
            self._limits.write_sizes.record(self.peer, size)  # so that the retry waits
            return False
        self._charges.held.append(charge)
        self._reserved = None
        return True

    # Sender

    @property
    def peer(self) -> str:
        return self._context.peer()

    def on_granted(self) -> None:
        assert self._granted is not None, "only a waiting read can be granted"
        self._granted.set()

    def abort(self) -> None:
        self._limits.disconnect(self.peer)
