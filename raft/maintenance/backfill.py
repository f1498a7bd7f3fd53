"""Fetches the old segments that a new node lacks.

A node that joins a cluster with a long log starts from a recent snapshot, so it need not apply years of
entries. It remains a learner until it has copied the older segments from its peers, newest first. Whenever it
reaches a segment that has a snapshot, it prepends the segments copied so far to its log.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable, Generator
from functools import partial
from itertools import pairwise
from typing import Any, Final

from quorumlog.proto.checksum import Buffer
from quorumlog.proto.peer_pb2 import SegmentChunk
from quorumlog.raft.context import ReplicaContext
from quorumlog.raft.maintenance.script_runner import Script, ScriptRunner, checked
from quorumlog.storage.errors import Corrupt
from quorumlog.storage.lifecycle.quarantine import SealedFile
from quorumlog.storage.repair.backfill import Backfill
from quorumlog.storage.repair.copy import Copy

logger = logging.getLogger(__name__)

RETRY_S: Final = 10.0  # after no peer could help, or the disk was full


class Backfiller:
    """Copies older segments from peers to a new node. All methods and callbacks run on one thread."""

    def __init__(self, context: ReplicaContext, is_start_moving: Callable[[], bool]) -> None:
        """`is_start_moving()` says whether a snapshot is being installed, or old segments deleted."""
        self.is_joining = False  # the new start of the log is being saved
        self._context = context
        self._log = context.log
        self._sessions = context.peers.sessions
        self._clock = context.host.clock
        self._is_start_moving = is_start_moving
        self._runner = ScriptRunner(context, self._ended)
        self._backfill: Backfill | None = None  # the segments received so far
        self._next_at = -math.inf
        self._is_stopped = False

    def stop(self) -> None:
        """Abandon the backfill in progress, and fetch no more segments."""
        self._is_stopped = True
        self._runner.stop()

    def deadline(self) -> float:
        """Return when the pending request to a peer times out, or when to fetch more segments."""
        if self._runner.is_running or self._is_stopped:
            return self._runner.deadline()
        if not self._context.lacks_files:  # retention has deleted the segments that were still missing
            return math.inf if self._backfill is None else -math.inf
        return self._next_at

    def tick(self, now: float) -> None:
        """Start fetching more of the missing segments, or time out a request to a peer."""
        self._runner.tick(now)
        if not self._runner.is_running and self.deadline() <= now:
            self._runner.begin(self._complete() if self._context.lacks_files else self._give_up())

    def peer_connected(self) -> None:
        """Retry the backfill at once, since the newly connected peer may have the missing segments."""
        self._next_at = -math.inf

    def on_chunk(self, peer_id: str, chunk: SegmentChunk, attachment: Buffer | None) -> None:
        """Receive a chunk of a file from a peer. Ignore it if the backfill did not request it."""
        self._runner.on_chunk(peer_id, chunk, attachment)

    def _ended(self, has_joined: bool) -> None:
        self._next_at = -math.inf if has_joined else self._clock() + RETRY_S

    # The script ------------------------------------------------------------------------------

    def _complete(self) -> Script:
        """Fetch older segments back to one that has a snapshot, and prepend them to the log."""
        backfill = self._backfill
        # Retention may have passed the oldest one; then no node has the segments before it.
        is_late = backfill is not None and backfill.oldest.base < self._context.machine.log_start
        if backfill is None or backfill.joins != self._log.first_index or is_late:
            yield from self._give_up()
            backfill = self._backfill = self._log.begin_backfill()
        while not backfill.is_whole:
            is_added = yield from self._add_segment(backfill)
            if not is_added or backfill.joins != self._log.first_index:
                return False
        if self._is_start_moving():
            return False
        self.is_joining = True
        try:
            yield from self._log.joining(backfill)
        finally:
            self.is_joining = False
        self._backfill = None
        logger.info("copied older segments from peers: the log now starts at entry %d", self._log.first_index)
        for base, next_base in pairwise(sorted(backfill.sizes)):
            if self._log.open_offset_index(base).is_before_snapshot:
                self._log.report_missing_snapshot(
                    next_base
                )  # its peer disconnected or lacked it: the repairer tries all peers
        return True

    def _give_up(self) -> Script:
        """Delete the segments that were fetched but not yet added to the log."""
        backfill, self._backfill = self._backfill, None
        if backfill is not None:
            yield backfill.discard
        return True

    def _add_segment(self, backfill: Backfill) -> Script:
        """Fetch the segment before the oldest one from any peer that has it."""
        base = backfill.oldest.previous_base
        for peer_id in sorted(self._sessions):
            files = SealedFile(base, "log"), SealedFile(base, "view"), SealedFile(base, "state")
            log = yield from self._copied(backfill, peer_id, files[0], files[1])
            if log is None:
                continue
            # Entry 1 has no state before it, nor has every segment.
            offset_index = yield from self._copied(
                backfill, peer_id, files[1], files[2] if base > 1 else None
            )
            if offset_index is None:
                yield log.discard
                continue
            yield partial(backfill.add_segment, log, offset_index)
            if base > 1:
                state = yield from self._copied(backfill, peer_id, files[2])
                if state is not None:
                    yield partial(backfill.add_snapshot, state)
            return True
        return False

    def _copied(
        self, backfill: Backfill, peer_id: str, file: SealedFile, following: SealedFile | None = None
    ) -> Generator[Any, Any, Copy | None]:
        """Copy a peer's file to a temporary name, verify and fsync it. Return None if that fails."""

        def fits(chunk: SegmentChunk) -> bool:
            oldest = backfill.oldest
            expected = oldest.previous_term, oldest.previous_chain
            return file.suffix != "state" or (chunk.previous_term, chunk.previous_chain) == expected

        copy: Copy = yield partial(backfill.begin_copy, file)
        try:
            if (yield from self._runner.fetch(peer_id, copy, fits, following)):
                yield from checked(backfill.begin_check(copy))
                yield copy.sync
                return copy
        except Corrupt as corruption:
            logger.error("the copy of %s from %s is corrupt: %s", file.name, peer_id, corruption)
        yield copy.discard
        return None
