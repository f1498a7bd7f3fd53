"""A node: a process over a disk and a network, which can be killed, lose power, pause and come back.

It is put together as node/node.py does it, without gRPC: api.py brings calls to its services.
"""

from __future__ import annotations

import re
import sys
import traceback
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Executor
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Final, NoReturn, cast

from quorumlog.node.config.data_directory import DirectoryRefused, NodeDirectory, open_directory
from quorumlog.node.config.node_config import Limits
from quorumlog.node.config.retention_limits import RetentionLimits
from quorumlog.node.machine.feature_level import NEWEST_LEVEL, FeatureLevel, UnknownEntry
from quorumlog.node.machine.machine import LogMachine
from quorumlog.node.machine.result import CommandResult
from quorumlog.node.peers.pipeline_server import PipelineServer
from quorumlog.node.peers.router import Router
from quorumlog.node.peers.status import StatusCollector
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.requests.call import Handler
from quorumlog.node.service.services import Services
from quorumlog.proto.features import FLOOR_LEVEL
from quorumlog.raft.base.errors import (
    EXIT_BUG,
    EXIT_DAMAGED,
    EXIT_SYNC_FAILED,
    EXIT_TOO_OLD,
    CorruptHardState,
    Fatal,
)
from quorumlog.raft.base.status import Role
from quorumlog.raft.config import RaftConfig
from quorumlog.raft.consensus import Consensus
from quorumlog.raft.hard_state import HardState
from quorumlog.raft.replica import Replica
from quorumlog.storage.errors import Corrupt, NoSpace, SyncFailed
from quorumlog.storage.format.frame import Frame
from quorumlog.storage.log import Log, LogIdentity
from quorumlog.storage.offset_index_set import OffsetIndexSet
from tests.explore.simulation.api import METHODS, Channels
from tests.explore.simulation.network import PORT, NodeLoop, ProcessExit
from tests.support.simulated_disk import PowerCut, SimulatedDisk

if TYPE_CHECKING:
    from tests.explore.simulation.cluster import Cluster

IDENTITY: Final = LogIdentity(b"simulated-cluste", 0)
DATA: Final = Path("/data")
GROUP: Final = DATA / "group-0"
CLIENT_PORT: Final = 9650
ELECTION_TIMEOUT_S_MAX: Final = 0.8
WRITE_TIMEOUT_S: Final = 5.0
EXIT_OTHER: Final = 1
IMAGES: Final = 3  # that a node keeps, beside the newest
LIMITS: Final = Limits(
    record_bytes=1 << 20,
    batch_bytes=8 << 20,
    concurrent_calls=1000,
    connections=1000,
    write_timeout_s=WRITE_TIMEOUT_S,
    produce_timeout_s=WRITE_TIMEOUT_S,
    shutdown_grace_s=1.0,
)


# Which files of a data directory are lost together, by path and the base of the last segment.
LOSSES: Final[Mapping[str, Callable[[Path, str], bool]]] = {
    "group": lambda path, last: GROUP in path.parents,
    "log": lambda path, last: path.parent.name == "log" or path.name == "manifest",
    "last-segment": lambda path, last: path.name.startswith(last),
    "states": lambda path, last: path.suffix == ".state",
}
# Which of them a node does without, as it does without any one file that it starts without.
SPARED: Final = frozenset({"states"})


class ObservedMachine(LogMachine):
    """The real state machine; what it applies is shown to the history."""

    def __init__(self, offset_indexes: OffsetIndexSet, node: Node) -> None:
        super().__init__(offset_indexes)
        self._node = node
        self.parts[FeatureLevel].newest = node.newest_level
        self.parts[FeatureLevel].floor = min(node.newest_level, FLOOR_LEVEL)

    def apply(self, frame: Frame) -> Sequence[CommandResult]:
        results = super().apply(frame)
        self._node.cluster.history.applied(self._node, frame, results, self.time_ms)
        return results


