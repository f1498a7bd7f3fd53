"""The settings of a replica: its id, peers, timeouts and limits."""

from __future__ import annotations

import ssl
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final, Protocol

DAY_S: Final = 86_400.0
REPLAY_BYTES: Final = 1 << 30
# For a node with ample memory.
QUEUE_BYTES: Final = 64 << 20  # of waiting commands; beyond it callers get Busy
IN_FLIGHT_BYTES: Final = 16 << 20  # proposed and not committed
RECENT_BYTES: Final = 32 << 20  # of cached entries; covers the peers' windows and the unapplied entries
NODE_ID_BYTES_MAX: Final = 255  # a short name; the hard state holds one


class PeerTls(Protocol):
    """Provides mutual TLS between peers. It is called for each connection, since certificates can change."""

    def accepting(self) -> ssl.SSLContext:
        """Return the TLS context for an incoming peer connection; it requests a client certificate."""

    def dialling(self) -> ssl.SSLContext:
        """Return the TLS context for an outgoing connection to a peer."""

    def node_of(self, certificate: Mapping[str, Any]) -> str:
        """Return the node that a certificate (as ssl's getpeercert gives it) names. Raises BadIdentity."""


@dataclass(frozen=True, slots=True)
class RaftConfig:
    """The Raft settings of one node. Addresses are host:port."""

    node_id: str
    members: Mapping[str, str]  # node id -> peer address, this node included; until the log says otherwise
    cluster_id: bytes  # 16 bytes
    directory_id: bytes  # 16 bytes
    listen: str  # for peers; empty: there are none, as in a log within a program
    listeners: Mapping[str, str]  # advertised addresses by name: "client", maybe "http"
    group: int = 0
    election_timeout_s_min: float = 0.4
    election_timeout_s_max: float = 0.8
    heartbeat_s: float = 0.1
    replay_bytes: int = REPLAY_BYTES  # a new node gets a longer log as files, not entry by entry
    scrub_bytes_per_s: int | None = 0  # 0: no scrub; None: derived from the size and the period
    scrub_period_s: float = DAY_S
    tls: PeerTls | None = None
    queue_bytes: int = QUEUE_BYTES
    in_flight_bytes: int = IN_FLIGHT_BYTES
    recent_bytes: int = RECENT_BYTES

    @property
    def client_address(self) -> str:
        """Where clients reach this node."""
        return self.listeners["client"]
