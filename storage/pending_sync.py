"""PendingSync: one in-flight fdatasync, in any thread, and the entries that it makes durable."""

from __future__ import annotations

from quorumlog.storage.active_segment import ActiveSegment
from quorumlog.storage.errors import SyncFailed


class PendingSync:
    """Created by Log.begin_sync, run in a worker thread, and passed to Log.finish_sync.

    - `target` and `position` were appended before the sync began. A truncation lowers them in the log's
      thread, and the sync then covers only the unchanged prefix.
    """

    def __init__(self, segment: ActiveSegment, target: int, position: int) -> None:
        self.segment = segment  # keeps the file open, whatever the log does meanwhile
        self.target = target  # raft index
        self.position = position  # in the segment's file
        self.is_done = False
        self.error: SyncFailed | None = None

    def run(self) -> None:
        """Sync the segment. Raises SyncFailed."""
        segment = self.segment
        try:
            if segment.predecessor is not None:
                segment.announce()
            segment.sync_data()
        except (OSError, SyncFailed) as error:
            self.error = SyncFailed(f"{self.segment.name}: {error}")
            raise self.error from error
        self.is_done = True
