"""The last offset of each recently written record key, to check guards that require an unchanged key.

Only leaders up to 0.9.0 write such guards and hashes. A replay needs them to give each write its outcome.

The table is not in snapshots. It is cleared at the start of each segment, which is also where a log replay
starts, so all nodes have the same table. Clearing is safe: a guard that needs older history is refused.

In an encrypted log, record keys are hashed with the encryption key, so a key rotation clears the table too.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from quorumlog.node.machine.part import Context, Part, Parts
from quorumlog.proto import entry_pb2
from quorumlog.storage.format.offset_index import PartitionKey

# Across all partitions: about 7 MB. Results depend on it, so a change needs a feature level.
KEYS_MAX: Final = 65_536


@dataclass(slots=True)
class Window:
    """The last offset of each record key written to a partition between the offsets `start` and `end`."""

    start: int
    end: int
    last_offsets: dict[int, int] = field(default_factory=dict)  # by key hash


class RecentKeys(Part):
    """Remembers the recently written record keys of each partition, to check guards on keys."""

    def __init__(self, _parts: Parts) -> None:
        self._windows: dict[PartitionKey, Window] = {}
        self._scope = 0, 0  # the windows belong to this segment (its base) and encryption key (its id)
        self._count = 0  # keys added since the windows were cleared

    def window(self, partition: PartitionKey, end: int, key_id: int, context: Context) -> Window:
        """Return a partition's recently written keys, or an empty Window if they are not up to date."""
        window = self._windows.get(partition) if self._scope == (context.offset_index.base, key_id) else None
        return window if window is not None and window.end == end else Window(end, end)

    def add(self, append: entry_pb2.Append, offset: int, context: Context) -> None:
        """Remember the offset of each record key in a batch that was appended at `offset`."""
        partition = append.topic_id, append.partition
        hashes, key_id = append.key_hashes, append.batch.key_id
        if self._scope != (context.offset_index.base, key_id) or self._count + len(hashes) > KEYS_MAX:
            self._clear()
            self._scope = context.offset_index.base, key_id
        window = self._windows[partition] = self.window(partition, offset, key_id, context)
        known = len(window.last_offsets)
        window.end = offset + len(hashes)
        window.last_offsets.update(zip(hashes, range(offset, window.end), strict=True))
        self._count += len(window.last_offsets) - known

    def skip(self, partition: PartitionKey, offset: int) -> None:
        """Account for a transaction marker, which takes an offset but writes no key."""
        if (window := self._windows.get(partition)) is not None and window.end == offset:
            window.end += 1

    def load(self, snapshot: entry_pb2.StateSnapshot) -> Callable[[], None]:
        return self._clear

    def _clear(self) -> None:
        self._windows.clear()
        self._count = 0
