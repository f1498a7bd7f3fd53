"""The queue of gRPC calls that have not started. No I/O: the time is an argument.

No fixed length suits it. A short queue fails a burst that the node could serve in time. In a long one, every
call of a lasting flood waits until just before its deadline, and expires while the node works on it.

So the queue is long until calls become *late*: they have spent most of their time in it. A late call is
dropped, and shortens the queue. Once the queue has run empty, the overload is over, and it is long again.
"""

from __future__ import annotations

from collections import deque
from typing import Final, Generic, TypeVar

_Call = TypeVar("_Call")

LONG: Final = 1024  # as many as one connection may have in flight, so that a burst on one channel always fits
SHORT: Final = 32  # the node still never runs out of calls, and one round of the scheduler is full
_LATE_SHARE: Final = 2 / 3  # of a call's time; the rest is for serving it
# Each late call shortens the queue by this much. One wave of a flood is enough to make it short, whereas a
# few callers with tight deadlines do not cost a burst its place.
_SHORTENING: Final = 4


class AcceptQueue(Generic[_Call]):
    """The waiting calls of one method, in order of arrival."""

    def __init__(self) -> None:
        self._length = LONG
        self._calls: deque[tuple[_Call, float]] = deque()  # each with the time at which it is late

    @property
    def free_count(self) -> int:
        """How many more calls it wants. It is negative just after the queue was shortened."""
        return self._length - len(self._calls)

    def add(self, call: _Call, now_s: float, left_s: float) -> None:
        """Queue a call whose deadline is in `left_s`."""
        self._calls.append((call, now_s + left_s * _LATE_SHARE))

    def take(self, now_s: float) -> _Call | None:
        """Return the oldest call that is not late, or None. The late ones before it are dropped."""
        if not self._calls:
            self._length = LONG
        while self._calls:
            call, late_s = self._calls.popleft()
            if now_s < late_s:
                return call
            self._length = max(SHORT, self._length - _SHORTENING)
        return None

    def clear(self) -> None:
        """Drop all calls."""
        self._calls.clear()
