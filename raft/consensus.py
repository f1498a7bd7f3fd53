"""Consensus: the asyncio shell of one replica: its loop, its timer, its threads, its network.

The loop calls the replica when something happened (a message, a finished sync, a proposal), and by the
deadline that the replica names, for timed work (elections, heartbeats, timeouts). Two threads do the work
that may block: one syncs, one seals. An error that only a bug or a broken disk can cause ends the process at
once, with an exit code that says which.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from quorumlog.proto.entry_pb2 import Member
from quorumlog.raft.base.host import Host
from quorumlog.raft.base.machine import Machine
from quorumlog.raft.base.proposal import Committed, Proposal
from quorumlog.raft.base.status import Leadership, PeerState, RaftCounters, RaftStatus, Role
from quorumlog.raft.config import RaftConfig
from quorumlog.raft.engine.hard_state import HardState
from quorumlog.raft.network.transport import Transport
from quorumlog.raft.replica import Replica
from quorumlog.raft.shell.administration import Administration
from quorumlog.raft.shell.callers import LOOK_S, Callers
from quorumlog.raft.shell.guard import Guard
from quorumlog.raft.shell.loop_watch import LoopWatch
from quorumlog.raft.shell.peer_sessions import PeerSessions
from quorumlog.raft.shell.thread_worker import ThreadWorker
from quorumlog.raft.shell.ticker import Ticker
from quorumlog.raft.shell.voting_watch import VotingWatch
from quorumlog.storage.errors import SyncFailed
from quorumlog.storage.log import Log

DRAIN_S: Final = 5.0  # how long a stop waits for work under way
DISK_S: Final = 10.0  # how long it then waits for a disk that does not answer; a sync that works takes less


class Consensus:
    """A ReplicatedLog; that file describes the methods. There is one per node and Raft group.

    - Every call is made on the loop's thread.
    """

    def __init__(
        self,
        config: RaftConfig,
        log: Log,
        machine: Machine,
        hard_state: HardState,
        *,
        fatal: Callable[[int, str], None] | None = None,
    ) -> None:
        """Must be called on the loop that will run it. `log` is open; the machine is restored from it.

        `fatal` is called in place of ending the process; see shell/guard.py.
        """
        self.config = config
        self.log = log
        self.machine = machine
        self.on_applied: list[Callable[[], None]] = []
        self.on_role: list[Callable[[Role, int, str | None], None]] = []
        self.is_awaited: Callable[[], bool] = lambda: False  # do readers wait for the next commit?
        self._loop = asyncio.get_running_loop()
        self._ticked = asyncio.Event()
        self._ticker = Ticker(self._tick)
        self._guard = Guard(log, self._failed, fatal)
        self._transport = Transport(config)
        self._transport.when_room(self._ticker.wake)
        self._sync_worker = ThreadWorker("sync", self._happened)
        self._seal_worker = ThreadWorker("seal", self._happened)
        host = Host(
            self._transport,
            self._sync_worker,
            self._seal_worker,
            clock=time.monotonic,
            wall_clock_ms=lambda: time.time_ns() // 1_000_000,
            wake=self._ticker.wake,
            is_awaited=lambda: self._callers.are_waiting or self.is_awaited(),
        )
        self.replica = Replica(config, log, hard_state, machine, host)
        self._sessions = PeerSessions(self.replica, self._happened)
        self._voting = VotingWatch(self.replica, self._sessions)
        self.on_voting = self._voting.listeners
        self._callers = Callers(self.replica, self._sessions, self._guard, self._happened)
        self._administration = Administration(self.replica, self._callers, self._sessions, self._transport)
        self.on_alarms: list[Callable[[], None]] = self.replica.alarms.on_change
        self.set_alarm = self.replica.alarms.report
        self.loop_watch = LoopWatch(self.replica.alarms)  # see Node.watch_loop()
        self.replica.applier.on_applied.append(self._tell_applied)
        self.replica.on_leadership.append(self._tell_leadership)
        log.on_fenced.append(self._ticker.wake_from_a_thread)

    # Life ------------------------------------------------------------------------------------

    async def start(self) -> None:
        """Listen for peers and take part. Raises OSError if the peer address cannot be bound."""
        await self._transport.start(self._sessions)
        self._ticker.wake()

    async def stop(self) -> None:
        """Refuse new commands, let those under way land (for a while), sync, close the log.

        After a failure, only let go of everything.
        """
        self.replica.proposer.is_stopping = True
        deadline = self._loop.time() + DRAIN_S
        while self._guard.why_failed is None and not self.replica.is_idle and self._loop.time() < deadline:
            self._ticked.clear()
            self._arm(time.monotonic() + LOOK_S)
            await self._ticked.wait()
        self._ticker.stop()
        self._callers.is_stopped = True
        self.replica.abandon()
        await self._transport.stop()
        await self._wait_for_disk(self._sync_worker.stop)
        await self._wait_for_disk(self._seal_worker.stop)
        if self._guard.why_failed is None:
            await self._wait_for_disk(self.log.close)
        if self._guard.why_failed is not None:
            self.log.abandon()

    async def _wait_for_disk(self, work: Callable[[], None]) -> None:
        """Run the work in a thread; if it takes longer than DISK_S, the disk hangs, and the process ends."""
        ended: asyncio.Future[BaseException | None] = self._loop.create_future()

        def done(error: BaseException | None) -> None:
            if not ended.done():  # the time is not up
                ended.set_result(error)

        worker = ThreadWorker("stop", lambda call: call())
        worker.submit(work, done)
        worker.end()
        try:
            async with asyncio.timeout(DISK_S):
                error = await ended
        except TimeoutError:
            error = SyncFailed(f"it has not answered for {DISK_S:.0f} s, and this node has to stop")
        if isinstance(error, Exception) and self._guard.why_failed is None:
            self._guard.fail(error)

    # Commands and reads ----------------------------------------------------------------------

    async def propose(self, proposal: Proposal, timeout_s: float) -> Committed:
        return await self.begin(proposal, timeout_s)

    def begin(self, proposal: Proposal, timeout_s: float) -> asyncio.Future[Committed]:
        propose = self.replica.proposer.propose
        return self._callers.begin(lambda resolve: propose(proposal, timeout_s, resolve))

    def has_room(self, owner: str, size: int) -> bool:
        return self.replica.proposer.proposals.has_room(owner, size)

    async def wait_applied(self, index: int, timeout_s: float) -> None:
        await self._callers.until(lambda: self.applied_index >= index, self._loop.time() + timeout_s)

    async def read_index(self, timeout_s: float) -> int:
        ask = self.replica.reads.ask
        index: int = await self._callers.begin(lambda resolve: ask(timeout_s, resolve))
        return index

    async def spread(self, files: Sequence[int], timeout_s: float) -> None:
        await self._administration.spread(files, timeout_s)

    def may_start_at(self, base: int) -> bool:
        return self.replica.upkeep.retention.may_start_at(base)

    # Leadership and members ------------------------------------------------------------------

    async def transfer_leadership(self, target: str | None, timeout_s: float) -> str:
        return await self._administration.transfer_leadership(target, timeout_s)

    async def add_member(self, node_id: str, peer_address: str, timeout_s: float) -> int:
        return await self._administration.add_member(node_id, peer_address, timeout_s)

    async def remove_member(self, node_id: str, timeout_s: float) -> int:
        return await self._administration.remove_member(node_id, timeout_s)

    async def set_member_address(self, node_id: str, peer_address: str, timeout_s: float) -> int:
        return await self._administration.set_member_address(node_id, peer_address, timeout_s)

    async def members_committed(self, timeout_s: float) -> None:
        await self._administration.members_committed(timeout_s)

    def check_stop(self, node_id: str) -> tuple[bool, str]:
        return self._administration.check_stop(node_id)

    # State -----------------------------------------------------------------------------------

    @property
    def node_id(self) -> str:
        return self.config.node_id

    @property
    def role(self) -> Role:
        return self.replica.leadership.role

    @property
    def term(self) -> int:
        return self.replica.leadership.term

    @property
    def leader_id(self) -> str | None:
        return self.replica.leadership.leader_id

    @property
    def is_leader(self) -> bool:
        return self.replica.engine.has_taken_over

    @property
    def commit_index(self) -> int:
        return self.replica.engine.commit_index

    @property
    def known_commit_index(self) -> int:
        return max(self.commit_index, self.replica.follower.told_commit_index)

    @property
    def cluster_time_ms(self) -> int:
        return self.replica.cluster_clock.agreed_ms() if self.is_leader else 0

    @property
    def steady_time_ms(self) -> int:
        return self.replica.cluster_clock.steady_ms() if self.is_leader else 0

    @property
    def retention_time_ms(self) -> int:
        """What the leader takes for the time when it decides what is old; 0: it does not know."""
        return self.replica.upkeep.retention.time_ms if self.is_leader else 0

    @property
    def applied_index(self) -> int:
        return self.replica.engine.applied_index

    @property
    def lacks_state(self) -> bool:
        return self.replica.lacks_state

    @property
    def lacks_files(self) -> bool:
        """See ReplicatedLog."""
        return self.replica.site.lacks_files

    @property
    def alarms(self) -> set[str]:
        return self.replica.alarms.raised

    @property
    def why_not_voting(self) -> str | None:
        return self._voting.why_not

    @property
    def leader_client_address(self) -> str | None:
        leader = self.leader_id
        if leader is None:
            return None
        if leader == self.node_id:
            return self.config.client_address
        return self._sessions.client_address(leader)

    @property
    def peer_address(self) -> str:
        return self._transport.address

    @property
    def members(self) -> Mapping[str, Member]:
        return self.replica.members.current.members

    @property
    def peers(self) -> dict[str, PeerState]:
        states = {}
        for name, member in self.members.items():
            if name == self.node_id:
                continue
            progress = self.replica.leader.progress.get(name)
            states[name] = PeerState(
                name,
                member.peer_address,
                name in self._sessions.connected,
                self._sessions.client_address(name),
                progress.state.value if progress else "",
                progress.match if progress else 0,
                self._transport.why_refused(name),
                self._sessions.listeners.get(name, {}).get("http", ""),
                self.replica.site.peers.feature_level(name),
                self._sessions.listeners.get(name, {}).get("login", ""),
            )
        return states

    def status(self) -> RaftStatus:
        return RaftStatus(
            self.node_id,
            self.role,
            self.term,
            self.leader_id,
            self.commit_index,
            self.applied_index,
            self.log.first_index,
            self.log.last_index,
            self.log.durable_index,
            self.peers,
            self.log.size_bytes,
            len(self.log.bases),
            sorted(self.alarms),
            self.replica.upkeep.scrubber.status,
        )

    def counters(self) -> RaftCounters:
        replica = self.replica
        return RaftCounters(
            replica.syncer.histogram,
            replica.proposer.histogram,
            replica.site.stages.histograms,
            replica.leader.snapshots.begun,
            replica.snapshots.installs,
            len(self.log.damage),
            len(self.log.fenced),
        )

    # Inside ----------------------------------------------------------------------------------

    def _tick(self) -> None:
        self._guard.run(lambda: self._arm(self.replica.tick(time.monotonic())))
        self._callers.look()
        self._ticked.set()

    def _happened(self, work: Callable[[], object]) -> None:
        """Tell the replica of an event. The next deadline may come closer, unless `work` returns False."""
        if self._guard.run(work) is False:
            return
        if not self._ticker.is_scheduled and not self._ticker.is_stopped:
            self._arm(self.replica.deadline())

    def _arm(self, deadline: float) -> None:
        if self._callers.are_waiting:
            deadline = min(deadline, time.monotonic() + LOOK_S)
        self._ticker.arm(deadline)

    def _failed(self) -> None:
        self._ticker.stop()
        self._callers.is_stopped = True
        self._ticked.set()  # a stop may wait for the next tick, which does not come any more

    def _tell_applied(self) -> None:
        for listener in list(self.on_applied):
            listener()
        self._callers.look()

    def _tell_leadership(self, now: Leadership) -> None:
        for listener in list(self.on_role):
            listener(now.role, now.term, now.leader_id)
