"""Kafka's leader epochs: which one each Raft term has, and where it begins in the log.

The epoch is the term, until a restore from a backup restarts the terms. Clients ignore a leader whose epoch
is lower than one that they have seen, and a backup does not know the epochs that followed it. So a restored
cluster derives its first epoch from the time.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterable
from functools import partial
from operator import attrgetter
from typing import Final, NamedTuple

from quorumlog.node.machine.part import Part, Parts, Saved
from quorumlog.proto import entry_pb2

NO_EPOCH: Final = -1
RESTORE_INDEX_GAP: Final = 1 << 32  # a restore skips this many Raft indexes
STARTS_MAX: Final = 256  # beyond it, the second oldest epoch is merged into the oldest

_RESTORE_EPOCH_GAP: Final = 1 << 16
_ORIGIN_S: Final = 1_767_225_600  # the start of 2026
_SECONDS_MAX: Final = 3 << 29  # leaves enough epochs below 2**31, whatever the clock says


class EpochStart(NamedTuple):
    """The first entry with commands in a term, and the term's epoch."""

    raft_index: int
    term: int
    epoch: int


class LeaderEpochs(Part):
    """Records the start of each epoch from feature level 4 on. Older and restored records have no epoch."""

    def __init__(self, _parts: Parts) -> None:
        self.starts: tuple[EpochStart, ...] = ()
        self._last = EpochStart(0, 0, 0)

    def record(self, raft_index: int, term: int, time_ms: int) -> None:
        """Take note of an entry with commands."""
        if self.is_restored(raft_index):
            seconds = min(time_ms // 1000 - _ORIGIN_S, _SECONDS_MAX)
            self._set((EpochStart(raft_index, term, max(seconds, self.of_term(term, raft_index))),))
        elif term != self._last.term:
            kept = self.starts if len(self.starts) < STARTS_MAX else self.starts[:1] + self.starts[2:]
            self._set((*kept, EpochStart(raft_index, term, self.of_term(term, raft_index))))

    def is_restored(self, applied_index: int) -> bool:
        """Return whether the cluster was restored since the last epoch was recorded."""
        return applied_index - self._last.raft_index >= RESTORE_INDEX_GAP

    def of_term(self, term: int, applied_index: int) -> int:
        """Return the epoch of the current term."""
        last = self._last
        return last.epoch + term + (_RESTORE_EPOCH_GAP if self.is_restored(applied_index) else -last.term)

    def of_entry(self, raft_index: int) -> int:
        """Return the epoch in which an entry was written, or NO_EPOCH."""
        starts = self.starts  # any thread may call this
        number = bisect_right(starts, raft_index, key=_RAFT_INDEX)
        return starts[number - 1].epoch if number else NO_EPOCH

    def save(self) -> Saved:
        return partial(_write, self.starts)

    def load(self, snapshot: entry_pb2.StateSnapshot) -> Callable[[], None]:
        starts = tuple(EpochStart(each.raft_index, each.term, each.epoch) for each in snapshot.epoch_starts)
        return partial(self._set, starts)

    def _set(self, starts: tuple[EpochStart, ...]) -> None:
        self.starts, self._last = starts, starts[-1] if starts else EpochStart(0, 0, 0)


_RAFT_INDEX: Final = attrgetter("raft_index")


def _write(starts: tuple[EpochStart, ...], snapshot: entry_pb2.StateSnapshot) -> Iterable[bytes]:
    for each in starts:
        snapshot.epoch_starts.add(**each._asdict())
    return ()
