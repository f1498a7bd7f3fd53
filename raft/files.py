"""What the cleaner asks of Raft about archive files and the start of the log."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from quorumlog.raft.callers import Callers
from quorumlog.raft.replica import Replica


class Files:
    """`Consensus.files`: replicates the files that entries name, and says when segments may be deleted."""

    def __init__(self, replica: Replica, callers: Callers) -> None:
        self._engine = replica.engine
        self._maintenance = replica.maintenance
        self._handover = replica.disk_handover
        self._callers = callers

    async def replicate(self, files: Sequence[int], timeout_s: float) -> None:
        """Copy these local archive files to the peers, and return when a majority has them.

        Raises NotLeader, Busy, or NotConfirmed after `timeout_s` without progress.
        """
        begin = self._maintenance.archive_replicator.begin
        await self._callers.begin(lambda resolve: begin(files, timeout_s, resolve))

    @contextmanager
    def freeing_space(self) -> Iterator[None]:
        """Delay the handover from a full disk, while temporary files are written that will free space."""
        self._handover.set_freeing_space(True)
        try:
            yield
        finally:
            self._handover.set_freeing_space(False)

    def take_unpublished(self) -> dict[int, int]:
        """Return, then forget, the topics with archive files that were written but never put into use.

        Each topic id maps to the Raft index of the list of archive files that the new files were to replace.
        """
        return self._maintenance.archive_keeper.take_unpublished()

    def may_start_at(self, base: int) -> bool:
        """Return whether the leader may now propose deleting all segments before Raft index `base`."""
        return self._maintenance.retention.may_start_at(base)

    def is_archive_safe(self) -> bool:
        """Return whether a majority has fsynced the entries that list archive files. Only a leader knows."""
        return self._engine.is_leader_ready and self._maintenance.retention.is_archive_safe()
