"""The one budget for all work that decodes or encodes records. tools/lint.py finds work outside it.

A conversion states its estimated duration, and gets a Permit. Reads and writes have separate queues, so that
no write waits for a replay.

- Tiny conversions run at once, up to an allowance for each turn of the event loop.
- Of the others, one short and one long one run at a time. That bounds how many batches are held decoded.
  Brief writes are an exception. A permit changes hands once in a turn of the loop, so if hundreds of streams
  make the turns long, their groups would wait for it beyond their timeouts.
- They run in slices on the event loop. A thread would keep the interpreter lock for 5 ms whenever the loop
  makes a system call, so only work that cannot be sliced gets one.
- While the log is being written, those for reads rest between their slices. Otherwise they run at full speed.

Durations are estimated and not measured, which keeps simulations deterministic.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import Executor
from typing import Final, TypeVar

from quorumlog.node.base.yield_budget import TurnAllowance, yield_now

_T = TypeVar("_T")

TINY_US: Final = 500  # about the cost of the request itself
BRIEF_US: Final = 8_000  # a stream's full group of small requests
BRIEF_WRITES: Final = 16  # at a time; a slice of each is as much as the allowance for tiny ones
SHORT_US: Final = 64_000  # a few thousand ordinary records
INLINE_US: Final = 4_000  # a longer step delays the loop as much as a thread does
_SLICE_US: Final = 1_000  # a write needs several turns of the loop, and may wait for a slice in each
_SLICE_US_MAX: Final = 8_000
_FREE_TURNS: Final = 8  # between slices, because grpcio handles one event in each; an idle one takes 5 us
_SHARE: Final = 1 / 4  # of a busy node's time, for each running conversion
_REST_S_MAX: Final = 0.02  # a longer rest continues only if the writes do
_READ_ALLOWANCE_US: Final = 2_000
_WRITE_ALLOWANCE_US: Final = 16_000  # enough to check a full Kafka batch without a thread


class Permit:
    """The right to convert, inside `async with`. Its holder must not wait for another permit, or for Raft."""

    def __init__(self, executor: Executor, log_progress: Callable[[], int]) -> None:
        self._executor = executor
        self._log_progress = log_progress
        self._seen_progress = 0
        self._slice_us: float = _SLICE_US
        self._spent_us = 0  # consecutive holders add up to a slice

    async def spend(self, work_us: int) -> None:
        """Count work that was done, and let other tasks run at the end of a slice."""
        self._spent_us += work_us
        if self._spent_us >= self._slice_us:
            await self._end_slice()

    async def run(self, work: Callable[[], _T], work_us: int) -> _T:
        """Do and count work that cannot be sliced. Above INLINE_US, it runs in a thread."""
        if work_us > INLINE_US:
            return await self.run_in_thread(work, work_us)
        await self.spend(work_us)
        return work()

    async def run_in_thread(self, work: Callable[[], _T], work_us: int) -> _T:
        """Do and count work that reads the disk, or may take far longer than its estimate."""
        await self.spend(work_us)  # beforehand, so that failed work counts too
        return await asyncio.get_running_loop().run_in_executor(self._executor, work)

    async def _end_slice(self) -> None:
        rest_s = (self._spent_us / _SHARE - self._spent_us) / 1e6
        self._spent_us = 0
        clock = asyncio.get_running_loop().time
        began_s = clock()
        for _ in range(_FREE_TURNS):
            await yield_now()
            if clock() - began_s >= rest_s:
                break
        paused_s = clock() - began_s
        # If the loop's turns are long, slices of a fixed length would starve the conversion.
        self._slice_us = min(max(_SLICE_US, paused_s * 1e6 * _SHARE), _SLICE_US_MAX)
        rest_s -= paused_s
        while rest_s > 0 and self._log_progress() != self._seen_progress:
            self._seen_progress = self._log_progress()
            await asyncio.sleep(min(rest_s, _REST_S_MAX))
            rest_s -= _REST_S_MAX


class _Lane:
    """Passes one permit from conversion to conversion, in their order of arrival."""

    def __init__(self, permit: Permit) -> None:
        self._permit = permit
        self._lock = asyncio.Lock()

    async def __aenter__(self) -> Permit:
        await self._lock.acquire()
        return self._permit

    async def __aexit__(self, *_: object) -> None:
        self._lock.release()


class _Bypass:
    """Admits one tiny conversion, in the first turn of the loop that has time for it."""

    def __init__(self, permit: Permit, allowance: TurnAllowance, work_us: int) -> None:
        self._permit = permit
        self._allowance = allowance
        self._work_us = work_us

    async def __aenter__(self) -> Permit:
        while not self._allowance.take(self._work_us):
            await yield_now()
        return self._permit

    async def __aexit__(self, *_: object) -> None:
        pass


class _WideLane:
    """Admits several brief writes at a time, in their order of arrival."""

    def __init__(self, executor: Executor) -> None:
        self._executor = executor
        self._places = asyncio.Semaphore(BRIEF_WRITES)

    async def __aenter__(self) -> Permit:
        await self._places.acquire()
        return Permit(self._executor, _never_rest)

    async def __aexit__(self, *_: object) -> None:
        self._places.release()


class ConversionQueue:
    """Admits the conversions of reads, or those of writes."""

    def __init__(
        self,
        executor: Executor,
        allowance_us: int,
        log_progress: Callable[[], int],
        brief: _WideLane | None = None,
    ) -> None:
        self.allowance = TurnAllowance(allowance_us)  # a caller that cannot wait takes from it directly
        self._executor = executor
        self._short = _Lane(Permit(executor, log_progress))
        self._brief = brief or self._short
        self._long = _Lane(Permit(executor, log_progress))

    def permit(self, work_us: int) -> _Lane | _WideLane | _Bypass:
        """Return the context for a conversion that takes about `work_us` microseconds."""
        if work_us <= TINY_US:
            return _Bypass(Permit(self._executor, _never_rest), self.allowance, work_us)
        if work_us <= BRIEF_US:
            return self._brief
        if work_us <= SHORT_US:
            return self._short
        return self._long


class ConversionBudget:
    """A node's budget. `log_progress` returns a number that changes with each write."""

    def __init__(self, executor: Executor, log_progress: Callable[[], int]) -> None:
        self.reads = ConversionQueue(executor, _READ_ALLOWANCE_US, log_progress)
        self.writes = ConversionQueue(executor, _WRITE_ALLOWANCE_US, _never_rest, _WideLane(executor))


def _never_rest() -> int:
    return 0
