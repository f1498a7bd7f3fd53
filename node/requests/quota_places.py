"""Keeps a follower's stream in the leader's quota queue from one forwarded call to the next.

A follower forwards each group of a Records stream as a call with a deadline, which is how it notices a stuck
leader. A stream's turn can be further away than any deadline. If each attempt joined the queue anew, the
leader's own streams, which never leave it, would take every turn.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Hashable
from dataclasses import dataclass
from typing import Final

from quorumlog.proto.deadline import Deadline
from quorumlog.proto.tasks import Work, spawn

KEPT_S = 5.0  # after a call has left; its follower returns within half a second unless the stream has ended
_POLL_S: Final = 0.25  # between checks of `must_yield`, which does not announce a change


@dataclass(slots=True)
class _Place:
    turn: asyncio.Task[None]  # ends when the quota has been charged
    expiry: asyncio.TimerHandle


class QuotaPlaces:
    """The places of streams that wait for a quota. A place holds no request, and so no memory."""

    def __init__(self) -> None:
        self._places: dict[Hashable, _Place] = {}

    def __contains__(self, key: Hashable) -> bool:
        return key in self._places

    async def wait(
        self, key: Hashable, join: Callable[[], Work], wait_s: float, must_yield: Callable[[], bool]
    ) -> bool:
        """Return whether the turn of `key` has come within `wait_s`. If not, its place is kept for a while.

        `join` waits in the queue. It is called only if `key` has no place yet.
        """
        loop = asyncio.get_running_loop()
        if (earlier := self._places.get(key)) is not None:
            earlier.expiry.cancel()
        turn = spawn(join()) if earlier is None else earlier.turn
        self._places[key] = _Place(turn, loop.call_later(wait_s + KEPT_S, self._leave, key))
        deadline = Deadline.after(wait_s, loop.time)
        while not (turn.done() or deadline.is_over or must_yield()):
            await asyncio.wait((turn,), timeout=deadline.within(_POLL_S))
        if not turn.done() or turn.cancelled():
            return False
        self._leave(key)
        turn.result()
        return True

    def _leave(self, key: Hashable) -> None:
        if (place := self._places.pop(key, None)) is not None:
            place.expiry.cancel()
            place.turn.cancel()
