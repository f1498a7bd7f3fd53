"""Divides a batch of input records among concurrent workers, so that each key's records stay in order."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from quorumlog.client.base.records import Record


class KeyOrder:
    """Gives each position of a batch to one worker, after the previous record of its key has finished.

    Two workers arrive at a record with a predecessor: the one that reaches it in the batch, and the one that
    finishes the predecessor. The second to arrive handles it. Workers may be on different threads. Each
    arrival is one atomic step, because threads that share a lock would take turns at every record.
    """

    def __init__(self, records: Sequence[Record[Any, Any]], worker_count: int) -> None:
        self._unstarted = iter(range(len(records)))
        self._successors: dict[int, int] = {}  # the next position with the same key
        newest: dict[object, int] = {}
        for position, record in enumerate(records if worker_count > 1 else ()):
            if record.key is not None:
                if (key := (record.topic, record.partition, record.key)) in newest:
                    self._successors[newest[key]] = position
                newest[key] = position
        self._awaits_both = dict.fromkeys(self._successors.values(), True)

    def positions(self) -> Iterator[int]:
        """Yield the positions for one worker, which must finish each before it requests the next."""
        position: int | None
        for position in self._unstarted:
            while position is not None and not self._awaits_both.pop(position, False):
                yield position
                position = self._successors.get(position)
