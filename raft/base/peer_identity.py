"""The data with which a node identifies itself when it connects to a peer."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum


class OtherCluster(StrEnum):
    """The reasons to refuse a node as foreign."""

    BY_NAME = "another cluster"
    BY_BIRTH = (
        "another cluster of the same name, or restored from another backup: "
        "check `peers`, or add the node with an empty data directory"
    )


@dataclass(frozen=True, slots=True)
class PeerIdentity:
    """Identifies a node's process and data directory, with that directory's term and last durable index."""

    directory_id: bytes
    term: int  # 0: no election has reached it, and its log is empty
    configuration: int = 0  # raft index of the newest configuration in its log, committed or not
    incarnation: int = 0  # which process on that directory; see hard_state.py
    durable_index: int = 0  # last entry that was durable in its log when the session began
    feature_level: int = 1  # the highest that it supports
    birth_id: bytes = b""  # the unique id of its cluster, or the origin; empty if not known yet
    logged_birth_id: bytes = b""  # by its log, which may not be committed; see handshake.py
    is_voter: bool = False  # by its own log (Members.is_settled_voter)
