"""Runs the repair and backfill procedures, which copy files from peers, without blocking the node.

Each procedure is a generator, called a *script*. It yields either a function to run in the worker thread or a
request for a chunk of a peer's file, and is resumed with the result.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Generator
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, TypeAlias

from quorumlog.proto.checksum import Buffer
from quorumlog.proto.peer_pb2 import FetchSegment, PeerMessage, SegmentChunk
from quorumlog.raft.base.errors import fail
from quorumlog.raft.context import ReplicaContext
from quorumlog.raft.maintenance.fetch_window import CHUNKS_MAX, FetchWindow, Sent
from quorumlog.raft.maintenance.segment_server import CHUNK_BYTES, STEP_COST, SUFFIXES
from quorumlog.storage.errors import Corrupt, NoSpace, OutOfLog, SyncFailed
from quorumlog.storage.lifecycle.quarantine import SealedFile
from quorumlog.storage.repair.check import FileCheck
from quorumlog.storage.repair.copy import Copy

REPLY_S: Final = 5.0  # for one piece: the peer may have to verify 16 MiB for it
FILE_BYTES_MAX: Final = 4 << 30  # no file of a segment is larger: a position is a u32

_KINDS: Final = {suffix: kind for kind, suffix in SUFFIXES.items()}


@dataclass(frozen=True, slots=True)
class SegmentRequest:
    """A request for a chunk of a peer's file. A download task yields it to wait for the peer's reply."""

    peer_id: str
    session: int
    fetch: FetchSegment
    size: int = 0  # of the whole file, known or guessed: further pieces may be asked for, too


SegmentReply: TypeAlias = tuple[SegmentChunk, Buffer]
ChunkKey: TypeAlias = tuple[str, int | None, int, int, int]  # peer, session; base, kind and position
# A script yields work for the worker (and gets its result) or a request (and gets its reply). It returns True
# if it has done what it was for.
Script: TypeAlias = Generator[Callable[[], Any] | SegmentRequest, Any, bool]


def _chunk_key(peer_id: str, session: int | None, message: FetchSegment | SegmentChunk) -> ChunkKey:
    return peer_id, session, message.base, message.file, message.position


class ScriptRunner:
    """Runs generators that copy files from peers, one at a time, doing their I/O. It is not thread-safe."""

    def __init__(self, context: ReplicaContext, ended: Callable[[bool], None]) -> None:
        """Create a runner for file downloads from peers. It calls `ended(succeeded)` after each task."""
        self._log = context.log
        self._network = context.host.network
        self._sessions = context.peers.sessions
        self._worker = context.host.seal_worker
        self._clock = context.host.clock
        self._alarms = context.alarms
        self._engine = context.engine
        self._ended = ended
        self._script: Script | None = None
        self._members = context.members
        self._node_id = context.config.node_id
        self._request: SegmentRequest | None = None  # that the script waits for
        self._chunks: dict[ChunkKey, SegmentReply | Sent] = {}  # that were requested, with the reply if any
        self._window = FetchWindow(CHUNK_BYTES, context.config.election_timeout_s_min / 2)
        self._sizes: dict[int, int] = {}  # of the last file of each kind: a guess that saves a round trip
        self._deadline = 0.0
        self.is_running = False

    def begin(self, script: Script) -> None:
        """Start `script`, a generator that copies files from peers. No other may be running."""
        assert not self.is_running, "a download of files from peers must end before the next one starts"
        self._script, self.is_running = script, True
        self._advance(None)

    def stop(self) -> None:
        """Abandon the running task that copies files from peers."""
        self._script = self._request = None

    def deadline(self) -> float:
        """Return when the pending chunk request times out: at once if the peer has disconnected."""
        request = self._request
        if request is None:
            return math.inf
        return self._deadline if self._sessions.get(request.peer_id) == request.session else -math.inf

    def tick(self, now: float) -> None:
        """Give up on a peer that does not respond."""
        if now >= self.deadline():
            self._advance(None)

    def on_chunk(self, peer_id: str, chunk: SegmentChunk, attachment: Buffer | None) -> None:
        """Receive a chunk of a file from a peer. Ignore it if it was not requested."""
        piece = _chunk_key(peer_id, self._sessions.get(peer_id), chunk)
        if isinstance(sent := self._chunks.get(piece), Sent):
            self._chunks[piece] = chunk, attachment or b""
            self._window.received(peer_id, sent, len(attachment or b""), self._clock())
            self._take_chunk()

    def _take_chunk(self) -> None:
        """Resume the current download from a peer, if the file chunk that it waits for has arrived."""
        request = self._request
        if request is not None:
            piece = _chunk_key(request.peer_id, request.session, request.fetch)
            if not isinstance(reply := self._chunks[piece], Sent):
                del self._chunks[piece]
                self._advance(reply)

    def _advance(self, value: Any, error: BaseException | None = None) -> None:
        script, self._request = self._script, None
        if script is None:
            return
        try:
            wanted = script.throw(error) if error is not None else script.send(value)
        except StopIteration as end:
            self._end(has_succeeded=end.value)
        except OutOfLog:
            self._end(has_succeeded=False)  # dropped, truncated or replaced meanwhile
        except NoSpace as problem:
            self._alarms.disk_full(problem)
            self._end(has_succeeded=False)
        except Corrupt as corruption:
            self._log.report(corruption)  # a file beside it, which has to be repaired first
            self._end(has_succeeded=False)
        except SyncFailed as problem:
            fail(problem)
        else:
            self._follow(wanted)

    def _follow(self, wanted: Callable[[], Any] | SegmentRequest) -> None:
        if isinstance(wanted, SegmentRequest):
            self._request = wanted
            self._deadline = self._clock() + REPLY_S
            self._request_ahead(wanted)
            self._take_chunk()
            return
        results: list[Any] = []
        self._worker.submit(lambda: results.append(wanted()), partial(self._worked, results))

    def _request_ahead(self, request: SegmentRequest) -> None:
        """Request a file chunk and the next ones from a peer, unless they are in flight."""
        count = self._window.chunks(request.peer_id, self._clock())
        if self._members.is_learner(self._node_id):  # no commit or election depends on its heartbeats
            count = CHUNKS_MAX
        fetch = request.fetch
        end = max(fetch.position + 1, min(request.size, fetch.position + count * CHUNK_BYTES))
        for position in range(fetch.position, end, CHUNK_BYTES):
            further = FetchSegment(base=fetch.base, file=fetch.file, position=position)
            self._ask(request.peer_id, request.session, further)

    def _ask(self, peer_id: str, session: int, fetch: FetchSegment) -> None:
        piece = _chunk_key(peer_id, session, fetch)
        if piece not in self._chunks:
            self._chunks[piece] = self._window.sent(self._clock())
            self._network.send(peer_id, PeerMessage(term=self._engine.term, fetch_segment=fetch))

    def _has_reply(self, piece: ChunkKey) -> bool:
        return piece in self._chunks and not isinstance(self._chunks[piece], Sent)

    def _worked(self, results: list[Any], error: BaseException | None) -> None:
        if error is not None and not isinstance(error, (Corrupt, NoSpace, OutOfLog)):
            fail(error)
        self._advance(results[0] if results else None, error)

    def _end(self, *, has_succeeded: bool) -> None:
        self._script, self.is_running = None, False
        self._chunks.clear()
        self._ended(has_succeeded)

    # Parts of scripts ------------------------------------------------------------------------

    def fetch(
        self,
        peer_id: str,
        copy: Copy,
        fits: Callable[[SegmentChunk], bool] = lambda _: True,
        following: SealedFile | None = None,
    ) -> Script:
        """Download a peer's file into `copy`. Return False if the peer lacks it, or does not respond.

        `fits` checks that the first chunk belongs to the right file. `following` is the file that will
        probably be next; its first chunk is prefetched.
        """
        base, kind = copy.file.base, _KINDS[copy.file.suffix]
        size = position = 0
        unwritten: list[Buffer] = []
        while position < size or not position:
            session = self._sessions.get(peer_id)
            if session is None:
                return False
            fetch = FetchSegment(base=base, file=kind, position=position)
            reply: SegmentReply | None = yield SegmentRequest(
                peer_id, session, fetch, size or self._sizes.get(kind, 0)
            )
            if reply is None:
                return False
            chunk, data = reply
            size = self._sizes[kind] = size or chunk.size
            if not 0 < len(data) <= min(CHUNK_BYTES, size - position) or chunk.size != size:
                return False  # the peer lacks the file, or is no node of ours
            if not position:
                if not fits(chunk):
                    return False
                # Half of the reserve may be used: a small archive file can free many segments.
                self._log.check_space(min(size, FILE_BYTES_MAX) - self._log.borrowable_bytes)
            unwritten.append(data)
            position += len(data)
            if following is not None and position == size:
                self._ask(peer_id, session, FetchSegment(base=following.base, file=_KINDS[following.suffix]))
            # Pass all received chunks to the worker together: a thread switch costs as much as a write.
            if position == size or not self._has_reply((peer_id, session, base, kind, position)):
                yield partial(copy.write, *unwritten)
                unwritten.clear()
        return size <= FILE_BYTES_MAX


def checked(check: FileCheck) -> Script:
    """Verify a file in the worker thread, yielding one short job at a time. Raises Corrupt."""
    while not check.is_done:
        yield partial(check.step, STEP_COST)
    return True