class ObservedHardState(HardState):
    """The real term and vote; the history gets each saved state, and compares it after each restart."""

    def __init__(self, node: Node, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._node = node
        node.cluster.history.hard_state_loaded(node, self.term, self.vote)

    def saving(self):
        term, vote = self.term, self.vote
        yield from super().saving()
        if hasattr(self, "_node"):  # not in the constructor
            self._node.cluster.history.hard_state_saved(self._node, term, vote)


class Process:
    """What runs between a start and an end."""

    def __init__(self, node: Node, loop: NodeLoop) -> None:
        self.loop = loop
        self.kafka: Any = None
        directory = open_directory(DATA, node.name, "simulated", node.disk, node.draw_directory_id)
        node.directory_id = directory.directory_id
        raft_config = self._raft_config(node, directory)
        identity = directory.log_identity(raft_config.cluster_id)
        options, create = node.cluster.log_options, not directory.is_complete
        self.log = node.cluster.log_class.open(directory.group, identity, node.disk, options, create=create)
        self.machine = node.make_machine(self.log)
        make, draw = partial(ObservedHardState, node), node.cluster.random.randbytes
        hard_state = directory.open_hard_state(self.log, make, draw)
        self.consensus = Consensus(raft_config, self.log, self.machine, hard_state, fatal=node.exits)
        transport = self.consensus._transport  # tests change the members from outside the loop's events
        transport.set_peers = loop.running()(transport.set_peers)
        self.consensus.supervisor.report = lambda _duty, error: node.cluster.fail_with(node, error)
        self.consensus.on_role.append(node.on_role)
        if isinstance(self.machine, LogMachine):
            self._serve(node.cluster)

    def _raft_config(self, node: Node, directory: NodeDirectory) -> RaftConfig:
        return RaftConfig(
            node_id=node.name,
            members=node.members or {name: f"{name}:{PORT}" for name in node.cluster.names},
            cluster_id=IDENTITY.cluster_id,
            directory_id=directory.directory_id,
            listen=f"{node.name}:{PORT}",
            listeners={"client": f"{node.name}:{CLIENT_PORT}"},
            replay_bytes=(node.retention or node.cluster.retention).replay_bytes,
            **{"election_timeout_s_max": ELECTION_TIMEOUT_S_MAX, **node.settings},
        )

    def handler(self, label: str) -> Handler:
        """Return what serves the calls of a method."""
        return self.services.runner.handlers[METHODS[label]]

    async def stop(self) -> None:
        self.pipelines.drain()
        self.readiness.stop()
        self.services.stop()
        self.router.stop()
        await self.consensus.stop()

    async def start(self) -> None:
        await self.consensus.start()
        if isinstance(self.machine, LogMachine):
            self.readiness.start()
        if self.kafka is not None:
            await self.kafka.serve()

    def _serve(self, cluster: Cluster) -> None:
        channels: Any = Channels(cluster.calls, self.loop)
        leader_wait_s = 2 * ELECTION_TIMEOUT_S_MAX
        raft_group = RaftGroup(self.consensus, self.machine, self.log, cast(Executor, None), leader_wait_s)
        self.encryption = raft_group.encryption
        self.encryption.keyring = cluster.keyring
        self.readiness = raft_group.readiness
        self.router = Router(raft_group, channels, LIMITS.produce_timeout_s)
        peer = SimpleNamespace(advertised=f"{self.consensus.node_id}:9651")
        log_config = SimpleNamespace(
            segment_bytes=64 << 20,
            clean_bytes_per_s=1,  # in simulated time it does not matter
            retention=cluster.retention,
        )
        config: Any = SimpleNamespace(
            kafka=None,
            external=None,
            data=Path(),
            limits=LIMITS,
            cluster="simulated",
            peer=peer,
            log=log_config,
            audit_topic_bytes=None,
        )
        statuses = StatusCollector(raft_group, channels, config, f"{self.consensus.node_id}:{CLIENT_PORT}")
        self.services = Services(config, raft_group, self.router, statuses)
        self.pipelines = PipelineServer(
            self.services.runner, self.services.admission.memory, LIMITS.concurrent_calls
        )
        if cluster.make_listener is not None:
            self.kafka = cluster.make_listener(config, raft_group, self.services, statuses)


class Node:
    """See the module. The data directory outlives processes; `life` counts them."""

    process_class: type[Process] = Process

    def __init__(self, cluster: Cluster, name: str) -> None:
        self.cluster = cluster
        self.name = name
        self.disk = SimulatedDisk(keeps_history=False)
        self.directory_id = cluster.random.randbytes(16)  # of the directory that is there, or will be made
        self.life = 0
        self.newest_level = NEWEST_LEVEL  # that its build knows
        self.images: list[SimulatedDisk] = []  # of its disk, as they were at the last starts
        self.process: Process | None = None
        self.powered = True
        self.disk_delay: tuple[float, float] | None = None
        self.hung_work: list[Callable[[], object]] | None = None  # of Raft's threads, while its disk hangs
        self.exit_code: int | None = None
        self.is_stopping = False  # its process was asked to end
        self.allowed_exits: set[int] = set()  # the faults of its disk are a reason for these
        self.is_damaged = False  # some of its bytes were flipped
        self.wall_offset_s = 0.0
        self.members: dict[str, str] = {}  # of its configuration file; empty: all nodes
        self.retention: RetentionLimits | None = None  # its own; or the cluster's
        self.settings: dict[str, Any] = {}  # more of its RaftConfig
        self.loop = self._new_loop()
        self._exiting: tuple[int, str] | None = None

    def __repr__(self) -> str:
        return self.name

    # Looking

    @property
    def running(self) -> bool:
        return self.process is not None

    @property
    def consensus(self) -> Consensus:
        assert self.process is not None, f"{self.name} does not run"
        return self.process.consensus

    @property
    def replica(self) -> Replica | None:
        return self.process.consensus.replica if self.process is not None else None

    @property
    def machine(self) -> Any:
        assert self.process is not None, f"{self.name} does not run"
        return self.process.machine

    @property
    def lacks_snapshot(self) -> bool:
        """Has its disk a log without a beginning, and no state of it?"""
        names = [path.name for path in self.disk.names if path.parent == GROUP / "log"]
        bases = [int(name[:20]) for name in names if re.fullmatch(r"\d{20}\.log", name)]
        return min(bases, default=1) > 1 and not any(name.endswith(".state") for name in names)

    def make_machine(self, log: Log) -> Any:
        """The state machine of a new process."""
        return ObservedMachine(log.offset_indexes, self)

    def draw_directory_id(self, size: int) -> bytes:
        """Return the id of a new directory. A disk that was emptied by a fault gets another one."""
        if self.directory_id in self.cluster.directory_ids:
            self.directory_id = self.cluster.random.randbytes(size)
        self.cluster.directory_ids.add(self.directory_id)
        return self.directory_id

    def wall_clock_ns(self) -> int:
        return int((self.loop.wall_time() + self.wall_offset_s) * 1e9)

    # Living

    def start(self) -> bool:
        """Start the process. False: it ended at once, as `exit_code` says."""
        assert self.process is None
        self.cluster.true_time.started()
        self.life += 1
        self.is_stopping = False
        self.powered = True
        self.exit_code = None
        self.loop = self._new_loop()
        self.cluster.trace(f"{self.name}: starts, life {self.life}")
        if self.cluster.keeps_images:
            self.images = [*self.images[-IMAGES:], self.disk.copy()]
        try:
            with self.loop.running():
                self.process = self.process_class(self, self.loop)
        except (Corrupt, CorruptHardState, DirectoryRefused) as error:
            return self._refused(EXIT_DAMAGED, error)
        except UnknownEntry as error:
            return self._refused(EXIT_TOO_OLD, error)
        except SyncFailed as error:
            return self._refused(EXIT_SYNC_FAILED, error)
        except NoSpace as error:  # its supervisor tries again
            return self._refused(EXIT_OTHER, error)
        except Fatal as error:
            return self._refused(error.exit_code, error)
        except PowerCut:
            self._ended(power_loss=False)
            return False
        self.loop.spawn(self.process.start())
        return True

    def _refused(self, exit_code: int, error: Exception) -> bool:
        self.cluster.trace(f"{self.name}: exits at its start with {exit_code}: {error}")
        self._ended(power_loss=False)
        self._judge(exit_code, str(error))
        return False

    def kill(self, *, power_loss: bool = False) -> None:
        """End it at once; a power loss also takes unsynced bytes."""
        assert self.process is not None
        self.cluster.trace(f"{self.name}: {'loses power' if power_loss else 'is killed'}")
        self._ended(power_loss=power_loss)

    def wipe(self) -> None:
        """Its disk is gone; an empty one is in its place."""
        if self.process is not None:
            self.kill()
        self.cluster.trace(f"{self.name}: has lost its disk")
        self.disk = SimulatedDisk(keeps_history=False)
        self.directory_id = self.cluster.random.randbytes(16)
        self.images.clear()
        self.is_damaged = False
        self.allowed_exits.clear()

    def put_back(self, image: SimulatedDisk) -> None:
        """Its disk becomes what it was at an earlier moment.

        An image as it is: a snapshot of the block device. With `copied_files`: a backup, file by file.
        """
        if self.process is not None:
            self.kill()
        self.cluster.trace(f"{self.name}: its disk is put back to an earlier state")
        self.disk = image.copy()
        self.disk.keeps_history = False
        self.cluster.history.hard_state_put_back(self)
        self.allowed_exits.add(EXIT_DAMAGED)

    def lose_files(self, lost: str) -> None:
        """A part of its directory is gone: LOSSES says which, or `one`: any one file."""
        if self.process is not None:
            self.kill()
        there = sorted(path for path in self.disk.names if path.name != "lock")
        bases = [path.name[:20] for path in there if path.suffix == ".log" and path.name[:20].isdigit()]
        if lost == "one":
            gone = [self.cluster.random.choice(there)]
        else:
            gone = [path for path in there if LOSSES[lost](path, max(bases, default=""))]
        self.cluster.trace(f"{self.name}: has lost {', '.join(path.name for path in gone)}")
        self.disk.lose(gone)
        if lost not in SPARED:
            self.allowed_exits.add(EXIT_DAMAGED)

    def stop(self) -> None:
        """Ask it to end by itself, as SIGTERM does."""
        assert self.process is not None
        self.cluster.trace(f"{self.name}: is asked to stop")
        self.is_stopping = True
        self.loop.spawn(self._stop(self.process))

    async def _stop(self, process: Process) -> None:
        await process.stop()
        if self.process is process:
            self.cluster.trace(f"{self.name}: has stopped")
            self._exiting = (0, "stopped")

    def pause(self, seconds: float) -> None:
        """Hold everything back for a while, as SIGSTOP does."""
        self.cluster.trace(f"{self.name}: pauses for {seconds:.2f} s")
        self.loop.paused_until = max(self.loop.paused_until, self.cluster.events.now + seconds)

    def stall(self, seconds: float) -> None:
        """Let its process get no processor time: afterwards its timers come before waiting messages."""
        self.loop.timers_first = True
        self.pause(seconds)

    def _ended(self, *, power_loss: bool) -> None:
        self.process = None
        self.powered = not power_loss
        self._exiting = None
        self.loop.die()
        self.disk = self.disk.after_power_loss(self.cluster.random) if power_loss else self.disk.after_kill()
        self.cluster.network.died(self.name, silently=power_loss)
        self.cluster.calls.died(self)
        self.cluster.on_ended(self)

    def _new_loop(self) -> NodeLoop:
        loop = NodeLoop(self.cluster.events)
        loop.network = self.cluster.network
        loop.node = self
        return loop

    def exits(self, exit_code: int, message: str) -> NoReturn:
        """The engine ends the process."""
        self._exiting = (exit_code, message)
        if exit_code == EXIT_BUG and sys.exc_info()[1] is not None:
            self._exiting = (exit_code, message + "\n" + traceback.format_exc())
        raise ProcessExit

    def after_each(self) -> None:
        """Between two events of this node: has it ended?"""
        if self.process is None:
            return
        if self._exiting is not None:
            exit_code, message = self._exiting
            self.cluster.trace(f"{self.name}: exits with {exit_code}: {message}")
            self._ended(power_loss=False)
            self._judge(exit_code, message)
        elif self.disk.is_dead:
            self.cluster.trace(f"{self.name}: is killed within an operation of its disk")
            self._ended(power_loss=False)

    def _judge(self, exit_code: int, message: str) -> None:
        """I9: a process ends itself only for a fault of its disk, and says so by its code."""
        self.exit_code = exit_code
        if exit_code and exit_code not in self.allowed_exits:
            self.cluster.fail(f"{self.name} exited with {exit_code} and no reason: {message}")

    def on_role(self, role: Role, term: int, leader_id: str | None) -> None:
        self.cluster.trace(f"{self.name}: {role}, term {term}, leader {leader_id}")
        if role is Role.LEADER:
            self.cluster.history.leads(self, term)
