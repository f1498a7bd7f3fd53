"""The adapter for pysyncobj, which elects the leader. No other file imports it.

pysyncobj 0.3.17 keeps roles, terms and votes (§5.2, §5.4.1), and deposes a leader that has lost its majority
(check-quorum). It never receives an entry or an acknowledgement. docs/internals/raft.md explains these
overrides:

    method                          replacement
    __getEntries                    nothing, so it commits nothing: Leader.advance_commit has the commit rule
    __sendAppendEntries             nothing: Leader.replicate sends
    __applyLogEntries               nothing: Applier.apply applies
    __onBecomeLeader                the same once the term is durable; steps down if the no-op has no space
    __deleteEntriesFrom             never called: RaftLog truncates
    __doApplyCommand, __parseChangeClusterRequest, __loadDumpFile    never called: they unpickle
    __tryLogCompaction              nothing: retention deletes segments
    _checkCommandsToApply           nothing: no command enters its queue
    __generateRaftTimeout           the same, plus the extension of AdaptiveTimeout
    __connectedToAnyone             asked before each candidacy: true only after a PreVote or a transfer

    module-level name               replacement
    createJournal                   _Journal, found by conf.journalFile
    createPoller                    a poller without sockets
    PIPE_NOTIFIER_ENABLED           False: no pipe, and no system call to wake it
    monotonicTime                   time.monotonic. Its own raw clock drifts from that by minutes in a month
    monotonicTime, random           the simulation's, if one runs (`install_time`)

The names are replaced in a private copy of the module, because the application may use pysyncobj too.
`CONTRACT` lists every internal that this file reads, writes, calls or replaces; a test checks each one.
"""

from __future__ import annotations

import importlib.util
import math
import time
from collections.abc import Callable, Collection, Iterable
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final, Protocol, Self

import pysyncobj.syncobj
from pysyncobj import SyncObjConf
from pysyncobj.node import Node
from pysyncobj.transport import Transport

from quorumlog.raft.base.status import Role
from quorumlog.raft.config import RaftConfig
from quorumlog.raft.hard_state import HardState
from quorumlog.raft.log import Draft, RaftLog
from quorumlog.storage.errors import NoSpace
from quorumlog.storage.format import KIND_NO_OP


def _load_private_copy() -> Any:
    """Import a private copy of pysyncobj.syncobj, so that patching it cannot affect the application."""
    spec = pysyncobj.syncobj.__spec__
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


syncobj_module = _load_private_copy()
if TYPE_CHECKING:
    from pysyncobj import SyncObj
else:
    SyncObj = syncobj_module.SyncObj

VERSION: Final = "0.3.17"

CONTRACT: Final = {
    "attributes": (
        "raftState", "raftCurrentTerm", "votedForNodeId", "raftLeader", "raftCommitIndex",
        "raftMatchIndex", "raftNextIndex", "lastResponseTime", "otherNodes", "raftElectionDeadline",
        "noopIDx",
    ),
    "overridden": (
        "getEntries", "sendAppendEntries", "applyLogEntries", "deleteEntriesFrom", "doApplyCommand",
        "parseChangeClusterRequest", "loadDumpFile", "tryLogCompaction", "connectedToAnyone",
        "generateRaftTimeout", "onBecomeLeader",
    ),
    "called": ("onMessageReceived", "setState"),
    "module": ("createJournal", "createPoller", "PIPE_NOTIFIER_ENABLED", "monotonicTime", "random"),
}  # fmt: skip


_ROLES: Final = (Role.FOLLOWER, Role.CANDIDATE, Role.LEADER)  # by the number in raftState

NEVER_S: Final = 10.0**9  # an interval that never passes
# The engine prefixes its own no-op with this byte; the journal turns it into a frame of kind NO_OP.
ENGINE_NO_OP: Final = b"\x01"
# Messages that may reach the engine. Nothing else does: not 'apply_command', 'timeout_now' or a transmission.
DELIVERABLE: Final = frozenset({"request_vote", "response_vote", "append_entries"})


class EngineDelegate(Protocol):
    """The callbacks from the election engine (pysyncobj) to the replica that owns it."""

    def engine_sends(self, peer_id: str, message: dict[str, Any]) -> None:
        """Send one of the engine's messages to a peer."""

    def engine_found_disk_full(self, error: NoSpace) -> None:
        """Report that a new leader's no-op could not be written."""


class PeerNode(int, Node):  # type: ignore[misc]
    """A member as pysyncobj sees it: one object per peer.

    It is an int, so that sets of peers have a deterministic order and simulated runs are reproducible.
    """

    def __new__(cls, _node_id: str, number: int) -> Self:
        """Create pysyncobj's object for a peer, as an int subclass. `number` must be unique and positive."""
        return super().__new__(cls, number)

    def __init__(self, node_id: str, _number: int) -> None:
        Node.__init__(self, node_id)


