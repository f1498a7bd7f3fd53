"""Fetches the old segments that a new node lacks.

A new node of a long log starts from a recent snapshot, so it need not apply years of entries. It remains a
learner until it has copied the older segments from its peers, newest first. They are added to its log in
runs, each of which starts with a snapshot.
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
from quorumlog.storage.copy import Copy
from quorumlog.storage.errors import Damaged
from quorumlog.storage.fences import SealedFile
from quorumlog.storage.front import Front

logger = logging.getLogger(__name__)

RETRY_S: Final = 10.0  # after no peer could help, or the disk was full


class Backfiller:
    """Copies runs of segments. `tick`, `on_chunk` and the worker's callbacks share one thread."""

    def __init__(self, context: ReplicaContext, is_installing: Callable[[], bool]) -> None:
        """`is_installing` says whether a snapshot is replacing the log."""
        self._context = context
        self._log = context.log
        self._sessions = context.peers.sessions
        self._clock = context.host.clock
        self._is_installing = is_installing
        self._runner = ScriptRunner(context, self._ended)
        self._front: Front | None = None  # what has come so far
        self._next_at = -math.inf
        self._is_stopped = False

    def stop(self) -> None:
        """Abandon the current run, and start no other."""
        self._is_stopped = True
        self._runner.stop()

    def deadline(self) -> float:
        """Return when to give up on a peer, or to begin."""
        if self._runner.is_running or self._is_stopped:
            return self._runner.deadline()
        if not self._context.lacks_files:  # retention has passed what was still to come
            return math.inf if self._front is None else -math.inf
        return self._next_at

    def tick(self, now: float) -> None:
        """Start the next run, or give up on an unresponsive peer."""
        self._runner.tick(now)
        if not self._runner.is_running and self.deadline() <= now:
            self._runner.begin(self._complete() if self._context.lacks_files else self._give_up())

    def peer_connected(self) -> None:
        """Ask again: the new peer may have them."""
        self._next_at = -math.inf

    def on_chunk(self, peer_id: str, chunk: SegmentChunk, attachment: Buffer | None) -> None:
        """Handle a reply, unless it was not requested."""
        self._runner.on_chunk(peer_id, chunk, attachment)

    def _ended(self, has_joined: bool) -> None:
        self._next_at = -math.inf if has_joined else self._clock() + RETRY_S

    # The script ------------------------------------------------------------------------------

    def _complete(self) -> Script:
        """Fetch a run of segments, and let the log begin with it."""
        front = self._front
        # Retention may have passed the oldest one: what comes before it is gone everywhere.
        is_late = front is not None and front.oldest.base < self._context.machine.log_start
        if front is None or front.joins != self._log.first_index or is_late:
            yield from self._give_up()
            front = self._front = self._log.begin_front()
        while not front.is_whole:
            is_added = yield from self._add_segment(front)
            if not is_added or front.joins != self._log.first_index:
                return False
        if self._is_installing():
            return False
        self._log.join(front)
        self._front = None
        logger.info("backfill: the log now starts at entry %d", self._log.first_index)
        for base, next_base in pairwise(sorted(front.sizes)):
            if self._log.open_view(base).is_before_state:
                self._log.miss_state(next_base)  # its peer went away, or lacked it: the repairer asks all
        return True

    def _give_up(self) -> Script:
        """Delete the files of an abandoned run."""
        front, self._front = self._front, None
        if front is not None:
            yield front.discard
        return True

    def _add_segment(self, front: Front) -> Script:
        """Fetch the segment before the oldest one from any peer that has it."""
        base = front.oldest.previous_base
        for peer_id in sorted(self._sessions):
            files = SealedFile(base, "log"), SealedFile(base, "view"), SealedFile(base, "state")
            log = yield from self._copied(front, peer_id, files[0], files[1])
            if log is None:
                continue
            # Entry 1 has no state before it, nor has every segment.
            view = yield from self._copied(front, peer_id, files[1], files[2] if base > 1 else None)
            if view is None:
                yield log.discard
                continue
            yield partial(front.take_segment, log, view)
            if base > 1:
                state = yield from self._copied(front, peer_id, files[2])
                if state is not None:
                    yield partial(front.take_state, state)
            return True
        return False

    def _copied(
        self, front: Front, peer_id: str, file: SealedFile, following: SealedFile | None = None
    ) -> Generator[Any, Any, Copy | None]:
        """Return a peer's file, checked and durable, under another name; None: the peer cannot help."""

        def fits(chunk: SegmentChunk) -> bool:
            oldest = front.oldest
            expected = oldest.previous_term, oldest.previous_chain
            return file.suffix != "state" or (chunk.previous_term, chunk.previous_chain) == expected

        copy: Copy = yield partial(front.begin_copy, file)
        try:
            if (yield from self._runner.fetch(peer_id, copy, fits, following)):
                yield from checked(front.begin_check(copy))
                yield copy.sync
                return copy
        except Damaged as damage:
            logger.error("the copy of %s from %s is corrupt: %s", file.name, peer_id, damage)
        yield copy.discard
        return None
