"""Health: the node's capabilities, by service name in gRPC's health protocol.

    ""                 serves reads
    quorumlog.v1.Log   the same
    voter              its votes and copies count; `cluster status` says why they do not (a new directory)
    intact             none of its files is corrupt (the node quarantines those and serves the rest)
    leader             leads: it need not forward writes

Only the last depends on a majority, because restarting a node whose peers are down does not help.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from quorumlog.raft.base.alarms import Alarm
from quorumlog.raft.consensus import Consensus

READS: Final = ("", "quorumlog.v1.Log")
LEADER: Final = "leader"
VOTER: Final = "voter"
INTACT: Final = "intact"


def _is_intact(consensus: Consensus) -> bool:
    return not any(alarm.startswith(Alarm.DAMAGE) for alarm in consensus.alarms)


# Reads depend on nothing but the start and the stop of the node.
ABILITIES: Final[Mapping[str, Callable[[Consensus], bool]]] = {
    LEADER: lambda consensus: consensus.is_leader,
    VOTER: lambda consensus: consensus.why_not_voting is None,
    INTACT: _is_intact,
}