class _Outlet(Transport):  # type: ignore[misc]
    """A pysyncobj transport without sockets: it passes each outgoing message to the replica."""

    ready = True

    def __init__(self, delegate: EngineDelegate) -> None:
        super().__init__(None, None, None)
        self._delegate = delegate

    def send(self, node: Node, message: dict[str, Any]) -> bool:
        self._delegate.engine_sends(node.id, message)
        return True

    def destroy(self) -> None:
        pass


class _NoPoller:
    """A pysyncobj poller that does nothing, because pysyncobj has no sockets here."""

    def subscribe(self, descr: int, callback: Callable[..., None], eventMask: int) -> None:
        raise AssertionError("pysyncobj must not open sockets")

    def unsubscribe(self, descr: int) -> None:
        pass

    def poll(self, timeout: float) -> None:
        pass


class _Journal:
    """Presents the log, term and vote to pysyncobj. Each entry is (command, index, term), with no payload.

    The first item is the entry before the log's start; in a complete log it has index 0 and term 0.
    """

    def __init__(self, raft_log: RaftLog, hard_state: HardState) -> None:
        self._raft_log = raft_log
        self._hard_state = hard_state

    def __len__(self) -> int:
        return self._raft_log.last_index - self._raft_log.first_index + 2

    def __getitem__(self, item: int) -> tuple[None, int, int | None]:
        index = self._raft_log.last_index if item == -1 else self._raft_log.first_index - 1 + item
        return None, index, self._raft_log.term_at(index)

    def add(self, command: bytes, idx: int, term: int) -> None:
        """Append a new leader's no-op (§8), the only entry that pysyncobj writes."""
        assert (command, idx) == (ENGINE_NO_OP, self._raft_log.last_index + 1)
        self._raft_log.append_new(Draft(KIND_NO_OP, (), 0), term)

    def setCurrentTerm(self, term: int, votedForNodeId: str | None) -> None:
        self._hard_state.change(term, votedForNodeId)

    def getCurrentTerm(self) -> int:
        return self._hard_state.term

    def getVotedForNodeId(self) -> str | None:
        return self._hard_state.vote

    def getRaftCommitIndex(self) -> int:
        return self._raft_log.commit_index

    def setRaftCommitIndex(self, raftCommitIndex: int) -> None:
        """Do nothing. A persisted commit index would be wrong if a crash lost the end of the log."""

    def onOneSecondTimer(self) -> None:
        pass

    def _destroy(self) -> None:
        pass


_journals: dict[str, _Journal] = {}


def _journal_of(name: str) -> _Journal:
    return _journals.pop(name)


syncobj_module.createJournal = _journal_of
syncobj_module.createPoller = lambda kind: _NoPoller()
syncobj_module.PIPE_NOTIFIER_ENABLED = False
syncobj_module.monotonicTime = time.monotonic


def install_time(monotonic: Callable[[], float], random: Any) -> None:
    """Replace pysyncobj's clock and random module, so that simulated elections are reproducible."""
    syncobj_module.monotonicTime = monotonic
    syncobj_module.random = random


