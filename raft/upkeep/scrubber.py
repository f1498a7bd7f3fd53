"""Scrubber: reads all sealed files back from the disk, again and again, slowly, in the thread that seals."""

from __future__ import annotations

import logging
import math
from functools import partial

from quorumlog.raft.base.errors import fail
from quorumlog.raft.base.status import ScrubStatus
from quorumlog.raft.site import Site
from quorumlog.raft.upkeep.copying.segment_server import STEP_COST
from quorumlog.storage.scrub import Scrub

logger = logging.getLogger(__name__)


class Scrubber:
    """Walks over the files at no more than `scrub_bytes_per_s`, and begins a walk at most every
    `scrub_period_s`.

    A step is at most STEP_COST, so that a seal does not wait for long.
    """

    def __init__(self, site: Site) -> None:
        config = site.config
        self._log = site.log
        self._worker = site.host.seal_worker
        self._clock = site.host.clock
        self._bytes_per_s = config.scrub_bytes_per_s
        self._period_s = config.scrub_period_s
        # At a low rate in smaller steps: none takes more than a twentieth of a second's share.
        self._budget = min(STEP_COST, config.scrub_bytes_per_s // 20 + 1)
        self._walk: Scrub | None = None
        self._began = 0.0
        self._next_at = 0.0
        self._busy = False
        self._walks = 0
        self._found = 0
        self._is_stopped = config.scrub_bytes_per_s == 0

    @property
    def status(self) -> ScrubStatus:
        """How far it has come."""
        walk = self._walk
        if walk is None:
            return ScrubStatus(0, 0, self._walks, self._found)
        progress = walk.progress
        return ScrubStatus(
            progress.bytes_done, progress.bytes_total, self._walks, self._found + progress.found
        )

    def stop(self) -> None:
        """Take no further step."""
        self._is_stopped = True

    def deadline(self) -> float:
        """Return when the next step is due."""
        has_files = len(self._log.bases) > 1 or self._log.archive.here
        if self._is_stopped or self._busy or (self._walk is None and not has_files):
            return math.inf
        return self._next_at

    def tick(self, now: float) -> None:
        """Take a step."""
        if self._walk is None:
            self._walk = Scrub(self._log)
            self._began = now
        self._busy = True
        costs: list[int] = []
        walk = self._walk
        self._worker.submit(
            lambda: costs.append(walk.step(self._budget)), partial(self._stepped, walk, costs)
        )

    def abandon(self) -> None:
        """Give up the walk: the log is being replaced."""
        self._walk = None

    def _stepped(self, walk: Scrub, costs: list[int], error: BaseException | None) -> None:
        self._busy = False
        if error is not None:
            fail(error)
        now = self._clock()
        self._next_at = max(self._next_at, now) + costs[0] / self._bytes_per_s
        if walk is self._walk and walk.is_done:
            self._walk = None
            self._walks += 1
            progress = walk.progress
            self._found += progress.found
            self._next_at = max(self._next_at, self._began + self._period_s)
            logger.info(
                "scrubbed %d bytes in %.0f s: %d damaged files",
                progress.bytes_done,
                now - self._began,
                progress.found,
            )
