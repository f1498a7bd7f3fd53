"""Detects that rewrites become due faster than the cleaner completes them."""

from __future__ import annotations

from typing import Final

PERIOD_S: Final = 3_600.0  # about 35 full steps at the default rate
_GAP_S: Final = 20.0  # the most that counts between two samples: the process may have been suspended


class CleanerLag:
    """Detects a lagging cleaner: work was due for a whole period, and the backlog did not shrink."""

    def __init__(self) -> None:
        self._sampled_s = self._elapsed_s = 0.0
        self._first_bytes = 0  # due at the start of the period
        self._is_behind = False

    def problems(self, due_bytes: int, now_s: float) -> list[str]:
        """Take a sample, and return the cause of an alarm, if any."""
        self._elapsed_s += min(now_s - self._sampled_s, _GAP_S)
        self._sampled_s = now_s
        if not (due_bytes and self._first_bytes) or self._elapsed_s >= PERIOD_S:
            self._is_behind = 0 < self._first_bytes <= due_bytes
            self._first_bytes, self._elapsed_s = due_bytes, 0.0
        problem = "compaction or archiving is falling behind: raise log.clean_mb_per_s"
        return [problem] if self._is_behind else []
