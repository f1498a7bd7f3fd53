"""HeldJob: a worker's state for one delivery of a job."""

from __future__ import annotations

import time
from dataclasses import dataclass, field


@dataclass(slots=True, eq=False)
class HeldJob:
    """A job that the leader has assigned to this worker. A redelivery gets a new object."""

    topic: str
    attempt: int
    delivery: int
    came_s: float
    since_s: float  # when its handler timeout started
    is_suspect: bool  # its previous consumer died, possibly because of it
    is_settled: bool = False  # which may not be committed yet
    taken_s: float = 0.0  # when the user got it
    took_s: float = 0.0  # from then until it was settled
    lost: str = ""  # why it is no longer this worker's
    _claims: list[object] = field(default_factory=list)  # the first one wins, and append() is atomic

    @property
    def is_taken(self) -> bool:
        """Whether the user has the job."""
        return bool(self._claims)

    def claim(self) -> bool:
        """Take the job, to deliver or drop it. Return False if it is taken already. Thread-safe."""
        self._claims.append(claim := object())
        return claim in self._claims[:1]

    def release(self) -> None:
        """Undo claim()."""
        self._claims.clear()

    def settle(self) -> None:
        """Record that the user has acknowledged or rejected the job. Thread-safe."""
        self.is_settled, self.took_s = True, time.monotonic() - self.taken_s

    def lose(self, reason: str) -> None:
        """Record that the job is no longer this worker's, unless the user has finished it."""
        if not self.is_settled:
            self.lost = self.lost or reason
