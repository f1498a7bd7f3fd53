"""Store: where a table keeps its entries."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, Protocol, TypeAlias

from quorumlog.client.base.records import Record
from quorumlog.client.base.table_entry import TableEntry
from quorumlog.client.consumer.history import Mark, marks_of

STEP_RECORDS: Final = 1_000  # in one turn of the event loop; SQLite takes up to 20 ms for them


class Store(Protocol):
    """The storage interface of a table. Keys and values are bytes, and all calls come from one thread."""

    def open(self, source: str) -> dict[int, Mark]:
        """Open the store for the topic `source`, clearing any other topic's data; return where to resume.

        If it is already open for that topic, it keeps its staged records, and resumes after them.
        """

    def apply(self, records: Sequence[Record]) -> None:
        """Apply consumed records to the table in order, and save the offsets read, in one atomic update.

        After a topic has gained partitions, a key may have records in several partitions. The later append
        time then wins, and a value beats a tombstone in a tie. Tombstones are remembered, to override older
        values that arrive later from another partition.

        The update includes all records that were staged before.
        """

    def load(self, records: Sequence[Record], *, is_last: bool) -> Iterator[None]:
        """Like `apply`, in short steps, for a table that nobody reads until the last records are loaded.

        Before that, the store may keep records to itself. `open` and closing then discard them.
        """

    def stage(self, records: Sequence[Record]) -> None:
        """Take records for the next `apply`. Until then, reads do not see them, and closing discards them.

        The space that this takes depends on the number of their keys, not of the records.
        """

    def replace(self, key: bytes, newest: Record | None) -> None:
        """Make this the key's only record, staged or not, whatever its append time. No position changes."""

    def purge(self, until_ms: int) -> None:
        """Forget tombstones appended up to `until_ms`. Call only after reading all partitions that far."""

    def trim(self, starts: Mapping[int, int]) -> None:
        """Forget the entries, staged or not, whose records are before these offsets of their partitions."""

    def clear(self) -> None:
        """Delete all entries, tombstones, positions and staged records."""

    def get(self, key: bytes) -> TableEntry[bytes] | None:
        """Return the entry of a key."""

    def items(self) -> Iterable[tuple[bytes, TableEntry[bytes]]]:
        """Return all entries. Those that change concurrently may have their old or new value."""

    def __len__(self) -> int:
        """Return how many keys there are."""

    def close(self) -> None:
        """Close the store."""


_Stored: TypeAlias = tuple[bytes, int, int, int, int]  # a TableEntry, and the append time


class MemoryStore:
    """A Store in a dictionary. Staged records change it at once, and reads use the entries they replaced."""

    def __init__(self) -> None:
        self._entries: dict[bytes, _Stored] = {}
        self._replaced: dict[bytes, _Stored | None] = {}  # what reads see of the staged keys
        self._visible_count = 0  # of keys, while any are staged
        self._tombstones: dict[bytes, tuple[int, int]] = {}  # partition and append time
        self._positions: dict[int, Mark] = {}
        self._source = ""

    def open(self, source: str) -> dict[int, Mark]:
        if source != self._source:
            self.clear()
            self._source = source
        return dict(self._positions)

    def apply(self, records: Sequence[Record]) -> None:
        self._write(records)
        self._positions |= marks_of(records)
        self._replaced.clear()

    def load(self, records: Sequence[Record], *, is_last: bool) -> Iterator[None]:
        for first in range(0, len(records), STEP_RECORDS):
            self.apply(records[first : first + STEP_RECORDS])
            yield

    def stage(self, records: Sequence[Record]) -> None:
        self._visible_count = len(self)
        for record in records:
            if record.key is not None and record.key not in self._replaced:
                self._replaced[record.key] = self._entries.get(record.key)
        self._write(records)
        self._positions |= marks_of(records)

    def replace(self, key: bytes, newest: Record | None) -> None:
        others = len(self) - (self.get(key) is not None)
        for held in (self._entries, self._replaced, self._tombstones):
            held.pop(key, None)
        self._write([] if newest is None else [newest])
        self._visible_count = others + (key in self._entries)

    def _write(self, records: Sequence[Record]) -> None:
        entries, tombstones = self._entries, self._tombstones
        for _, partition, offset, timestamp_ms, append_time_ms, key, value, _, _ in records:
            if key is None:
                continue
            found = entries.get(key)
            if found and found[1] != partition and found[4] + (value is None) > append_time_ms:
                continue
            if (deleted := tombstones.get(key)) and deleted[0] != partition and deleted[1] > append_time_ms:
                continue
            if value is None:
                entries.pop(key, None)
                tombstones[key] = partition, append_time_ms
            else:
                entries[key] = value, partition, offset, timestamp_ms, append_time_ms

    def purge(self, until_ms: int) -> None:
        self._tombstones = {key: each for key, each in self._tombstones.items() if each[1] > until_ms}

    def trim(self, starts: Mapping[int, int]) -> None:
        entries, replaced, start_of = self._entries, self._replaced, starts.get
        for key in [key for key, found in entries.items() if found[2] < start_of(found[1], 0)]:
            del entries[key]
            self._visible_count -= key not in replaced
        for key in [key for key, found in replaced.items() if found and found[2] < start_of(found[1], 0)]:
            replaced[key] = None
            self._visible_count -= 1

    def clear(self) -> None:
        self._entries.clear()
        self._replaced.clear()
        self._tombstones.clear()
        self._positions.clear()
        self._source = ""

    def get(self, key: bytes) -> TableEntry[bytes] | None:
        found = self._entries.get(key)
        if self._replaced:
            found = self._replaced.get(key, found)
        return None if found is None else TableEntry(*found[:4])

    def items(self) -> Iterator[tuple[bytes, TableEntry[bytes]]]:
        visible = self._entries | self._replaced
        return ((key, TableEntry(*found[:4])) for key, found in visible.items() if found is not None)

    def __len__(self) -> int:
        return self._visible_count if self._replaced else len(self._entries)

    def close(self) -> None:
        self.clear()
