"""Store: where a table keeps its entries."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Protocol

from quorumlog.client.base.records import Record
from quorumlog.client.consumer.history import Mark
from quorumlog.client.table.entry import TableEntry


class Store(Protocol):
    """What a table needs. Keys and values are bytes; all calls come on one thread."""

    def open(self, source: str) -> dict[int, Mark]:
        """Return how far each partition is, after emptying a store that has another topic's entries."""

    def apply(self, records: Sequence[Record]) -> None:
        """Take in records, in order, and how far their partitions are: all of it, or nothing.

        After a topic has got more partitions, a key may have records in several. Between partitions the
        append time decides, and a value wins a tie. So a tombstone is kept: an older value may still arrive.
        """

    def purge(self, until_ms: int) -> None:
        """Forget the tombstones up to an append time: no older value will arrive."""

    def clear(self) -> None:
        """Forget everything."""

    def get(self, key: bytes) -> TableEntry[bytes] | None:
        """Return the entry of a key."""

    def items(self) -> Iterable[tuple[bytes, TableEntry[bytes]]]:
        """Return all entries. Those that change meanwhile may be old or new."""

    def __len__(self) -> int:
        """Return how many keys there are."""

    def close(self) -> None:
        """Let go of the store."""
