"""The entry that is being applied, as the parts see it."""

from __future__ import annotations

from typing import Any, Final

from quorumlog.storage.offset_index import ActiveOffsetIndex, PartitionKey

STAMP_BITS: Final = 12  # for the number of a command in its entry


class Context:
    """The entry's index, time and view, and the changes that parts report.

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
        self.offset_index = (
            offset_index  # of the segment that holds the entry: appended batches get their rows here
        )
        # Partitions that grew, with the bytes added, or whose topic was deleted.
        self.changed = changed
        # Positions in the segment's file: of the body of the operation that is being applied, and of the one
        # that follows all those seen so far. Only the machine sets them.
        self.body = self.next_body = first_body
        # The effects of the operations checked so far, in the same command. Each part has its own keys.
        self.staged: dict[Any, Any] = {}
