"""Serves chunks of sealed files to peers that repair or copy them.

Each chunk's checksums are verified before it is sent, and a file known to be corrupt is never sent. A peer
can download one segment file and one archive file at a time. Requesting another file of the same kind cancels
the pending chunks of the previous one.

Chunks wait while the connection is full, so that heartbeats and entries get through.
"""

from __future__ import annotations

import logging
from collections import deque
from functools import partial
from typing import Final, TypeAlias

from quorumlog.proto.peer_pb2 import (
    SEGMENT_ARCHIVE,
    SEGMENT_LOG,
    SEGMENT_STATE,
    SEGMENT_VIEW,
    FetchSegment,
    PeerMessage,
    SegmentChunk,
)
from quorumlog.raft.base.errors import fail
from quorumlog.raft.context import ReplicaContext
from quorumlog.storage.errors import Corrupt, OutOfLog
from quorumlog.storage.lifecycle.quarantine import SealedFile
from quorumlog.storage.log import Log
from quorumlog.storage.repair.check import FileCheck

logger = logging.getLogger(__name__)

CHUNK_BYTES: Final = 512 << 10
REQUESTS_MAX: Final = 32  # of one peer, that wait
STEP_COST: Final = 512 << 10  # of work in one piece: some milliseconds, so that no seal waits for long

SUFFIXES: Final = {SEGMENT_LOG: "log", SEGMENT_VIEW: "view", SEGMENT_STATE: "state", SEGMENT_ARCHIVE: "data"}


Lane: TypeAlias = tuple[str, bool]  # a peer, and whether it requests archive files


def _is_same_file(one: tuple[int, FetchSegment], other: tuple[int, FetchSegment]) -> bool:
    return (one[0], one[1].base, one[1].file) == (other[0], other[1].base, other[1].file)


class ServedFile:
    """A file that is being sent to one peer. It is used in the worker's thread."""

    def __init__(self, log: Log, file: SealedFile) -> None:
        self.file = file
        # Term and chain of the entry before a snapshot's segment, after the first chunk.
        self.previous = (0, 0)
        self._log = log
        self._check: FileCheck | None = None

    def read(self, position: int) -> tuple[bytes, int] | None:
        """Return the chunk at `position` and the file's size. Raises Corrupt or OutOfLog.

        Return None if the file is not yet verified that far; each call verifies more of it.
        """
        if self.file in self._log.quarantined or not self._log.has_file(self.file):
            raise OutOfLog(self.file.base, self._log.first_index, self._log.last_index)
        if self._check is None:
            self._check = self._log.begin_check(self.file, whole=False)
            if self.file.suffix == "state":
                header = self._log.header_of(self.file.base)
                self.previous = (header.previous_term, header.previous_chain)
        check = self._check
        end = min(position + CHUNK_BYTES, check.size)
        if check.verified < end:
            check.step(STEP_COST)
        if check.verified < end:
            return None
        return check.file.pread(max(0, end - position), position), check.size


class SegmentServer:
    """Serves sealed files to peers that repair or backfill their logs."""

    def __init__(self, context: ReplicaContext) -> None:
        self._log = context.log
        self._network = context.host.network
        self._sessions = context.peers.sessions
        self._worker = context.host.seal_worker
        self._engine = context.engine
        self._requests: dict[Lane, deque[tuple[int, FetchSegment]]] = {}  # session, request
        self._files: dict[Lane, ServedFile] = {}
        self._busy = False

    def on_request(self, peer_id: str, session: int, request: FetchSegment) -> None:
        """Queue a peer's request for a chunk of a file."""
        waiting = self._requests.setdefault((peer_id, request.file == SEGMENT_ARCHIVE), deque())
        if waiting and not _is_same_file(waiting[-1], (session, request)):
            waiting.clear()
        if len(waiting) < REQUESTS_MAX:
            waiting.append((session, request))
        self.serve_next()

    def forget(self, peer_id: str) -> None:
        """Discard the pending chunk requests of a peer that has disconnected."""
        for lane in ((peer_id, False), (peer_id, True)):
            self._requests.pop(lane, None)
            self._files.pop(lane, None)

    def serve_next(self) -> None:
        """Read and send the next requested file chunk, skipping peers whose send buffer is full."""
        if self._busy:
            return
        lane = next((each for each in self._requests if self._network.has_capacity(each[0])), None)
        if lane is None:
            return
        peer_id, _ = lane
        waiting = self._requests.pop(lane)
        session, request = waiting.popleft()
        if waiting:
            self._requests[lane] = waiting  # behind the others
        suffix = SUFFIXES.get(request.file)
        if suffix is None:
            self._reply(peer_id, session, request, b"", 0, (0, 0))
            return
        file = SealedFile(request.base, suffix)
        served = self._files.get(lane)
        if served is None or served.file != file or request.position == 0:
            served = self._files[lane] = ServedFile(self._log, file)
        self._busy = True
        self._read(peer_id, session, request, served)

    def _read(self, peer_id: str, session: int, request: FetchSegment, served: ServedFile) -> None:
        pieces: list[tuple[bytes, int] | None] = []
        done = partial(self._done, peer_id, session, request, served, pieces)
        self._worker.submit(lambda: pieces.append(served.read(request.position)), done)

    def _done(
        self,
        peer_id: str,
        session: int,
        request: FetchSegment,
        served: ServedFile,
        pieces: list[tuple[bytes, int] | None],
        error: BaseException | None,
    ) -> None:
        if error is None and pieces[0] is None and self._sessions.get(peer_id) == session:
            self._read(peer_id, session, request, served)
            return
        self._busy = False
        data, size = (pieces[0] if error is None else None) or (b"", 0)
        if isinstance(error, Corrupt):
            self._log.report(error)
        elif error is not None and not isinstance(error, (OutOfLog, OSError)):
            fail(error)
        self._reply(peer_id, session, request, data, size if data else 0, served.previous)
        self.serve_next()

    def _reply(
        self,
        peer_id: str,
        session: int,
        request: FetchSegment,
        data: bytes,
        size: int,
        previous: tuple[int, int],
    ) -> None:
        if self._sessions.get(peer_id) != session:
            return
        if not size:
            self._files.pop((peer_id, request.file == SEGMENT_ARCHIVE), None)
        chunk = SegmentChunk(base=request.base, file=request.file, position=request.position, size=size)
        if size and not request.position:
            chunk.previous_term, chunk.previous_chain = previous
        self._network.send(
            peer_id, PeerMessage(term=self._engine.term, segment_chunk=chunk), (data,) if data else ()
        )
