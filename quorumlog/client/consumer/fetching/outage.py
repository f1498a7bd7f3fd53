"""Paces the retries of a consumer's partitions while no node can serve any of them.

The partitions take turns, so a thousand of them cost as much as two, and the first that gets through releases
all others. No partition retries on behalf of the rest: if it were stopped or slow, they would be stuck.
"""

from __future__ import annotations

import asyncio
import time
from typing import Final

from quorumlog.client.base import errors
from quorumlog.client.base.errors import QuorumlogError
from quorumlog.proto.deadline import Deadline

_TURN_S_MIN: Final = 0.075  # the mean backoff of one partition, so the end of an election is noticed as soon
_TURN_SHARE: Final = 1 / 20  # of the outage so far, which is therefore prolonged by no more than that
_TURN_S_MAX: Final = 0.25  # by then, the pool dials each node only once or twice a second
_OF_THE_NODE: Final = errors.NoLeader, errors.NotCaughtUp, errors.NotConfirmed, errors.ShuttingDown


class Outage:
    """Whether a consumer's last attempt found no node to read from, and the partitions that wait for one."""

    def __init__(self) -> None:
        self._is_ongoing = False
        self._began_s = 0.0
        self._pausing_count = 0
        self._waiting: dict[asyncio.Future[None], None] = {}  # oldest first
        self._turn: asyncio.TimerHandle | None = None  # ends the current turn; set while any partition waits

    @property
    def is_awaited(self) -> bool:
        """Whether a partition is waiting for a node to return."""
        return self._is_ongoing and self._pausing_count > 0

    def failed(self, error: QuorumlogError) -> None:
        """Record a failed attempt. An error that may concern only its partition holds up no other."""
        if not _concerns_all_partitions(error):
            self.end()
        elif not self._is_ongoing:
            self._is_ongoing = True
            self._began_s = time.monotonic()

    def end(self) -> None:
        """Let all partitions retry."""
        self._is_ongoing = False
        while self._waiting:
            self._release_oldest()

    async def pause(self, backoff_s: float, last_attempt: Deadline) -> None:
        """Back off. In an outage, then wait for this partition's turn, for the end, or for `last_attempt`."""
        self._pausing_count += 1
        try:
            await asyncio.sleep(backoff_s)
            if self._is_ongoing:
                await self._wait(last_attempt.left_s)
        finally:
            self._pausing_count -= 1

    async def _wait(self, timeout_s: float) -> None:
        released = asyncio.get_running_loop().create_future()
        self._waiting[released] = None
        if self._turn is None:
            self._next_turn()
        try:
            await asyncio.wait([released], timeout=timeout_s)
        finally:
            self._waiting.pop(released, None)

    def _next_turn(self) -> None:
        self._turn = None
        if self._waiting:
            self._release_oldest()
            share_s = (time.monotonic() - self._began_s) * _TURN_SHARE
            turn_s = min(max(share_s, _TURN_S_MIN), _TURN_S_MAX)
            self._turn = asyncio.get_running_loop().call_later(turn_s, self._next_turn)

    def _release_oldest(self) -> None:
        oldest = next(iter(self._waiting))
        del self._waiting[oldest]
        oldest.set_result(None)


def _concerns_all_partitions(error: QuorumlogError) -> bool:
    if isinstance(error, errors.Timeout):  # perhaps only this partition is read from a slow bucket
        return False
    return isinstance(error, _OF_THE_NODE) or (isinstance(error, errors.Unavailable) and not error.answered)
