"""Reads the entries that a leader sends, without blocking the event loop on old segments."""

from __future__ import annotations

from collections import deque
from functools import partial
from typing import Final, NamedTuple

from quorumlog.proto.checksum import Buffer
from quorumlog.raft.base.errors import fail
from quorumlog.raft.context import ReplicaContext
from quorumlog.raft.progress import BATCH_BYTES_MAX
from quorumlog.storage.errors import Corrupt, OutOfLog

MESSAGES_PER_READ: Final = 4  # amortizes the thread switch; at most 2 MiB per peer, unless entries are larger


class _Message(NamedTuple):
    first_index: int
    data: bytes
    entries: int


class CatchUpReader:
    """Reads old entries for lagging followers in a worker thread, because they are rarely cached.

    - At most one read per peer is in flight.
    - Results are discarded when this node steps down, because its log may then be truncated.
    """

    def __init__(self, context: ReplicaContext) -> None:
        self._raft_log = context.raft_log
        self._log = context.log
        self._alarms = context.alarms
        self._worker = context.host.read_worker
        self._wake = context.host.wake
        self._ready: dict[str, deque[_Message]] = {}
        self._in_flight: dict[str, deque[_Message]] = {}  # the worker thread fills these

    def next_message(self, peer_id: str, index: int) -> tuple[list[Buffer], int, int] | None:
        """Return the entries from `index` on for a peer's next AppendEntries: (buffers, count, bytes).

        Returns None if a disk read is pending; the replica is woken when it completes. Raises Corrupt.
        """
        if ready := self._ready.get(peer_id):
            if ready[0].first_index == index:
                _, data, count = ready.popleft()
                return [data], count, len(data)
            ready.clear()
        if self._raft_log.is_in_memory(index) or not self._log.is_sealed(index):
            return self._raft_log.run_from(index, BATCH_BYTES_MAX)
        if peer_id not in self._in_flight:
            messages = self._in_flight[peer_id] = deque()
            self._worker.submit(partial(self._read, index, messages), partial(self._done, peer_id, messages))
        return None

    def forget(self, peer_id: str) -> None:
        """Discard the log entries that were read from disk for a peer, or are still being read for it."""
        self._ready.pop(peer_id, None)
        self._in_flight.pop(peer_id, None)

    def _read(self, index: int, messages: deque[_Message]) -> None:
        while len(messages) < MESSAGES_PER_READ and self._log.is_sealed(index):
            data, count = self._log.read_raw(index, BATCH_BYTES_MAX)
            messages.append(_Message(index, data, count))
            index += count

    def _done(self, peer_id: str, messages: deque[_Message], error: BaseException | None) -> None:
        if error is not None and not isinstance(error, (Corrupt, OutOfLog)):
            fail(error)
        if self._in_flight.get(peer_id) is not messages:
            return
        self._ready[peer_id] = self._in_flight.pop(peer_id)
        if isinstance(error, Corrupt):
            self._alarms.report_corruption(error)
        if messages:  # otherwise the next heartbeat retries, or sends a snapshot if retention was faster
            self._wake()
