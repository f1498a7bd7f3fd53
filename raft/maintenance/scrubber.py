"""Rereads all sealed files periodically, at a limited rate, to find corruption."""

from __future__ import annotations

import logging
import math
import struct
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from quorumlog.proto.checksum import crc32c, masked
from quorumlog.raft.base.errors import fail
from quorumlog.raft.base.status import ScrubStatus
from quorumlog.raft.context import ReplicaContext
from quorumlog.raft.maintenance.scrub import END, START, Scrub, ScrubPosition
from quorumlog.raft.maintenance.segment_server import STEP_COST
from quorumlog.storage.disk.files import FileSystem, read_file, write_all
from quorumlog.storage.format import SUM

logger = logging.getLogger(__name__)

NAME: Final = "scrub"
_MAGIC: Final = b"QLSCRUB1"
_FIELDS: Final = struct.Struct("<8sqqBQ")


class ScrubCheckpoint(NamedTuple):
    """The scrub's position and schedule, in `group-0/scrub`. Times are ms since the epoch.

    Losing it only restarts the scrub, so it is overwritten in place and never synced. Older releases ignore
    it.
    """

    began_ms: int  # of the latest scrub
    completed_ms: int  # of the latest complete scrub; without one, the start of the first
    position: ScrubPosition

    @classmethod
    def load(cls, files: FileSystem, path: Path) -> ScrubCheckpoint | None:
        """Return the stored checkpoint; None if it is missing, unreadable or corrupt."""
        try:
            content = read_file(files, path) or b""
            _, began_ms, completed_ms, stage, number = _FIELDS.unpack_from(content)
        except (OSError, struct.error):
            return None
        found = cls(began_ms, completed_ms, ScrubPosition(stage, number))
        return found if content.startswith(found._encoded()) else None

    def save(self, files: FileSystem, path: Path) -> None:
        """Write the checkpoint to `path`, without fsync. Raises OSError."""
        write_all(files.open(path, create=not files.exists(path)), self._encoded(), 0)

    def _encoded(self) -> bytes:
        fields = _FIELDS.pack(_MAGIC, self.began_ms, self.completed_ms, *self.position)
        return fields + SUM.pack(masked(crc32c(fields)))


# Walks start one period apart. If each takes under a fifth of it, no file waits for more than 1.2 periods,
# however the files and their order change.
WALK_PERIODS: Final = 0.18
OVERDUE_PERIODS: Final = 1.2
BYTES_PER_S_MIN: Final = 4 * 10**6
BYTES_PER_S_MAX: Final = 32 * 10**6  # with tiny entries, a third of the interpreter's time


class Scrubber:
    """Verifies all sealed files once per `scrub_period_s`, resuming after a restart.

    It reads at `scrub_bytes_per_s`, or by default fast enough to finish in time. It reads only about
    STEP_COST bytes at once, because it shares its thread with the sealing of segments.
    """

    def __init__(self, context: ReplicaContext) -> None:
        config = context.config
        self._log = context.log
        self._worker = context.host.seal_worker
        self._clock = context.host.clock
        self._bytes_per_s = config.scrub_bytes_per_s
        self._period_s = config.scrub_period_s
        # At a low rate, use smaller steps: each reads at most a twentieth of one second's budget.
        self._budget = min(STEP_COST, (config.scrub_bytes_per_s or BYTES_PER_S_MIN) // 20 + 1)
        self._walk: Scrub | None = None
        self._position = END
        self._began = 0.0
        self._completed_at = math.inf  # of the last walk; without one, the start of the first
        self._next_at = 0.0
        self._busy = False
        self._walks = 0
        self._found = 0
        self._is_stopped = config.scrub_bytes_per_s == 0
        self._wall_clock_ms = context.host.wall_clock_ms
        self._files = context.hard_state.files
        self._path = context.hard_state.path.with_name(NAME)
        if not self._is_stopped and (checkpoint := ScrubCheckpoint.load(self._files, self._path)):
            self._resume(checkpoint)

    def _resume(self, checkpoint: ScrubCheckpoint) -> None:
        now, now_ms = self._clock(), self._wall_clock_ms()
        self._position = checkpoint.position
        self._began = now - max(0, now_ms - checkpoint.began_ms) / 1000
        self._completed_at = now - max(0, now_ms - checkpoint.completed_ms) / 1000
        # A start in the future comes from a wrong clock, and must not postpone the scrub.
        if self._position == END and checkpoint.began_ms <= now_ms:
            self._next_at = max(0.0, self._began + self._period_s)

    @property
    def _has_work(self) -> bool:
        has_files = len(self._log.bases) > 1 or bool(self._log.archive.local_files)
        return not self._is_stopped and (self._walk is not None or has_files)

    @property
    def status(self) -> ScrubStatus:
        """The progress of the scrub."""
        due_at = self._completed_at + OVERDUE_PERIODS * self._period_s
        overdue_s = max(0.0, self._clock() - due_at) if self._has_work else 0.0
        walk = self._walk
        if walk is None:
            return ScrubStatus(0, 0, self._walks, self._found, overdue_s)
        progress = walk.progress
        return ScrubStatus(
            progress.bytes_done, progress.bytes_total, self._walks, self._found + progress.found, overdue_s
        )

    def stop(self) -> None:
        """Stop scrubbing."""
        self._is_stopped = True

    def deadline(self) -> float:
        """Return when the scrub may next read, according to its rate limit and period."""
        return self._next_at if self._has_work and not self._busy else math.inf

    def tick(self, now: float) -> None:
        """Verify the next part of the log."""
        if self._position == END:
            self._position, self._began = START, now
            self._completed_at = min(self._completed_at, now)
        walk = self._walk = self._walk or Scrub(self._log, self._position)
        self._busy = True
        costs: list[int] = []
        step = partial(self._step, walk, now, self._wall_clock_ms())
        self._worker.submit(lambda: costs.append(step()), partial(self._stepped, walk, costs))

    def abandon(self) -> None:
        """Discard the list of files to scrub, but keep the position, when a snapshot replaces the log."""
        self._walk = None

    def _step(self, walk: Scrub, now: float, now_ms: int) -> int:
        """Verify the checksums of more data, and save the position. Return the bytes to rate-limit."""
        before = walk.position
        cost = walk.step(self._budget)
        if walk.position != before or before == START:
            began_ms = now_ms - round((now - self._began) * 1000)
            completed_ms = now_ms if walk.is_done else now_ms - round((now - self._completed_at) * 1000)
            with suppress(OSError):  # a full disk must not stop the scrub
                ScrubCheckpoint(began_ms, completed_ms, walk.position).save(self._files, self._path)
        return cost

    def _rate(self, walk: Scrub, now: float) -> float:
        if self._bytes_per_s:
            return self._bytes_per_s
        left_s = self._began + WALK_PERIODS * self._period_s - now
        needed = walk.cost_left / left_s if left_s > 0 else math.inf
        return min(max(needed, BYTES_PER_S_MIN), BYTES_PER_S_MAX)

    def _stepped(self, walk: Scrub, costs: list[int], error: BaseException | None) -> None:
        self._busy = False
        if error is not None:
            fail(error)
        now = self._clock()
        self._next_at = max(self._next_at, now) + costs[0] / self._rate(walk, now)
        if walk is not self._walk:
            return
        self._position = walk.position
        if walk.is_done:
            self._completed_at = now
            self._walk = None
            self._walks += 1
            progress = walk.progress
            self._found += progress.found
            self._next_at = max(self._next_at, self._began + self._period_s)
            logger.info("scrub completed in %.0f s: %d corrupt files", now - self._began, progress.found)
