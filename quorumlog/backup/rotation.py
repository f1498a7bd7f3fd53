"""Chooses the reused files that an incremental backup rereads, so that each is eventually verified."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from quorumlog.backup.index import BackupError, BackupFile
from quorumlog.backup.target import Target

ROTATION: Final = "rotation"
TURNS: Final = 30  # backups per cycle: a month of daily ones
TURNS_AT_ONCE: Final = 1.45  # keeps a backup's rereads below 5%, unless a single file is larger


class Rotation:
    """One cluster's position in the cycle, which is ordered by checksum.

    Each backup may reread 1/TURNS of the bytes. A checksum covers a whole file, so an allowance that is too
    small for the next file carries over. The position is not in the index, where older releases reject it.
    """

    def __init__(self, target: Target, birth_id: str) -> None:
        self._target = target
        self._name = f"{ROTATION}/{birth_id}"
        self._last_sum = self._allowance = 0

    def advance(self, files: Iterable[BackupFile]) -> set[str]:
        """Return the names of the files that are due for a reread. Raises OSError."""
        with suppress(BackupError, ValueError):  # missing or corrupt: the cycle restarts
            self._last_sum, self._allowance = map(int, self._target.read(self._name).split())
        queue = sorted(files, key=lambda file: (file.sum <= self._last_sum, file.sum))
        sizes = [file.size for file in queue]
        self._allowance = min(self._allowance, max(sizes, default=0)) + sum(sizes) // TURNS + 1
        due: set[str] = set()
        left = TURNS_AT_ONCE * sum(sizes) / TURNS
        for file in queue:
            if file.size > self._allowance or (due and file.size > left):
                break
            due.add(file.name)
            left -= file.size
            self._last_sum, self._allowance = file.sum, self._allowance - file.size
        return due

    def save(self) -> None:
        """Store the position. Raises BackupError, OSError."""
        self._target.write(self._name, b"%d %d\n" % (self._last_sum, self._allowance))
