"""The objects that all parts of a replica share."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace

from quorumlog.raft.base.alarms import Alarms
from quorumlog.raft.base.host import Host
from quorumlog.raft.base.machine import Machine
from quorumlog.raft.base.stages import Stages
from quorumlog.raft.config import RaftConfig
from quorumlog.raft.durability import Durability
from quorumlog.raft.engine import Engine, EngineDelegate
from quorumlog.raft.hard_state import HardState
from quorumlog.raft.log import RaftLog
from quorumlog.raft.membership import Members
from quorumlog.raft.outbox import Outbox
from quorumlog.raft.peers import Peers
from quorumlog.raft.snapshot_loader import SnapshotLoader
from quorumlog.storage.log import Log


@dataclass(frozen=True, slots=True)
class ReplicaContext:
    """The objects that all components of a replica share, such as the log and the election engine."""

    config: RaftConfig
    host: Host  # its network is the outbox
    outbox: Outbox
    log: Log
    hard_state: HardState
    machine: Machine
    raft_log: RaftLog
    members: Members
    snapshot_loader: SnapshotLoader
    engine: Engine
    peers: Peers
    durability: Durability
    alarms: Alarms
    stages: Stages
    wake: Callable[[], None]  # requests a full tick; host.wake requests one for replication only

    @property
    def may_append(self) -> bool:
        """Whether entries may be written now: the term is durable, and no roll or truncation is running."""
        return self.log.change is None and self.hard_state.is_saved

    @property
    def lacks_files(self) -> bool:
        """Whether this is a new node that still lacks old segments or archive files."""
        is_new = self.members.is_learner(self.config.node_id)
        if not is_new:
            return False
        return self.log.first_index > max(1, self.machine.log_start) or self.log.archive.lacks_any

    @property
    def lacks_archive_files(self) -> bool:
        """Whether this node is still fetching archive files from its peers."""
        return bool(self.log.archive.missing) and self.log.archive.lacks_any

    @classmethod
    def build(
        cls,
        config: RaftConfig,
        log: Log,
        hard_state: HardState,
        machine: Machine,
        host: Host,
        replica: EngineDelegate,
        wake: Callable[[], None],
    ) -> ReplicaContext:
        """Restore the state machine from the newest snapshot, and start the engine. Raises SnapshotLost."""
        members = Members(config.members)
        raft_log = RaftLog(log, members, config.recent_bytes)
        snapshot_loader = SnapshotLoader(config.node_id, raft_log, machine)
        snapshot_loader.restore()
        raft_log.start_at(snapshot_loader.base)
        engine = Engine(config, members.current.voters - {config.node_id}, raft_log, hard_state, replica)
        peers = Peers(config.node_id, config.directory_id, members, hard_state, machine.newest_feature_level)
        outbox = Outbox(host.network, hard_state, peers.sessions)
        return cls(
            config,
            replace(host, network=outbox),
            outbox,
            log,
            hard_state,
            machine,
            raft_log,
            members,
            snapshot_loader,
            engine,
            peers,
            Durability(log, machine, engine),
            Alarms(log),
            Stages(host.clock, config.node_id),
            wake,
        )
