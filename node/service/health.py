"""The service names that gRPC health checks can query, and what SERVING means for each.

    ""                 serves reads
    quorumlog.v1.Log   the same
    voter              is a voter; if it is not, `cluster status` says why
    intact             none of its files is corrupt (the node quarantines those and serves the rest)
    leader             is the leader, and so does not forward writes

Only `leader` depends on a quorum: a probe should not restart a node just because its peers are down.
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


# The status of reads changes only when the node starts and stops.
ABILITIES: Final[Mapping[str, Callable[[Consensus], bool]]] = {
    LEADER: lambda consensus: consensus.is_leader,
    VOTER: lambda consensus: consensus.why_not_voting is None,
    INTACT: _is_intact,
}
