"""Membership changes (Raft §6), one node at a time, so that old and new majorities overlap.

    add      the node becomes a learner: it receives entries, and does not count towards majorities
    promote  automatic, once the learner has caught up
    remove   a leader transfers leadership first
    move     a member's peer address changes
    bind     automatic: the leader records the directory ids of a new cluster's members

The leader refuses a change while an earlier one, or its own no-op, is not committed. It also refuses a
removal after which the responsive voters would not be a majority.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from functools import partial

from quorumlog.proto.entry_pb2 import Member
from quorumlog.raft import quorum
from quorumlog.raft.base.errors import Dropped, MembershipRefused
from quorumlog.raft.base.proposal import Committed
from quorumlog.raft.context import ReplicaContext
from quorumlog.raft.leader import Leader
from quorumlog.raft.log import Draft
from quorumlog.raft.membership import MEMBERS_MAX, Configuration, encode, with_directory
from quorumlog.raft.proposals import Outcome, PendingProposal, Proposer
from quorumlog.raft.transfer import Transfer
from quorumlog.storage import format as layout

logger = logging.getLogger(__name__)


class MemberChanges:
    """Validates and appends a leader's membership entries."""

    def __init__(
        self,
        context: ReplicaContext,
        leader: Leader,
        transfer: Transfer,
        proposer: Proposer,
        appended: Callable[[], None],
    ) -> None:
        """Set up membership changes. `appended()` is called whenever a new membership takes effect."""
        self._node_id = context.config.node_id
        self._engine = context.engine
        self._raft_log = context.raft_log
        self._log = context.log
        self._alarms = context.alarms
        self._durability = context.durability
        self._identities = context.peers.identities  # of this node and of all peers with a session
        self._responsive_s = context.config.election_timeout_s_max  # a peer that answered so lately is there
        self._clock = context.host.clock
        self._wake = context.wake
        self._leader = leader
        self._transfer = transfer
        self._proposer = proposer
        self._appended = appended
        self._is_own = False  # did the leader make the newest change by itself?

    @property
    def _current(self) -> Configuration:
        return self._raft_log.members.current

    @property
    def is_pending(self) -> bool:
        """Whether the newest membership change is not committed yet."""
        return self._current.index > self._raft_log.commit_index

    @property
    def is_settling(self) -> bool:
        """Whether an automatic membership change, such as a learner's promotion, is not committed yet."""
        return self._engine.is_leader and self.is_pending and self._is_own

    @property
    def awaits_first_replies(self) -> bool:
        """Whether a new leader does not know yet which peers respond."""
        return self._engine.is_leader and self._leader.awaits_first_reply(
            self._current.voters, self._responsive_s
        )

    def add(
        self, node_id: str, peer_address: str, timeout_s: float, resolve: Callable[[Outcome], None]
    ) -> None:
        """Add a learner; it becomes a voter by itself. Raises NotLeader, MembershipRefused."""
        pending = self._begin(timeout_s, resolve)
        self._check_free()
        known = self._current.members.get(node_id)
        if known is not None and known.peer_address != peer_address:
            advice = f"if the node has moved, run `quorumlog cluster set-address {node_id} {peer_address}`"
            problem = f"{node_id} is a member at {known.peer_address}"
            raise MembershipRefused(f"{problem}: {advice}; to replace it, remove it first")
        self._check_address_free(node_id, peer_address)
        if known is not None:
            pending.resolve(Committed(self._current.index, self._engine.term, None, self._durability.policy))
            return
        if len(self._current.members) >= MEMBERS_MAX:
            raise MembershipRefused(f"the cluster already has the maximum of {MEMBERS_MAX} members")
        logger.info("adding %s at %s as a learner", node_id, peer_address)
        number = self._current.next_number
        member = Member(node_id=node_id, peer_address=peer_address, learner=True, number=number)
        self._append(self._current.with_member(member), pending)

    def remove(self, node_id: str, timeout_s: float, resolve: Callable[[Outcome], None]) -> None:
        """Remove a member that does not lead. Raises NotLeader, MembershipRefused."""
        pending = self._begin(timeout_s, resolve)
        self._check_free()
        if node_id not in self._current.members:
            raise MembershipRefused(f"{node_id} is not a member")
        if node_id == self._node_id:
            raise MembershipRefused(f"{node_id} is the leader: transfer leadership before removing it")
        voters = self._current.voters - {node_id}
        alive = {name for name in voters if self._is_responsive(name)}
        if not quorum.is_majority(alive, voters):
            raise MembershipRefused(
                f"without {node_id}, only {len(alive)} of {len(voters)} voters would be up: no majority"
            )
        logger.info("removing %s", node_id)
        self._append(self._current.without(node_id), pending)

    def move(
        self, node_id: str, peer_address: str, timeout_s: float, resolve: Callable[[Outcome], None]
    ) -> None:
        """Change a member's peer address. Raises NotLeader, MembershipRefused."""
        pending = self._begin(timeout_s, resolve)
        self._check_free()
        if node_id not in self._current.members:
            raise MembershipRefused(f"{node_id} is not a member")
        self._check_address_free(node_id, peer_address)
        member = Member()
        member.CopyFrom(self._current.members[node_id])
        logger.info(
            "changing the peer address of %s from %s to %s", node_id, member.peer_address, peer_address
        )
        member.peer_address = peer_address
        self._append(self._current.with_member(member), pending)

    def check_stop(self, node_id: str) -> tuple[bool, str]:
        """Return whether the cluster stays available without a node, and why. Raises NotLeader."""
        if not self._engine.is_leader_ready:
            raise self._transfer.not_leader()
        voters = self._current.voters
        if node_id not in self._current.members:
            return True, f"{node_id} is not a member"
        if node_id not in voters:
            return True, f"{node_id} is a learner: it does not count towards a majority"
        rest = [name for name in voters - {node_id} if self._keeps_up(name)]
        needed = quorum.majority(voters)
        if len(rest) < needed:
            reason = f"{needed} of {len(voters)} voters are needed for quorum"
            return False, f"{reason}, but without {node_id} only {len(rest)} would be in sync"
        if node_id == self._node_id:
            return True, f"{node_id} is the leader: transfer leadership first to avoid a pause in writes"
        return True, f"{len(rest)} of {len(voters)} voters remain in sync if {node_id} stops"

    def advance(self) -> None:
        """Make the next automatic change: record members' data directory ids, or promote a learner."""
        if self.is_pending or self._log.change is not None:
            return
        bound = {
            name: with_directory(member, self._identities[name].directory_id)
            for name, member in self._current.members.items()
            if name in self._identities and not member.learner and self._lacks_binding(name, member)
        }
        if bound:
            logger.info("recording the directory id of %s", ", ".join(bound))
            self._append({**self._current.members, **bound})
            return
        for name, member in self._current.members.items():
            if member.learner and name in self._identities and self._is_ready(name):
                logger.info("%s has caught up: promoting it to voter", name)
                voter = with_directory(member, self._identities[name].directory_id)
                self._append(self._current.with_member(voter))
                return

    def _lacks_binding(self, name: str, member: Member) -> bool:
        """Return whether the membership has yet to record the id of a member's data directory.

        That is also so if the only node of a cluster now has a different id, as it may run on a copy of its
        data.
        """
        is_alone = set(self._current.members) == {self._node_id}
        return not member.directory_id or (
            is_alone and member.directory_id != self._identities[name].directory_id
        )

    def _is_ready(self, learner: str) -> bool:
        """Return whether a learner has copied enough of the log and its files to be promoted to voter."""
        if self._leader.progress[learner].lacks_files:
            return False
        return self._leader.is_caught_up(learner) and self._leader.holds(learner, self._current.index)

    def _is_responsive(self, node_id: str) -> bool:
        return node_id == self._node_id or self._leader.is_responsive(node_id, self._responsive_s)

    def _keeps_up(self, node_id: str) -> bool:
        if node_id == self._node_id:
            return True
        is_caught_up = self._is_responsive(node_id) and self._leader.is_caught_up(node_id)
        return is_caught_up and not self._leader.progress[node_id].lacks_files

    def _begin(self, timeout_s: float, resolve: Callable[[Outcome], None]) -> PendingProposal:
        if not self._engine.is_leader:
            raise self._transfer.not_leader()
        if not self._engine.is_leader_ready:
            raise MembershipRefused("this leader has not committed its first entry yet: try again")
        if self._transfer.in_progress:
            raise MembershipRefused("a leadership transfer is in progress")
        assert self._log.change is None, "a membership change must wait for a segment roll"
        self._wake()
        return self._proposer.proposals.watch(self._clock() + timeout_s, resolve)

    def _check_free(self) -> None:
        if self.is_pending:
            raise MembershipRefused(f"membership entry {self._current.index} is not committed yet")

    def _check_address_free(self, node_id: str, peer_address: str) -> None:
        for name, member in self._current.members.items():
            if member.peer_address == peer_address and name != node_id:
                raise MembershipRefused(f"{peer_address} is already the address of {name}")

    def _append(self, members: Mapping[str, Member], pending: PendingProposal | None = None) -> None:
        changed = sum(members.get(name) is None for name in self._current.voters) + sum(
            name not in self._current.voters for name, member in members.items() if not member.learner
        )
        assert changed <= 1, "a membership change must add or remove at most one voter"
        payload = encode(members.values(), self._current.next_number)
        index, term = self._raft_log.last_index + 1, self._engine.term
        on_applied = partial(self._on_applied, pending, index, term)
        if not self._alarms.ensure_space(len(payload), 1, rolls=False):
            if pending is not None:
                pending.resolve(self._alarms.refusal())
            return
        draft = Draft(layout.KIND_MEMBERSHIP, (payload,), len(payload))
        if self._proposer.append(draft, on_applied, () if pending is None else (pending,)) is None:
            return
        self._is_own = pending is None
        self._appended()

    def _on_applied(self, pending: PendingProposal | None, index: int, term: int, results: object) -> None:
        if pending is None:
            return
        if results is not None:
            pending.resolve(Committed(index, term, None, self._durability.policy))
        else:
            pending.resolve(Dropped(f"a new leader overwrote this membership change at index {index}"))
