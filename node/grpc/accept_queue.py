"""Chooses which waiting gRPC call is served next. No I/O: the time is an argument.

Calls are served in order of arrival. That alone collapses under a lasting flood: every call waits until just
before its deadline, and expires while the node works on it. So a call that has spent half of its time here is
*late*. Late calls are served only when no other call waits, and are the first to be dropped.

Serving the newest call first would also survive a flood. But under a steady backlog it would starve the
oldest callers, even those whose deadlines leave enough time.
"""

from __future__ import annotations

from collections import deque
from typing import Generic, NamedTuple, TypeVar

_Call = TypeVar("_Call")


class _Waiting(NamedTuple, Generic[_Call]):
    call: _Call
    late_s: float
    deadline_s: float


class AcceptQueue(Generic[_Call]):
    """The calls of one method that have not started. It holds at most `count_max`."""

    def __init__(self, count_max: int) -> None:
        self._count_max = count_max
        self._timely: deque[_Waiting[_Call]] = deque()  # oldest first, as is `_late`
        self._late: deque[_Waiting[_Call]] = deque()

    def add(self, call: _Call, now_s: float, left_s: float) -> None:
        """Queue a call whose deadline is in `left_s`. A full queue drops a late call, or else this one."""
        if len(self._timely) + len(self._late) >= self._count_max:
            self._set_late_aside(now_s)
            if not self._late:
                return
            self._late.popleft()
        self._timely.append(_Waiting(call, now_s + left_s / 2, now_s + left_s))

    def take(self, now_s: float) -> _Call | None:
        """Return the call to serve next, or None if none waits. Expired calls are dropped."""
        self._set_late_aside(now_s)
        if self._timely:
            return self._timely.popleft().call
        while self._late:
            newest = self._late.pop()
            if newest.deadline_s > now_s:
                return newest.call
        return None

    def clear(self) -> None:
        """Drop all calls."""
        self._timely.clear()
        self._late.clear()

    def _set_late_aside(self, now_s: float) -> None:
        while self._timely and self._timely[0].late_s <= now_s:
            self._late.append(self._timely.popleft())
