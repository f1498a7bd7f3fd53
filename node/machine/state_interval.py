"""StateInterval: at which rolls the state is written.

A state of 100 MB for each segment of 64 MiB would more than double what the disk has to take. So the log
grows by four times the size of a state before the next one is made. A start replays as much at most, and one
segment.

All replicas decide the same. Entries and states have the same sizes everywhere, and a state says how large
the one before it was, so that a replica that begins with it goes on as the others do. It is that size which
counts: the newest state may still be in the making.
"""

from __future__ import annotations

from typing import Final

from quorumlog.node.machine.state_cut import StateCut

LOG_PER_STATE: Final = 4  # bytes of entries for each byte of state
SEGMENTS_MAX: Final = 16  # without a state: retention drops them together


class StateInterval:
    """See the module."""

    def __init__(self) -> None:
        self._previous_bytes = 0  # size of the state before the newest
        self._newest: StateCut | int = 0  # or only its size, once that is known
        self._log_bytes = 0  # since the newest state
        self._segments = 0

    def start(self, previous_bytes: int, newest_bytes: int) -> None:
        """Begin with a state of that size, and the size that it gives for the one before it."""
        self._previous_bytes, self._newest = previous_bytes, newest_bytes
        self._log_bytes = self._segments = 0

    def is_due(self, segment_bytes: int) -> bool:
        """A segment has ended: is it time for a state?"""
        self._log_bytes += segment_bytes
        self._segments += 1
        is_enough = self._log_bytes >= LOG_PER_STATE * self._previous_bytes
        return is_enough or self._segments >= SEGMENTS_MAX

    @property
    def newest_bytes(self) -> int:
        """Size of the newest state."""
        return self._newest if isinstance(self._newest, int) else len(self._newest.to_bytes())

    def made(self, cut: StateCut) -> None:
        """This is the newest state."""
        self.start(self.newest_bytes, 0)
        self._newest = cut

    def sealed(self) -> None:
        """A segment's files are written: let go of the newest state if it is in them."""
        if isinstance(self._newest, StateCut) and self._newest.is_encoded:
            self._newest = self.newest_bytes
