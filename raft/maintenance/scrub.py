"""Scrub: reads all sealed files of a log in small steps, to detect corruption before the data is needed.

It bypasses the page cache and reports corruption to the log, which quarantines the file. Files that are
deleted while the scrub runs are skipped.
"""

from __future__ import annotations

from collections.abc import Generator
from contextlib import suppress
from dataclasses import dataclass
from itertools import pairwise
from typing import Final, NamedTuple

from quorumlog.storage.errors import Corrupt, OutOfLog, Unreadable
from quorumlog.storage.lifecycle.quarantine import SealedFile
from quorumlog.storage.log_reader import LogReader
from quorumlog.storage.repair.check import FRAME_COST, FileCheck, LogCheck, Steps


class ScrubPosition(NamedTuple):
    """The last archive file or segment that a scrub has verified. Positions sort in scrub order."""

    stage: int
    number: int  # an archive file's content hash, or a segment's base


START: Final = ScrubPosition(0, 0)
_ARCHIVE: Final = 1
_SEGMENTS: Final = 2
END: Final = ScrubPosition(3, 0)


@dataclass(frozen=True, slots=True)
class ScrubProgress:
    """The progress of one scrub of the log's files."""

    base: int  # of the segment that is being read; 0: it has not begun
    bytes_done: int  # of log files
    bytes_total: int  # of all sealed log files, now
    found: int  # files that it has reported


class Scrub:
    """Verifies each file that exists when it starts: archive files, then segments, oldest first.

    Call `step` from a single thread; `progress` and `is_done` may be used from any.
    """

    def __init__(self, log: LogReader, after: ScrubPosition = START) -> None:
        self.position = after
        self.cost_left = 0  # an estimate for everything after `position`; known after the first step
        self.is_done = False
        self._log = log
        self._steps = self._walk()
        self._base = 0
        self._bytes_done = 0
        self._found = 0

    @property
    def progress(self) -> ScrubProgress:
        """The bytes verified and the corrupt files found so far."""
        total = self._log.sealed_bytes
        return ScrubProgress(self._base, min(self._bytes_done, total), total, self._found)

    def step(self, budget: int) -> int:
        """Verify about `budget` more bytes. Return the work done: bytes read, plus an overhead per entry."""
        spent = 0
        while spent < budget and not self.is_done:
            cost = next(self._steps, None)
            self.is_done = cost is None
            spent += cost or 0
        return spent

    def _walk(self) -> Steps:
        left = sorted(each for each in self._costs().items() if each[0] > self.position)
        self.cost_left = sum(cost for _, cost in left)
        for position, cost in left:
            if position.stage == _ARCHIVE:
                yield from self._check(SealedFile(position.number, "data"))
            else:
                yield from self._check_segment(position.number)
            self.position = position
            self.cost_left -= cost
        self.position = END

    def _costs(self) -> dict[ScrubPosition, int]:
        """Estimate the work to verify each archive file and segment. The log may change concurrently."""
        log, bases = self._log, self._log.bases
        sizes: dict[int, int] = {}
        for topic in list(log.archive.topics.values()):
            sizes.update(zip(topic.all_files, topic.all_sizes, strict=True))
        costs = {ScrubPosition(_ARCHIVE, each): sizes.get(each, 0) for each in list(log.archive.local_files)}
        for base, next_base in pairwise(bases):
            with suppress(KeyError):  # it was dropped
                costs[ScrubPosition(_SEGMENTS, base)] = log.size_of(base) + (next_base - base) * FRAME_COST
        costs[ScrubPosition(_SEGMENTS, bases[-1])] = 0  # the active segment's snapshot
        return costs

    def _check_segment(self, base: int) -> Steps:
        self._base = base
        check = yield from self._check(SealedFile(base, "log"))
        if check is not None:
            self._bytes_done += check.size
            yield from self._check(SealedFile(base, "index"), check.log)
        yield from self._check(SealedFile(base, "view"))
        yield from self._check(SealedFile(base, "state"))

    def _check(
        self, file: SealedFile, log_check: LogCheck | None = None
    ) -> Generator[int, None, FileCheck | None]:
        """Verify a file and report any corruption. Return its FileCheck if it is intact, else None."""
        log = self._log
        truncations = log.truncations
        if file in log.quarantined or not log.has_file(file):
            return None
        try:
            check = log.begin_check(file, log=log_check, whole=False)
            check.file.forget_cache()
            while not check.is_done:
                yield check.step(1)
            check.file.forget_cache()
        except (OutOfLog, Unreadable):  # the next walk checks a file that cannot be opened now
            return None
        except Corrupt as corruption:
            # A truncation or retention may have removed the file during the read, which is not corruption.
            if truncations == log.truncations and truncations % 2 == 0 and log.has_file(file):
                self._found += 1
                log.report(corruption)
            return None
        return check
