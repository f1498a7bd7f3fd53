"""Copies new archive files to a majority, before the log entry that switches reads to them is proposed."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final

from quorumlog.proto.peer_pb2 import FetchSegment, FilesHeld, HoldFiles, PeerMessage
from quorumlog.raft import quorum
from quorumlog.raft.base.errors import Busy, NotConfirmed, NotLeader, RaftError
from quorumlog.raft.context import ReplicaContext
from quorumlog.raft.leader import Leader

ASK_S: Final = 0.5
# Once a majority has the files, wait this long for the other connected nodes. After that they cannot serve
# these records until they have fetched the files.
PATIENCE_S: Final = 10.0


@dataclass(slots=True)
class _Replication:
    files: Sequence[int]
    timeout_s: float  # without progress
    deadline: float
    resolve: Callable[[RaftError | None], None]
    grace_ends: float = math.inf
    holders: set[str] = field(default_factory=set)
    positions: dict[tuple[str, int], float] = field(default_factory=dict)  # the highest, by peer and file


class ArchiveReplicator:
    """Asks the peers to fetch new archive files, one set at a time, and waits until a majority has it."""

    def __init__(self, context: ReplicaContext, leader: Leader) -> None:
        self._node_id = context.config.node_id
        self._engine = context.engine
        self._members = context.members
        self._sessions = context.peers.sessions
        self._network = context.host.network
        self._clock = context.host.clock
        self._wake = context.wake
        self._leader = leader
        self._replication: _Replication | None = None
        self._ask_at = 0.0

    def begin(
        self, files: Sequence[int], timeout_s: float, resolve: Callable[[RaftError | None], None]
    ) -> None:
        """Call `resolve` when a majority has `files`, or after `timeout_s` of no progress. Raises Busy."""
        if self._replication is not None:
            raise Busy("other archive files are being replicated; retry when that has finished")
        self._replication = _Replication(files, timeout_s, self._clock() + timeout_s, resolve)
        self._poll_now()

    def deadline(self) -> float:
        """Return when to ask the peers again to fetch the new archive files."""
        return self._ask_at if self._replication is not None else math.inf

    def tick(self, now: float) -> None:
        """Ask peers again to download newly written archive files, until enough have them or time is up."""
        replication = self._replication
        if replication is None:
            return
        self._ask_at = now + ASK_S
        if not self._engine.is_leader:
            self._end(NotLeader(self._engine.leader_id, None, self._engine.term))
        elif self._is_done(replication, now):
            self._end(None)
        elif now >= replication.deadline and not now < replication.grace_ends < math.inf:
            problem = f"copying archive files to a majority made no progress for {replication.timeout_s:g} s"
            self._end(NotConfirmed(problem))
        else:
            message = PeerMessage(term=self._engine.term, hold_files=HoldFiles(files=replication.files))
            for peer_id in sorted(self._sessions):
                if peer_id not in replication.holders:
                    self._network.send(peer_id, message)

    def on_held(self, peer_id: str, message: FilesHeld) -> None:
        """Record which of the new archive files a peer has fetched."""
        replication = self._replication
        if replication is None:
            return
        held = set(message.files)
        for file in held.intersection(replication.files):
            self._advance(replication, peer_id, file, math.inf)
        if held.issuperset(replication.files):
            replication.holders.add(peer_id)
            self._poll_now()

    def on_fetch(self, peer_id: str, request: FetchSegment) -> None:
        """Extend the replication timeout when a peer requests a further chunk of a new archive file."""
        if self._replication is not None and request.base in self._replication.files:
            self._advance(self._replication, peer_id, request.base, request.position)

    def _advance(self, replication: _Replication, peer_id: str, file: int, position: float) -> None:
        """Extend the timeout if the peer's download of `file` has got further than in any earlier try."""
        if position > replication.positions.get((peer_id, file), 0):
            replication.positions[peer_id, file] = position
            replication.deadline = self._clock() + replication.timeout_s

    def _poll_now(self) -> None:
        self._ask_at = self._clock()
        self._wake()

    def _is_done(self, replication: _Replication, now: float) -> bool:
        holders = [self._node_id, *filter(self._leader.counts, replication.holders)]
        if not quorum.is_majority(holders, self._members.current.voters):
            return False
        replication.grace_ends = min(replication.grace_ends, now + PATIENCE_S)
        return now >= replication.grace_ends or replication.holders >= self._sessions.keys()

    def _end(self, outcome: RaftError | None) -> None:
        assert self._replication is not None
        resolve, self._replication = self._replication.resolve, None
        resolve(outcome)
