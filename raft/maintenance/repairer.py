"""Replaces corrupt sealed files with copies from peers, and fetches missing archive files.

It repairs one file at a time, newest segment first, since a log file is checked against its successor:

    recheck  read the file again, in case the error was transient; an entry index is rebuilt from its log
    fetch    request it from one peer, chunk by chunk, into a temporary file
    verify   check the whole copy as the scrubber would: frames, the chain on both sides, checksums and size
    install  make it durable, rename it over the corrupt file, and lift the quarantine

If a peer does not respond, or has no good copy, the next one is asked; after the last, all are asked again
later. The corrupt file is not touched before a copy is verified. Any peer will do: replicas are identical.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable
from functools import partial
from itertools import chain
from typing import Final

from quorumlog.proto.checksum import Buffer
from quorumlog.proto.peer_pb2 import SegmentChunk
from quorumlog.raft.base.errors import fail
from quorumlog.raft.context import ReplicaContext
from quorumlog.raft.maintenance.script_runner import Script, ScriptRunner, checked
from quorumlog.storage.archive.archive import Archive
from quorumlog.storage.errors import Corrupt
from quorumlog.storage.lifecycle.quarantine import SealedFile
from quorumlog.storage.log import Log
from quorumlog.storage.repair.check import FileCheck
from quorumlog.storage.repair.copy import Copy

logger = logging.getLogger(__name__)

RETRY_S: Final = 10.0  # after no peer could help, or the disk was full

_ORDER: Final = ("log", "index", "view", "state", "data")


class Repairer:
    """Replaces corrupt files with copies from peers. All methods and callbacks run on one thread."""

    def __init__(
        self, context: ReplicaContext, repaired: Callable[[], None], leader_commit: Callable[[], int]
    ) -> None:
        """Set up file repair. `repaired()` is called after a corrupt or missing file has been restored."""
        self._engine = context.engine
        self._raft_log = context.raft_log
        self._leader_commit = leader_commit
        self._log = context.log
        self._sessions = context.peers.sessions
        self._worker = context.host.seal_worker
        self._clock = context.host.clock
        self._repaired = repaired
        self._runner = ScriptRunner(context, self._ended)
        self._file: SealedFile | None = None
        self._copy: Copy | None = None
        self._missing: list[SealedFile] = []  # the next is last; sorted once, since there can be thousands
        self._not_before: dict[SealedFile, float] = {}
        self._given_up: set[SealedFile] = set()  # no peer has them; this was logged
        self._report_after: dict[SealedFile, int] = {}  # by missing file: the entry to apply first
        self._is_stopped = False

    @property
    def has_failed(self) -> bool:
        """Whether the latest repair attempt has failed for every corrupt file."""
        return all(file in self._not_before for file in self._log.quarantined)

    def _is_wanted(self, file: SealedFile) -> bool:
        """Return whether a file is corrupt or missing."""
        return file in self._log.quarantined or file in self._log.archive.missing

    def stop(self) -> None:
        """Abandon the current repair, and start no other."""
        self._is_stopped = True
        self._runner.stop()

    def deadline(self) -> float:
        """Return when the pending request to a peer times out, or when the next repair is due."""
        if self._runner.is_running or self._is_stopped:
            return self._runner.deadline()
        earliest = math.inf
        for file in chain(self._log.quarantined, self._log.archive.missing):
            if file not in self._not_before:
                return -math.inf
            earliest = min(earliest, self._not_before[file])
        return earliest

    def tick(self, now: float) -> None:
        """Start the next repair, or give up on an unresponsive peer."""
        self._runner.tick(now)
        if not (self._runner.is_running or self._is_stopped) and (file := self._next_file(now)):
            self._file = file
            self._runner.begin(self._repair(file))

    def peer_connected(self) -> None:
        """Retry failed repairs at once, since the newly connected peer may have intact copies."""
        self._not_before.clear()

    def on_chunk(self, peer_id: str, chunk: SegmentChunk, attachment: Buffer | None) -> None:
        """Receive a chunk of a file from a peer. Ignore it if the repair did not request it."""
        self._runner.on_chunk(peer_id, chunk, attachment)

    def _next_file(self, now: float) -> SealedFile | None:
        def is_due(file: SealedFile) -> bool:
            return self._is_wanted(file) and self._not_before.get(file, now) <= now

        while self._missing and not is_due(self._missing[-1]):
            self._missing.pop()
        if not self._missing:
            self._not_before = {file: at for file, at in self._not_before.items() if self._is_wanted(file)}
            self._report_after = {
                file: at for file, at in self._report_after.items() if self._is_wanted(file)
            }
            self._missing = sorted(
                filter(is_due, self._log.archive.missing), key=place_in_queue, reverse=True
            )
        corrupt = filter(is_due, self._log.quarantined)
        return min(chain(corrupt, self._missing[-1:]), key=place_in_queue, default=None)

    def _ended(self, is_repaired: bool) -> None:
        file, self._file = self._file, None
        copy, self._copy = self._copy, None
        assert file is not None
        if copy is not None:
            self._worker.submit(copy.discard, _discarded)
        if is_repaired:
            self._given_up.discard(file)
            logger.log(_level_of(file), "%s is intact", file.name)
            self._repaired()
            self.tick(self._clock())  # a stub takes less time than the wait for the next tick
        elif self._is_wanted(file):
            self._not_before[file] = self._clock() + RETRY_S

    def _is_still_needed(self, file: SealedFile) -> bool:
        """Return whether `file` is corrupt, or is a missing archive file that the up-to-date log lists."""
        if file in self._log.quarantined:
            return True
        if self._engine.leader_id is None or file.base not in self._log.archive.differences.lacking:
            return False
        newest = max(self._log.last_index, self._leader_commit())
        return self._raft_log.applied_index >= min(newest, self._report_after.setdefault(file, newest))

    # The scripts -----------------------------------------------------------------------------

    def _repair(self, file: SealedFile) -> Script:
        log = self._holder_of(file)
        if file.suffix == "index":
            return (yield from self._remake_index(file))
        try:
            check = log.begin_check(file)
            yield from checked(check)
        except Corrupt as corruption:
            if corruption.file != file.name:
                raise
        else:
            log.release_from_quarantine(file)
            yield from self._check_index(check)
            return True
        tried: set[str] = set()
        while (peer_id := min(set(self._sessions) - tried, default=None)) is not None:
            tried.add(peer_id)
            if (yield from self._repair_from(peer_id, file)):
                return True
        if tried and file not in self._given_up and self._is_still_needed(file):
            self._given_up.add(file)  # it may take days until another peer is there
            logger.error("%s: no peer has a good copy; retrying every %.0f s", file.name, RETRY_S)
        return False

    def _remake_index(self, file: SealedFile) -> Script:
        log = self._log
        check = log.begin_check(SealedFile(file.base, "log"), with_index=True)
        yield from checked(check)
        assert check.log is not None
        copy = self._copy = yield partial(log.begin_copy, file)
        yield partial(copy.write, check.log.index_bytes)
        yield copy.sync
        yield from log.installing_copy(copy, check.log.neighbours)
        self._copy = None
        return True

    def _holder_of(self, file: SealedFile) -> Log | Archive:
        return self._log.archive if file.suffix == "data" else self._log

    def _repair_from(self, peer_id: str, file: SealedFile) -> Script:
        log = self._holder_of(file)
        copy = self._copy = yield partial(log.begin_copy, file)
        if not (yield from self._runner.fetch(peer_id, copy, partial(self._fits, peer_id, file))):
            return False
        check = log.begin_check(file, copy.content)
        try:
            yield from checked(check)
        except Corrupt as corruption:
            logger.error("the replacement file from %s is also corrupt: %s", peer_id, corruption)
            return False
        yield copy.sync
        yield from log.installing_copy(copy, check.log.neighbours if check.log is not None else None)
        self._copy = None
        logger.log(_level_of(file), "%s: copied from %s, %d bytes", file.name, peer_id, copy.size)
        yield from self._check_index(check)
        return True

    def _check_index(self, check: FileCheck) -> Script:
        """Verify the entry index of a segment whose log file was just repaired, and report corruption."""
        if check.log is not None:
            file = SealedFile(check.log.neighbours.base, "index")
            try:
                if self._log.has_file(file):
                    yield from checked(self._log.begin_check(file, log=check.log))
            except Corrupt as corruption:
                self._log.report(corruption)
        return True

    def _fits(self, peer_id: str, file: SealedFile, chunk: SegmentChunk) -> bool:
        """Return whether the last entry in a peer's snapshot has the same term and checksum as ours."""
        if file.suffix != "state":
            return True
        header = self._log.header_of(file.base)
        expected = (header.previous_term, header.previous_chain)
        if (chunk.previous_term, chunk.previous_chain) == expected:
            return True
        logger.error(
            "%s: rejecting the copy from %s: that peer's log differs from this node's at entry %d",
            file.name,
            peer_id,
            file.base - 1,
        )
        return False


def place_in_queue(file: SealedFile) -> tuple[bool, int, int]:
    """Return the sort key for repairs: segments before archive files, and the newest first."""
    return file.suffix == "data", -file.base, _ORDER.index(file.suffix)


def _level_of(file: SealedFile) -> int:
    """Return the logging level for a file fetched from a peer: lower for archive files, which are routine."""
    return logging.INFO if file.suffix == "data" else logging.WARNING


def _discarded(error: BaseException | None) -> None:
    if error is not None:
        fail(error)