class Engine(SyncObj):  # type: ignore[misc]
    """Wraps pysyncobj to run this node's elections: it holds the role, term, vote and election timer."""

    # The term is read many times per entry, so it lives in a plain attribute.
    _SyncObj__raftCurrentTerm = property(attrgetter("term"), lambda self, term: setattr(self, "term", term))
    # Read-only for pysyncobj. Without it, a single node would scan its whole log on each tick.
    _SyncObj__raftCommitIndex = property(attrgetter("_raft_log.commit_index"), lambda self, index: None)

    def __init__(
        self,
        config: RaftConfig,
        peer_ids: Collection[str],
        raft_log: RaftLog,
        hard_state: HardState,
        delegate: EngineDelegate,
    ) -> None:
        self._peers: dict[str, PeerNode] = {}
        self._delegate = delegate
        self._raft_log = raft_log
        self._hard_state = hard_state
        self._won_term = 0  # a sole voter wins before its term is durable
        self.term = 0
        self.role = Role.FOLLOWER
        self.is_leader = False
        self.is_sole_voter = not peer_ids
        self._may_campaign = False
        self.no_op_index = 0  # the first entry of this node's newest leadership; 0: it has not led
        self._timeout_s = config.election_timeout_s_max  # as it was drawn last
        self._extension_s = 0.0
        self._check_quorum_s = config.election_timeout_s_max
        name = f"{config.node_id}/{id(self)}"
        _journals[name] = _Journal(raft_log, hard_state)
        super().__init__(
            self._peer(config.node_id),
            [self._peer(name) for name in sorted(peer_ids)],
            conf=SyncObjConf(
                autoTick=False,
                journalFile=name,
                appendEntriesUseBatch=False,  # True waits up to 0.1 s per commit; grouping is ours
                commandsWaitLeader=False,
                dynamicMembershipChange=False,
                raftMinTimeout=config.election_timeout_s_min,
                raftMaxTimeout=config.election_timeout_s_max,
                # The library asserts that three periods fit into a timeout. The heartbeats are ours.
                appendEntriesPeriod=min(config.heartbeat_s, config.election_timeout_s_min / 4),
                leaderFallbackTimeout=self._check_quorum_s,
                connectionTimeout=config.election_timeout_s_max,
                logCompactionMinEntries=2**62,
                logCompactionMinTime=NEVER_S,
                fullDumpFile=None,
                useFork=False,
                onStateChanged=self._follow_role,
            ),
            transport=_Outlet(delegate),
        )

    # Its state -------------------------------------------------------------------------------

    @property
    def leader_id(self) -> str | None:
        leader = self._SyncObj__raftLeader
        return None if leader is None else str(leader.id)

    @property
    def is_leader_ready(self) -> bool:
        """Whether this node leads and has applied its no-op, and with it every acknowledged entry (§8)."""
        return self.is_leader and self._raft_log.applied_index >= self.no_op_index

    def election_deadline(self) -> float:
        """Return when to start a PreVote; infinite while this node leads or is about to campaign."""
        if self.is_leader or self._may_campaign:
            return math.inf
        return float(self._SyncObj__raftElectionDeadline)

    @property
    def wants_to_campaign(self) -> bool:
        """Whether the engine becomes a candidate at its next tick."""
        return self._may_campaign and not self.is_leader

    # Calls by the replica -------------------------------------------------------------------------

    def heard_leader(self, peer_id: str, term: int, now: float, redraws: bool) -> bool:
        """Accept the sender as the leader, adopt its term, and restart the election timeout (§5.2).

        Returns True if the heartbeat was passed to pysyncobj. That slow call is normally made only for a new
        leader or term; `redraws` forces it, so that pysyncobj picks a new random election timeout.
        """
        leader: Any = self._SyncObj__raftLeader
        if redraws or term != self.term or leader is not self._peers.get(peer_id, 0) or self._may_campaign:
            self.deliver(peer_id, {"type": "append_entries", "term": term, "commit_index": 0})
            return True
        self._SyncObj__raftElectionDeadline = now + self._timeout_s + self._extension_s
        return False

    def heard_follower(self, peer_id: str, now: float) -> None:
        """Record a voter's reply in this term, for check-quorum."""
        self._SyncObj__lastResponseTime[self._peers[peer_id]] = now

    def set_voters(self, peer_ids: Iterable[str]) -> None:
        """Tell pysyncobj which other nodes are voters."""
        nodes = {self._peer(name) for name in peer_ids}
        known: set[PeerNode] = self._SyncObj__otherNodes
        for node in known - nodes:
            for table in (self._SyncObj__raftMatchIndex, self._SyncObj__raftNextIndex):
                table.pop(node, None)
        for node in nodes - known:
            self._SyncObj__raftMatchIndex[node] = 0
            self._SyncObj__raftNextIndex[node] = 0
            self._SyncObj__lastResponseTime[node] = syncobj_module.monotonicTime()
        self._SyncObj__otherNodes: set[PeerNode] = nodes
        self.is_sole_voter = not nodes

    def campaign(self) -> None:
        """Become a candidate at the next tick, unless a leader is heard before."""
        self._SyncObj__raftElectionDeadline = 0.0
        self._may_campaign = True

    def campaign_now(self) -> None:
        """Become a candidate in this call, before another message of the leader can prevent it."""
        self.campaign()
        self.doTick()

    def take_office(self) -> None:
        """Become the leader, if this node has won the election and its term is durable."""
        if self.role is not Role.CANDIDATE or self._won_term != self.term or not self._hard_state.is_saved:
            return
        try:
            super()._SyncObj__onBecomeLeader()
            self.no_op_index = self._SyncObj__noopIDx
        except NoSpace as error:  # no peer has heard of this leadership: the term stays without a leader
            self.step_down()
            self._delegate.engine_found_disk_full(error)

    def postpone_election(self, part: float = 1.0) -> None:
        """Restart the election timer, with a random timeout multiplied by the fraction `part`."""
        self._may_campaign = False
        delay = part * super()._SyncObj__generateRaftTimeout()
        self._SyncObj__raftElectionDeadline = syncobj_module.monotonicTime() + delay

    def set_election_deadline(self, moment: float) -> None:
        """Set the election timer."""
        self._SyncObj__raftElectionDeadline = moment

    @property
    def extension_s(self) -> float:
        """The seconds currently added to the election timeout because peer messages arrive late."""
        return self._extension_s

    def extend_timeouts(self, extension_s: float) -> None:
        """Add `extension_s` to the election timeout and the check-quorum timeout."""
        self._extension_s = extension_s
        self._SyncObj__conf.leaderFallbackTimeout = self._check_quorum_s + extension_s

    def discount_stall(self, late_s: float) -> None:
        """Extend the check-quorum deadline by `late_s`, the time for which this leader itself was paused."""
        now, answered_at = syncobj_module.monotonicTime(), self._SyncObj__lastResponseTime
        for node, moment in answered_at.items():
            answered_at[node] = min(moment + late_s, now)

    def hasten_election(self, low_s: float, high_s: float) -> None:
        """Make the election timer expire within a random time between `low_s` and `high_s` seconds."""
        soon = syncobj_module.monotonicTime() + syncobj_module.random.uniform(low_s, high_s)
        self._SyncObj__raftElectionDeadline = min(self._SyncObj__raftElectionDeadline, soon)

    def step_down(self) -> None:
        """Become a follower in the same term, which needs no write to the disk."""
        self._SyncObj__setState(_ROLES.index(Role.FOLLOWER))
        self.forget_leader()

    def forget_leader(self) -> None:
        """Forget the leader, until its next message in this term."""
        assert not self.is_leader
        self._SyncObj__raftLeader = None

    def deliver(self, peer_id: str, message: dict[str, Any]) -> None:
        """Pass a peer's vote, vote request or heartbeat to pysyncobj. The caller has validated it."""
        assert message["type"] in DELIVERABLE, message["type"]
        assert "prevLogIdx" not in message
        if message["type"] in ("append_entries", "request_vote"):
            self._may_campaign = False  # there is a leader, or a candidate of a later term
        self._SyncObj__onMessageReceived(self._peer(peer_id), message)

    def adopt_term(self, term: int, peer_id: str) -> None:
        """Make pysyncobj adopt a higher term without voting, by faking a RequestVote that it must deny."""
        self.deliver(
            peer_id, {"type": "request_vote", "term": term, "last_log_index": 0, "last_log_term": -1}
        )

    def _peer(self, name: str) -> PeerNode:
        """Return the node object for a name. It never changes, since pysyncobj's tables are keyed by it."""
        if name not in self._peers:
            self._peers[name] = PeerNode(name, len(self._peers) + 1)
        return self._peers[name]

    def _follow_role(self, _: int, state: int) -> None:
        self.role = _ROLES[state]
        self.is_leader = self.role is Role.LEADER

    # Overrides -------------------------------------------------------------------------------

    def _checkCommandsToApply(self) -> None:
        """Disable pysyncobj's processing of commands, since it is used only for elections."""

    def _SyncObj__getEntries(
        self, fromIDx: int | None, count: int | None = None, maxSizeBytes: int | None = None
    ) -> list[tuple[None, int, int]]:
        return []  # its commit loop takes that for "not yet"

    def _SyncObj__onBecomeLeader(self) -> None:
        self._won_term = self.term
        self.take_office()

    def _SyncObj__sendAppendEntries(self) -> None:
        pass

    def _SyncObj__applyLogEntries(self) -> bool:
        return False

    def _SyncObj__deleteEntriesFrom(self, fromIDx: int) -> None:
        raise AssertionError(f"pysyncobj tried to truncate from entry {fromIDx}, which only RaftLog may do")

    def _SyncObj__doApplyCommand(self, command: Any) -> None:
        raise AssertionError("pysyncobj tried to apply an entry, which only Applier may do")

    def _SyncObj__parseChangeClusterRequest(self, command: Any) -> None:
        return None

    def _SyncObj__loadDumpFile(self, clearJournal: bool) -> None:
        raise AssertionError("pysyncobj tried to load a dump, but it must not handle snapshots")

    def _SyncObj__generateRaftTimeout(self) -> float:
        self._timeout_s = float(super()._SyncObj__generateRaftTimeout())
        return self._timeout_s + self._extension_s

    def _SyncObj__tryLogCompaction(self) -> None:
        pass

    def _SyncObj__connectedToAnyone(self) -> bool:
        may_campaign, self._may_campaign = self._may_campaign, False
        return may_campaign
