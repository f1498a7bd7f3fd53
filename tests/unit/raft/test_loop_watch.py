"""The watch over the event loop, on a loop whose time a test sets."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from quorumlog.raft.base.alarms import Alarm
from quorumlog.raft.event_loop import BLOCKED_S, CALM_S, POLL_S, LoopWatch


class Loop:
    """One timer, which fires when a test says so; and the alarms."""

    def __init__(self) -> None:
        self.now = 100.0
        self.raised: set[str] = set()
        self.cancelled = False
        self._due = 0.0
        self._call: Callable[[], object] = lambda: None

    def time(self) -> float:
        return self.now

    def call_at(self, due: float, callback: Callable[..., object], *arguments: Any) -> Loop:
        self._due, self._call = due, lambda: callback(*arguments)
        return self

    def cancel(self) -> None:
        self.cancelled = True

    def wake(self, late_s: float = 0.0) -> None:
        self.now = self._due + late_s
        self._call()

    def raise_(self, alarm: str, why: str) -> None:
        self.raised.add(alarm)

    def lower(self, alarm: str, why: str) -> None:
        self.raised.discard(alarm)


@pytest.fixture
def loop() -> Loop:
    return Loop()


@pytest.fixture
def watch(loop: Loop) -> LoopWatch:
    watch = LoopWatch(loop, loop)  # type: ignore[arg-type]
    watch.start()
    return watch


def test_it_measures_how_late_each_wake_is(loop: Loop, watch: LoopWatch) -> None:
    for late_s in (0.0, 0.3, -0.001):
        loop.wake(late_s)
    assert sum(watch.histogram.counts) == 3
    assert watch.histogram.sum_s == pytest.approx(0.3)
    assert not loop.raised
    watch.stop()
    assert loop.cancelled


def test_the_alarm_stays_until_the_loop_has_been_calm_for_a_while(loop: Loop, watch: LoopWatch) -> None:
    loop.wake(BLOCKED_S)
    assert loop.raised == {Alarm.LOOP_BLOCKED}
    for _ in range(int(CALM_S / POLL_S) - 1):
        loop.wake()
    loop.wake(BLOCKED_S / 2)  # not calm: it begins again
    for _ in range(int(CALM_S / POLL_S) - 1):
        loop.wake()
    assert loop.raised
    loop.wake()
    loop.wake()
    assert not loop.raised
