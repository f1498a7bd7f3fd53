"""ReplicatedLog: the interface of the log that a node shares with others.

Consensus implements it; tests/support/local_consensus.py is its twin without any replication.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Protocol

from quorumlog.proto.entry_pb2 import Member
from quorumlog.raft.base.proposal import Committed, Proposal
from quorumlog.raft.base.status import PeerState, RaftCounters, RaftStatus, Role
from quorumlog.raft.proposals import Outcome
from quorumlog.storage.log import Log


class ReplicatedLog(Protocol):
    """See the module. Every call is made on one event loop."""

    on_applied: list[Callable[[], None]]  # called when entries were applied
    on_taken_over: list[Callable[[], None]]  # called when `is_leader` has become true: no change of role
    on_role: list[Callable[[Role, int, str | None], None]]  # with role, term and leader
    on_voting: list[Callable[[], None]]  # called when `why_not_voting` changes
    on_alarms: list[Callable[[], None]]  # called when `alarms` changes
    is_awaited: Callable[[], bool]  # do readers wait for the next commit? Set by the node

    # Life

    async def start(self) -> None:
        """Listen for peers and take part. Raises OSError if the peer address cannot be bound."""

    async def stop(self) -> None:
        """Refuse new commands, let those under way land (for a while), sync, close the log."""

    # Commands and reads

    async def propose(self, proposal: Proposal, timeout_s: float) -> Committed:
        """Replicate one command; return when it is applied here.

        Raises NotProposed (NotLeader, Busy, NoSpace, Dropped, Stopping): surely not applied; OutcomeUnknown:
        the time passed, or leadership was lost, after others may have got it.
        """

    def begin(self, proposal: Proposal, timeout_s: float) -> asyncio.Future[Committed]:
        """As `propose`, in the order of the calls; raises at once if the failure is known at once."""

    def submit(self, proposal: Proposal, timeout_s: float, resolve: Callable[[Outcome], None]) -> None:
        """As `begin`, but call `resolve` in the loop turn that decides the outcome. It must not raise."""

    def catch_up(self) -> None:
        """Apply the entries, and call the listeners, that were put off. Call it before a read."""

    def has_room(self, owner: str, size: int) -> bool:
        """Would a proposal of this owner and size be taken now? False: it would be refused as Busy."""

    async def wait_applied(self, index: int, timeout_s: float) -> None:
        """Return when entry `index` is applied here. Raises TimeoutError."""

    async def read_index(self, timeout_s: float) -> int:
        """Return an index that covers every entry acknowledged before the call: apply it before reading.

        Raises NotConfirmed if no majority confirms the leader in time, Busy.
        """

    async def spread(self, files: Sequence[int], timeout_s: float) -> None:
        """Return when a majority of the nodes has these archive files, which are here.

        Raises NotLeader, Busy, or NotConfirmed after `timeout_s` without progress.
        """

    def take_unpublished(self) -> dict[int, int]:
        """Return the topics for which a node has reported unpublished archive files since the last call.

        Each topic id maps to the newest entry that such files were written to replace.
        """

    def may_start_at(self, base: int) -> bool:
        """May the leader propose now that the log starts with segment `base`? See maintenance/retention.py."""

    # Leadership and members

    async def transfer_leadership(self, target: str | None, timeout_s: float) -> str:
        """Hand leadership to `target` (None: the most advanced voter); return the new leader's id.

        Raises NotLeader, TransferFailed.
        """

    async def add_member(self, node_id: str, peer_address: str, timeout_s: float) -> int:
        """Add a node; return the raft index that made it a full member, when that is applied here.

        Raises NotLeader, MembershipRefused, Busy; OutcomeUnknown if the time passed before: it may still
        become one, and a repeated call waits for it.
        """

    async def remove_member(self, node_id: str, timeout_s: float) -> int:
        """Remove a node; return the raft index that did. A leader hands over before it goes.

        Raises NotLeader (with the new leader, after handing over: ask that one), MembershipRefused,
        TransferFailed, OutcomeUnknown.
        """

    async def set_member_address(self, node_id: str, peer_address: str, timeout_s: float) -> int:
        """Change a member's peer address; return the raft index that did.

        Raises NotLeader, MembershipRefused, OutcomeUnknown.
        """

    async def members_committed(self, timeout_s: float) -> None:
        """Return when the newest configuration in this log is committed. Raises MembershipRefused."""

    def check_stop(self, node_id: str) -> tuple[bool, str]:
        """Would the cluster go on if this node stopped now, and why (not)? Raises NotLeader."""

    # State

    @property
    def log(self) -> Log: ...

    @property
    def node_id(self) -> str: ...

    @property
    def role(self) -> Role: ...

    @property
    def term(self) -> int: ...

    @property
    def leader_id(self) -> str | None: ...

    @property
    def is_leader(self) -> bool:
        """Does it lead, and know all that was acknowledged before it did?"""

    @property
    def commit_index(self) -> int: ...

    @property
    def known_commit_index(self) -> int:
        """The highest commit index that this node has heard of, whether it holds that entry or not."""

    @property
    def cluster_time_ms(self) -> int:
        """The time on which a majority of the voters agrees, for the leader; 0: not known."""

    @property
    def steady_time_ms(self) -> int:
        """As `cluster_time_ms`, without the forward steps since this node's start."""

    @property
    def retention_time_ms(self) -> int:
        """The time by which things are old, for the leader; 0: not known, so nothing is old."""

    @property
    def applied_index(self) -> int: ...

    @property
    def lacks_state(self) -> bool:
        """Has it lost its states, so that it knows neither topics nor members until a peer sends one?"""

    @property
    def lacks_files(self) -> bool:
        """Is it a new node that still gets old segments from its peers? It cannot serve reads yet."""

    @property
    def alarms(self) -> set[str]:
        """The alarms that are raised (base/alarms.py)."""

    @property
    def why_not_voting(self) -> str | None:
        """Why this node's votes and copies do not count; None: they do."""

    @property
    def leader_client_address(self) -> str | None:
        """Where clients find the leader, as far as this node knows."""

    @property
    def peer_address(self) -> str:
        """Where this node listens for peers (after `start`)."""

    @property
    def members(self) -> Mapping[str, Member]:
        """The members in the newest configuration of this node's log."""

    @property
    def peers(self) -> Mapping[str, PeerState]:
        """The other members."""

    def status(self) -> RaftStatus:
        """Return all of it at once."""

    def counters(self) -> RaftCounters:
        """Return the counters since the start."""
