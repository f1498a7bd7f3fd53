"""Lock: keeps a prune from deleting the files that a running backup has written or reuses.

    locks/<kind>-<began>-<random>.lock    written once
    locks/<kind>-<began>-<random>.time    when its holder was last alive

As in restic, a process writes its lock and then looks for others, so of two processes at least one sees the
other. A lock that is no longer renewed is stale, and a blocked process deletes it. Its holder may still be
alive (paused, or with a wrong clock), so a backup checks its own lock after writing its index, and a prune
before each deletion. Renewal writes only the `.time` file, so it never recreates a deleted lock.
"""

from __future__ import annotations

import re
import secrets
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final, Literal, Self

from quorumlog.backup.index import ID, BackupError, id_at
from quorumlog.backup.target import Target

LOCKS: Final = "locks"
RENEW_S: Final = 20.0
STALE_S: Final = 300.0  # far above any clock skew; a killed process blocks others for this long
_NAME: Final = re.compile(rf"({LOCKS}/(backup|prune)-({ID.pattern})-[0-9a-f]+)\..*")


class Lock:
    """A lock file in the backup location, renewed during a `with` block. Raises BackupError, OSError."""

    def __init__(self, target: Target, kind: Literal["backup", "prune"]) -> None:
        self.began = id_at(time.time())
        self._target = target
        self._stem = f"{LOCKS}/{kind}-{self.began}-{secrets.token_hex(8)}"
        self._released = threading.Event()
        self._renewer = threading.Thread(target=self._renew, name="backup-lock", daemon=True)

    def __enter__(self) -> Self:
        self._target.write(f"{self._stem}.lock", b"")
        self._renewer.start()
        return self

    def __exit__(self, *_error: object) -> None:
        self._released.set()
        self._renewer.join()
        with suppress(BackupError, OSError):  # it becomes stale
            self._target.delete(f"{self._stem}.lock")
            self._target.delete(f"{self._stem}.time")

    def find_conflict(self, conflicts: Callable[[str, str], bool]) -> str:
        """Describe a running backup or prune that blocks this lock, or return "". Deletes stale locks."""
        names = self._target.names(LOCKS)
        for name in names:
            match = _NAME.fullmatch(name)
            if match is None or match[1] == self._stem or not conflicts(match[2], match[3]):
                continue
            stem, kind, began = match.groups()
            alive = began
            if f"{stem}.time" in names:  # else it was not renewed yet
                alive = self._renewed_at(f"{stem}.time") or began
            if alive > id_at(time.time() - STALE_S):
                return f"a {kind} that started at {began}"
            self._target.delete(name)
        return ""

    def _renewed_at(self, name: str) -> str:
        """Read a `.time` file, or return "" if it is gone. A failed read does not make its lock stale."""
        try:
            return self._target.read(name).decode(errors="replace")
        except BackupError:
            if name in self._target.names(LOCKS):
                raise
            return ""

    def check(self) -> None:
        """Raise BackupError if another process has deleted this lock."""
        if f"{self._stem}.lock" not in self._target.names(LOCKS):
            problem = "another backup or prune deleted this process's lock as stale"
            raise BackupError(f"{problem}: check the machines' clocks, and retry")

    def _renew(self) -> None:
        while not self._released.wait(RENEW_S):
            with suppress(BackupError, OSError):  # check() detects a lost lock
                self._target.write(f"{self._stem}.time", id_at(time.time()).encode())
