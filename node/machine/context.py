"""The entry that is being applied, as the parts see it."""

from __future__ import annotations

from typing import Any, Final

from quorumlog.storage.offset_index import ActiveOffsetIndex, PartitionKey

STAMP_BITS: Final = 12  # for the number of a command in its entry


class Context:
    """The entry that is being applied: its index, time and offset index, and the changes that parts report.

    There is no clock: `time_ms` is the only time, and it is the same on every node.
    """

    __slots__ = ("body", "changed", "next_body", "offset_index", "raft_index", "staged", "stamp", "time_ms")

    def __init__(
        self,
        raft_index: int,
        time_ms: int,
        offset_index: ActiveOffsetIndex,
        changed: dict[PartitionKey, int],
        first_body: int,
    ) -> None:
        self.raft_index = raft_index
        # The stamp of the command that is being applied. Stamps increase and are never reused.
        self.stamp = raft_index << STAMP_BITS
        self.time_ms = time_ms  # the cluster's clock when the entry was made; only a rewind lowers it
        self.offset_index = offset_index  # the active segment's offset index, which gets a row for each batch
        # Partitions that grew, with the bytes added, or whose topic was deleted.
        self.changed = changed
        # File positions in the segment: of the current operation's body, and of the next body. Only the
        # machine sets them.
        self.body = self.next_body = first_body
        # The effects of the operations checked so far, in the same command. Each part has its own keys.
        self.staged: dict[Any, Any] = {}
