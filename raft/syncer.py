"""Runs fdatasync in a worker thread. Each call covers all entries appended before it."""

from __future__ import annotations

import logging
import math
from collections.abc import Callable
from typing import Final

from quorumlog.proto import entry_pb2
from quorumlog.raft.base.errors import fail
from quorumlog.raft.base.histogram import Histogram
from quorumlog.raft.context import ReplicaContext
from quorumlog.storage.errors import NoSpace
from quorumlog.storage.log import PendingSync

logger = logging.getLogger(__name__)

INTERVAL_S: Final = 1.0  # of the policy `interval`
# A segment's watermark lags one fsync behind. After this idle time one more fsync updates it, so that
# recovery can tell corruption of the newest entries from a torn tail.
IDLE_S: Final = 0.5


class Syncer:
    """Fsyncs the log in a worker thread as the sync policy requires, and calls `on_durable` afterwards.

    The thread also preallocates the next segment's files, so that a segment roll does not block the loop.
    """

    def __init__(self, context: ReplicaContext, on_durable: Callable[[], bool]) -> None:
        self.histogram = Histogram()  # of the syncs themselves, without the way to and from the worker
        self.last_s = 0.0  # the duration of the last sync, including its wait for the worker
        self.busy = False  # an fsync is running
        self._log = context.log
        self._raft_log = context.raft_log
        self._durability = context.durability
        self._worker = context.host.sync_worker
        self._clock = context.host.clock
        self._on_durable = on_durable
        self._ticket: PendingSync | None = None
        self._began = self._clock()
        self._took_s = 0.0  # written by the worker, read when it is done
        self._mark_is_behind = False
        self._preparing = False

    @property
    def target(self) -> int:
        """The last entry that the running fsync covers, or else the last durable one."""
        return self._ticket.target if self._ticket is not None else self._log.durable_index

    @property
    def began(self) -> float:
        """The time at which the most recent fsync of the log started."""
        return self._began

    def busy_s(self, now: float) -> float:
        """Return how long the running fsync has taken."""
        return now - self._began if self._ticket is not None else 0.0

    def start(self) -> None:
        """Begin an fsync if one is due and none is running."""
        if self.deadline() <= self._clock():
            self.begin()

    def begin(self) -> None:
        """Begin an fsync, unless one is running."""
        if self._ticket is None:
            self._began = self._clock()
            self._ticket, self.busy = self._log.begin_sync(), True
            self._worker.submit(self._run, self._done)

    def deadline(self) -> float:
        """Return when the next fsync is due; infinite if there is nothing to sync, or one is running."""
        if self._ticket is not None:
            return math.inf
        if self._log.durable_index >= self._raft_log.last_index:
            return self._began + IDLE_S if self._mark_is_behind else math.inf
        policy = self._durability.policy
        if policy == entry_pb2.SYNC_OS and self._durability.wanted_index <= self._log.durable_index:
            return math.inf
        return -math.inf if policy == entry_pb2.SYNC_ALWAYS else self._began + INTERVAL_S

    def _run(self) -> None:
        ticket, began = self._ticket, self._clock()
        assert ticket is not None
        ticket.run()
        self._took_s = self._clock() - began

    def _done(self, error: BaseException | None) -> bool:
        ticket, self._ticket, self.busy = self._ticket, None, False
        assert ticket is not None
        if error is not None:
            fail(error)
        self.last_s = self._clock() - self._began
        log, before = self._log, self._log.durable_index
        self._mark_is_behind = log.finish_sync(ticket) > before
        took_s = self._took_s
        if log.durable_index < self._raft_log.last_index:
            self.start()
        needs_timer = self._on_durable()  # before the bookkeeping, because a writer waits for it
        self.histogram.add(took_s)
        if log.wants_next and not self._preparing:
            self._preparing = True
            self._worker.submit(log.prepare_next, self._prepared)
        return needs_timer

    def _prepared(self, error: BaseException | None) -> None:
        self._preparing = False
        if isinstance(error, NoSpace):
            logger.warning("no disk space to preallocate the next segment: %s", error)
        elif error is not None:
            fail(error)
