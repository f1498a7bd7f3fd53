"""Recent events: elections, alarms, member and topic changes, and cleaner activity."""

from __future__ import annotations

import itertools
import time
from collections import deque
from typing import Final, Literal, NamedTuple

KINDS: Final = ("election", "alarm", "member", "cleaner", "topic")
EVENTS_MAX: Final = 200  # per kind, so that a busy cleaner does not evict last night's election

Level = Literal["info", "good", "warn", "bad"]


class Event(NamedTuple):
    """An event on the status page. It is hidden from users without access to `topic`, if that is set."""

    number: int
    time_ms: int
    kind: str
    level: Level
    text: str
    topic: str


class Events:
    """Keeps the newest EVENTS_MAX events of each kind."""

    def __init__(self) -> None:
        self._by_kind = {kind: deque[Event](maxlen=EVENTS_MAX) for kind in KINDS}
        self._numbers = itertools.count(1)

    def add(self, kind: str, text: str, level: Level = "info", topic: str = "") -> None:
        """Record an event at the current time."""
        now_ms = int(time.time() * 1000)
        self._by_kind[kind].append(Event(next(self._numbers), now_ms, kind, level, text, topic))

    def newest_first(self) -> list[Event]:
        """Return all retained events."""
        return sorted(itertools.chain.from_iterable(self._by_kind.values()), reverse=True)
