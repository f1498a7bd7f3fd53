"""TableEntry: a value of a table, and where it comes from."""

from __future__ import annotations

from typing import Generic, NamedTuple

from quorumlog.client.base.records import V


class TableEntry(NamedTuple, Generic[V]):
    """The newest value of a key. Two entries with the same place are the same."""

    value: V
    partition: int
    offset: int
    timestamp_ms: int  #: as the producer gave it; since 1970, UTC

    @property
    def place(self) -> tuple[int, int]:
        """Partition and offset."""
        return self.partition, self.offset
