"""The status of a replica: its role, its peers, its progress and its counters."""

from __future__ import annotations

import enum
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from quorumlog.raft.base.histogram import Histogram
from quorumlog.raft.base.stages import Stage


class Role(enum.StrEnum):
    """A node's role in its term."""

    FOLLOWER = "follower"
    CANDIDATE = "candidate"
    LEADER = "leader"


@dataclass(frozen=True, slots=True)
class Leadership:
    """Role, term and leader at one moment."""

    role: Role
    term: int
    leader_id: str | None

    @property
    def leads(self) -> bool:
        """Whether this node is the leader."""
        return self.role is Role.LEADER


@dataclass(frozen=True, slots=True)
class PeerState:
    """Another member as this node sees it; only a leader knows the replication fields."""

    node_id: str
    peer_address: str
    connected: bool
    client_address: str | None  # from its last Hello
    state: str  # probe | replicate | snapshot; empty if this node does not lead
    match_index: int
    refused: str = ""  # why this node refused its last session; empty: it did not
    http_address: str = ""  # from its last Hello; empty: it serves nothing over HTTP, or is not known
    feature_level: int = 0  # the highest that it supports; 0 without a session
    login_address: str = ""  # from its last Hello; empty if it has none, or it is unknown
    external_address: str = ""  # from its last Hello; empty: it has none
    run_id: str = ""  # from its last Hello: random, and only in that process's memory


@dataclass(frozen=True, slots=True)
class ScrubStatus:
    """The progress of the scrubber, which verifies the checksums of stored files in the background."""

    bytes_done: int  # of the current walk; 0: there is none
    bytes_total: int  # of sealed log files; 0: there is no walk
    walks: int  # finished since the node started
    found: int  # corrupt files that they found
    overdue_s: float = 0.0  # since a walk should have completed


@dataclass(frozen=True, slots=True)
class RaftStatus:
    """A point-in-time report of one node's Raft state."""

    node_id: str
    role: Role
    term: int
    leader_id: str | None
    commit_index: int
    applied_index: int
    first_index: int
    last_index: int
    durable_index: int
    peers: Mapping[str, PeerState]
    log_bytes: int
    segments: int
    alarms: Sequence[str]
    scrub: ScrubStatus


@dataclass(frozen=True, slots=True)
class RaftCounters:
    """Counters since the node started."""

    syncs: Histogram  # of fdatasync
    appends: Histogram  # of entries that this node proposed: from its log to being applied
    stages: Mapping[Stage, Histogram]  # of the same entries
    snapshots_sent: int  # begun
    snapshots_installed: int
    damage_met: int  # places that failed a check; may fall when the log starts over
    damaged_files: int  # fenced now
