"""The service names that gRPC health checks can query, and what SERVING means for each.

    ""                     serves reads
    quorumlog.v1.Log       the same
    quorumlog.v1.Records   is the leader or keeps up with it; for load balancing in gRPC clients
    voter                  is a voter; if it is not, `cluster status` says why
    intact                 none of its files is corrupt (the node quarantines those and serves the rest)
    leader                 is the leader, and so does not forward writes

Only `leader` and Records depend on a quorum: a probe should not restart a node because its peers are down.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.freshness import why_no_reads
from quorumlog.raft.base.alarms import Alarm

READS: Final = ("", "quorumlog.v1.Log")
LEADER: Final = "leader"
VOTER: Final = "voter"
INTACT: Final = "intact"
RECORDS: Final = "quorumlog.v1.Records"


def _is_intact(raft_group: RaftGroup) -> bool:
    return not any(alarm.startswith(Alarm.DAMAGE) for alarm in raft_group.consensus.alarms)


def _serves_records(raft_group: RaftGroup) -> bool:
    if why_no_reads(raft_group.consensus):
        return False
    return raft_group.consensus.is_leader or not raft_group.readiness.why_unready


# The status of reads changes only when the node starts and stops.
ABILITIES: Final[Mapping[str, Callable[[RaftGroup], bool]]] = {
    LEADER: lambda raft_group: raft_group.consensus.is_leader,
    VOTER: lambda raft_group: raft_group.consensus.why_not_voting is None,
    INTACT: _is_intact,
    RECORDS: _serves_records,
}
