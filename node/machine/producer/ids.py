"""Allocates producer ids, and tells which ones are from before a restore.

Producers outlive a restore, and Kafka's do not check the cluster's identity. If one shared its id with a new
producer, the batches of either would be acknowledged and dropped as duplicates of the other's.

A backup cannot say which ids are free, because it may be restored many times. So a restored cluster starts
with an empty range of ids, and places it when it issues the first one: by a hash of its birth id and the
time. The time separates disk images of restored directories, which get the same birth id. Every id outside
the range is fenced. No range exceeds 2**40 of the 2**52 possible ids, and it issues few of those.

A cluster that is recreated empty, or whose disks are all rolled back, has no record of what it lost. So ids
also advance with the clock, by one per millisecond: such a cluster continues above the ids of its lost
history, unless that one's clock was ahead.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from hashlib import blake2b
from typing import Final

from quorumlog.node.machine.feature_level import FeatureLevel
from quorumlog.node.machine.part import Part, Parts, Saved
from quorumlog.node.machine.result import Refused
from quorumlog.proto import entry_pb2
from quorumlog.proto.features import Feature
from quorumlog.proto.reason import Reason

# A restore by a release up to 0.4.0 continued at the next multiple of this, and recorded no range.
RESTORE_IDS: Final = 1 << 40
# Where a range may start: above the ids of those restores, and low enough to stay exact in JSON.
_STARTS: Final = range(1 << 52, (1 << 53) - RESTORE_IDS)
_CLOCK_ZERO_MS: Final = 1_735_689_600_000  # 2025-01-01
_CLOCK_IDS_MAX: Final = RESTORE_IDS - (1 << 36)  # 32 years; a wrong clock must not use up the range


class ProducerIds(Part):
    """This cluster's range of ids: from `_first` to before `next`. Without a restore, from 0."""

    def __init__(self, parts: Parts) -> None:
        self._level = parts[FeatureLevel]
        self._first = 0
        self.next = 1

    def why_not_ready(self) -> Refused | None:
        """Return a retriable error if no id can be issued yet."""
        if self._first and not self._level.birth_id:
            return Refused(Reason.BUSY, "the restored cluster does not have its new id yet; retry")
        return None

    def allocate(self, time_ms: int) -> int:
        """Issue a producer id."""
        assert self.why_not_ready() is None, "a restored cluster needs its birth id to issue producer ids"
        if self._first == self.next:
            digest = blake2b(self._level.birth_id + b"%d" % time_ms).digest()
            self._first = _STARTS[int.from_bytes(digest) % len(_STARTS)]
            self.next = self._first
        if self._level.has(Feature.PRODUCER_RANGES):
            start = self._first or self._old_restore_start
            self.next = max(self.next, start + min(time_ms - _CLOCK_ZERO_MS, _CLOCK_IDS_MAX))
        self.next += 1
        return self.next - 1

    def why_fenced(self, producer_id: int) -> Refused | None:
        """Return an error if this cluster was restored, and the id is outside its range."""
        if self._first and not self._first <= producer_id < self.next:
            return fenced_by_restore(producer_id)
        return None

    def predates_old_restore(self, producer_id: int) -> bool:
        """Return whether an id is from before a restore by a release up to 0.4.0.

        The state machines of those feature levels accept such an id, so it must not be proposed.
        """
        return not self._first and 0 < producer_id < self._old_restore_start

    @property
    def _old_restore_start(self) -> int:
        return self.next // RESTORE_IDS * RESTORE_IDS

    def save(self) -> Saved:
        return partial(_write, self._first, self.next)

    def load(self, snapshot: entry_pb2.StateSnapshot) -> Callable[[], None]:
        return partial(self._adopt, snapshot.first_producer_id, snapshot.next_producer_id or 1)

    def _adopt(self, first: int, next_id: int) -> None:
        self._first = first
        self.next = next_id


def fence_producers(state: entry_pb2.StateSnapshot) -> None:
    """Fence all producers in a restored cluster's first snapshot. Names keep their owners and marks."""
    state.first_producer_id = 1
    state.next_producer_id = 1
    named = [producer for producer in state.producers if producer.name]
    for producer in named:
        del producer.streams[:]  # a batch that continues a stream is appended without further checks
    del state.producers[:]
    state.producers.extend(named)


def fenced_by_restore(producer_id: int) -> Refused:
    """Return the error for a producer from before a restore."""
    problem = f"producer {producer_id} was opened before the cluster was restored"
    return Refused(Reason.FENCED_PRODUCER, f"{problem}: restart the producer")


def _write(first: int, next_id: int, snapshot: entry_pb2.StateSnapshot) -> Iterable[bytes]:
    snapshot.first_producer_id = first
    snapshot.next_producer_id = next_id
    return ()
