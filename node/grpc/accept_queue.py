"""The queue of gRPC calls that have not started. No I/O: the time is an argument.

No fixed length suits it. A short queue fails a burst that the node could serve in time. In a long one, every
call of a lasting flood waits until just before its deadline, and expires while the node works on it.

So the queue is long until calls become *late*: they have spent most of their time in it. A late call is
dropped, which costs a seventh of serving it. Late calls shorten the queue only once they outnumber the
*early* ones, which start with most of their time left: a shorter queue turns away patient callers, too.

Each early call lengthens the queue, so it recovers under steady load. Once it has run empty, the overload is
over, and it is long at once.
"""

from __future__ import annotations

from collections import deque
from typing import Final, Generic, TypeVar

from quorumlog.node.requests.runner import AcceptCounts

_Call = TypeVar("_Call")

LONG: Final = 1024  # as many as one connection may have in flight, so that a burst on one channel always fits
SHORT: Final = 32  # the node still never runs out of calls, and one round of the scheduler is full
_LATE_SHARE: Final = 2 / 3  # of a call's time; the rest is for serving it
# In a flood, early calls can double the queue before the longer wait shows. That must stay far from late.
_EARLY_SHARE: Final = 1 / 6
_SHORTENING: Final = 4  # for each late call, so that one wave of a flood is enough to make the queue short
_EXCUSES_MAX: Final = 128  # hasty calls arrive in bunches, but a flood must not be excused for long


class AcceptQueue(Generic[_Call]):
    """The waiting calls of one method, in order of arrival."""

    def __init__(self, counts: AcceptCounts) -> None:
        self._counts = counts
        self._length = LONG
        self._excuses = 0  # each early call excuses a late one
        # Each call has the time until which it is early, and the time from which it is late.
        self._calls: deque[tuple[_Call, float, float]] = deque()

    @property
    def free_count(self) -> int:
        """How many more calls it wants. It is negative just after the queue was shortened."""
        return self._length - len(self._calls)

    def add(self, call: _Call, now_s: float, left_s: float) -> None:
        """Queue a call whose deadline is in `left_s`."""
        self._calls.append((call, now_s + left_s * _EARLY_SHARE, now_s + left_s * _LATE_SHARE))
        if self.free_count <= 0:
            self._counts.full += 1

    def take(self, now_s: float) -> _Call | None:
        """Return the oldest call that is not late, or None. The late ones before it are dropped."""
        if not self._calls:
            self._length = LONG
        while self._calls:
            call, early_s, late_s = self._calls.popleft()
            if now_s < late_s:
                if now_s < early_s:
                    self._note_early()
                return call
            self._note_late()
        return None

    def clear(self) -> None:
        """Drop all calls."""
        self._calls.clear()

    def _note_early(self) -> None:
        if self._length < LONG:
            self._length += 1
        if self._excuses < _EXCUSES_MAX:
            self._excuses += 1

    def _note_late(self) -> None:
        self._counts.cancelled += 1
        if self._excuses:
            self._excuses -= 1
        else:
            self._length = max(SHORT, self._length - _SHORTENING)
