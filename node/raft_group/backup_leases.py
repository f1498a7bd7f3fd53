"""Leases that postpone retention and compaction while a backup is running.

Leases exist only in the leader's memory, so they can be lost. A backup therefore checks that it received
every record, and otherwise continues from a newer snapshot.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Final

LEASE_S: Final = 15.0  # after the last renewal: how long a killed backup delays the cleaner
HOLD_S_MAX: Final = 3600.0  # without progress
REST_S: Final = 300.0  # the pause in which the cleaner catches up
LEASES_MAX: Final = 64


class BackupLeases:
    """Tracks the leases with which running backups pause retention and compaction.

    So that backups cannot block cleaning forever, new leases are refused once the pause has lasted HOLD_S_MAX
    seconds, until REST_S seconds pass without a lease. A backup that makes progress can still renew its own.
    """

    def __init__(self, now_s: Callable[[], float]) -> None:
        self._now_s = now_s
        self._expiry_s: dict[int, float] = {}  # by lease id
        self._progressed_s: dict[int, float] = {}  # by lease id
        self._hold_began_s = -math.inf
        self._released_s = -math.inf  # when a lease last ended

    @property
    def is_held(self) -> bool:
        return any(expiry_s > self._now_s() for expiry_s in self._expiry_s.values())

    @property
    def problems(self) -> list[str]:
        """The alarm messages to report if backups have delayed retention and compaction for too long."""
        is_long = self.is_held and self._now_s() > self._hold_began_s + HOLD_S_MAX
        return ["a backup has postponed retention and compaction for over an hour"] if is_long else []

    def renew(self, lease_id: int, *, has_progressed: bool = False) -> bool:
        """Start or extend a backup's pause of retention. Return False if pauses are too many or too long."""
        now_s = self._now_s()
        for expired in [each for each, expiry_s in self._expiry_s.items() if expiry_s <= now_s]:
            self.release(expired)
        if not self._expiry_s and now_s >= self._released_s + REST_S:
            self._hold_began_s = now_s
        if has_progressed and lease_id in self._expiry_s:
            self._progressed_s[lease_id] = now_s
        expiry_s = min(now_s + LEASE_S, self._progressed_s.get(lease_id, self._hold_began_s) + HOLD_S_MAX)
        if expiry_s <= now_s or (lease_id not in self._expiry_s and len(self._expiry_s) >= LEASES_MAX):
            return False
        self._expiry_s[lease_id] = expiry_s
        return True

    def release(self, lease_id: int) -> None:
        """End a backup's lease, so that it no longer pauses retention and compaction."""
        self._progressed_s.pop(lease_id, None)
        if lease_id in self._expiry_s:
            self._released_s = max(self._released_s, min(self._expiry_s.pop(lease_id), self._now_s()))
