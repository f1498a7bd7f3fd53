"""CircuitBreaker: pauses a queue in which too many jobs become dead letters."""

from __future__ import annotations

from collections import deque
from typing import Final

from quorumlog.proto import entry_pb2

DEAD_MAX: Final = 100  # per WINDOW_S
WINDOW_S: Final = 60.0
PAUSE_MS: Final = 300_000
REASON: Final = f"more than {DEAD_MAX} jobs a minute became dead letters"
_ASK_S: Final = 5.0  # a proposal is repeated if it is not applied by then


class CircuitBreaker:
    """Pauses a queue whose jobs all fail, so that an outage does not drain it into the dead letters.

    After the pause one job is tried. If it fails, the queue pauses again.
    """

    def __init__(self) -> None:
        self._dead: deque[float] = deque()  # the times of recent dead letters
        self._wants: bool | None = None  # whether the queue should be paused
        self._asked_s = float("-inf")

    def is_trying(self, settings: entry_pb2.GroupSettings) -> bool:
        """Return whether the circuit breaker is open or half-open, so at most one trial job may run."""
        return settings.pause_reason == REASON

    def settled(self, settle: entry_pb2.Settle, now_s: float) -> None:
        """Count job successes, failures and dead letters, to decide whether to pause or resume the queue."""
        if settle.given_up == entry_pb2.DEAD:
            self._dead.append(now_s)
            while self._dead[0] < now_s - WINDOW_S:
                self._dead.popleft()
            if len(self._dead) > DEAD_MAX:
                self._wants = True
        elif settle.failed:
            self._wants = True if self._wants is None else self._wants
        elif settle.runs and not settle.given_up:
            self._wants = False

    def desired_settings(
        self, settings: entry_pb2.GroupSettings, now_s: float
    ) -> entry_pb2.GroupSettings | None:
        """Return new queue settings if the circuit breaker wants to pause or resume the queue, or None."""
        wants, self._wants = self._wants, None
        is_paused = self.is_trying(settings)
        should = wants if is_paused else wants and len(self._dead) > DEAD_MAX
        if should is None or (not is_paused and not should) or now_s < self._asked_s + _ASK_S:
            return None
        self._asked_s = now_s
        self._dead.clear()
        changed = entry_pb2.GroupSettings()
        changed.CopyFrom(settings)
        # The number differs from the last one, which identifies a new pause.
        pause_ms = PAUSE_MS + (settings.paused_for_ms == PAUSE_MS)
        changed.paused_for_ms, changed.pause_reason = (pause_ms, REASON) if should else (0, "")
        return changed
