"""Administration: hands leadership over, changes the members, and brings new files to them."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from functools import partial

from quorumlog.raft.base.errors import MembershipRefused, NotLeader, OutcomeUnknown
from quorumlog.raft.base.proposal import Committed
from quorumlog.raft.network.transport import Transport
from quorumlog.raft.replica import Replica
from quorumlog.raft.replication.proposal_set import Outcome
from quorumlog.raft.shell.callers import Callers
from quorumlog.raft.shell.peer_sessions import PeerSessions

_Change = Callable[[float, Callable[[Outcome], None]], None]


class Administration:
    """See the module."""

    def __init__(
        self, replica: Replica, callers: Callers, sessions: PeerSessions, transport: Transport
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._replica = replica
        self._engine = replica.engine
        self._members = replica.members
        self._callers = callers
        self._sessions = sessions
        self._transport = transport

    async def transfer_leadership(self, target: str | None, timeout_s: float) -> str:
        """Hand leadership to `target` (None: the most advanced voter); return the new leader's id.

        Raises NotLeader, TransferFailed.
        """
        deadline = self._loop.time() + timeout_s

        def is_ready() -> bool:
            # A named target may not have replied to a new leader yet; any other voter can wait for its reply.
            return not self._is_settling and (target is None or not self._replica.changes.is_listening)

        with contextlib.suppress(TimeoutError):  # then the replica says why not
            await self._callers.until(is_ready, deadline)
        left_s = deadline - self._loop.time()
        begin = self._replica.transfer.begin
        leader_id: str = await self._callers.begin(lambda resolve: begin(target, left_s, resolve))
        return leader_id

    async def add_member(self, node_id: str, peer_address: str, timeout_s: float) -> int:
        """Add a node; return the raft index that made it a full member, when that is applied here.

        Raises NotLeader, MembershipRefused, Busy; OutcomeUnknown if the time passed before: it may still
        become one, and a repeated call waits for it.
        """
        deadline = self._loop.time() + timeout_s
        is_known = node_id in self._members.current.members
        await self._change(partial(self._replica.changes.add, node_id, peer_address), deadline)
        if is_known:  # nothing was appended
            await self._check_takes_part(node_id, deadline)

        def is_settled() -> bool:
            current = self._members.current
            member = current.members.get(node_id)
            return current.index <= self._engine.applied_index and (member is None or not member.learner)

        try:
            await self._callers.until(is_settled, deadline)
        except TimeoutError:
            raise OutcomeUnknown(f"{node_id} is a learner and has not caught up yet") from None
        if node_id not in self._members.current.members:
            raise MembershipRefused(f"{node_id} was removed meanwhile")
        return self._members.current.index

    async def remove_member(self, node_id: str, timeout_s: float) -> int:
        """Remove a node; return the raft index that did. A leader hands over before it goes.

        Raises NotLeader (with the new leader, after handing over: ask that one), MembershipRefused,
        TransferFailed, OutcomeUnknown.
        """
        is_member = node_id in self._members.current.members
        if node_id == self._replica.config.node_id and self._engine.has_taken_over and is_member:
            await self.transfer_leadership(None, timeout_s)
            raise self._not_leader()
        deadline = self._loop.time() + timeout_s
        return await self._change(partial(self._replica.changes.remove, node_id), deadline)

    async def set_member_address(self, node_id: str, peer_address: str, timeout_s: float) -> int:
        """Change a member's peer address; return the raft index that did.

        Raises NotLeader, MembershipRefused, OutcomeUnknown.
        """
        move = partial(self._replica.changes.move, node_id, peer_address)
        return await self._change(move, self._loop.time() + timeout_s)

    async def members_committed(self, timeout_s: float) -> None:
        """Return when the newest configuration in this log is committed. Raises MembershipRefused."""
        try:
            await self._callers.until(
                lambda: self._members.current.index <= self._engine.applied_index,
                self._loop.time() + timeout_s,
            )
        except TimeoutError:
            index = self._members.current.index
            raise MembershipRefused(f"the change of members in entry {index} is not committed yet") from None

    async def spread(self, files: Sequence[int], timeout_s: float) -> None:
        """Return when a majority of the nodes has these archive files, which are here.

        Raises NotLeader, Busy, NotConfirmed.
        """
        begin = self._replica.upkeep.spreader.begin
        await self._callers.begin(lambda resolve: begin(files, timeout_s, resolve))

    def check_stop(self, node_id: str) -> tuple[bool, str]:
        """Would the cluster go on if this node stopped now, and why (not)? Raises NotLeader."""
        try:
            return self._replica.changes.check_stop(node_id)
        except NotLeader as error:
            raise self._sessions.located(error) from None

    @property
    def _is_settling(self) -> bool:
        """Is a leader's first entry, or a change of members that it made by itself, still on its way?"""
        leadership = self._replica.leadership
        return leadership.leads and (not self._engine.has_taken_over or self._replica.changes.is_settling)

    async def _change(self, change: _Change, deadline: float) -> int:
        """Make a change of members, when the leader has settled and knows who answers it."""
        try:
            await self._callers.until(
                lambda: not (self._is_settling or self._replica.changes.is_listening), deadline
            )
        except TimeoutError:
            reason = "this leader's first entry, or a change that it made by itself, is not committed in time"
            raise MembershipRefused(reason) from None
        left_s = deadline - self._loop.time()
        committed: Committed = await self._callers.begin(lambda resolve: change(left_s, resolve))
        return committed.index

    async def _check_takes_part(self, node_id: str, deadline: float) -> None:
        """Raise if the peers refuse a node that is a member already, or if this one may lead no more."""
        term = self._replica.leadership.term
        left_s = deadline - self._loop.time()
        await self._callers.begin(lambda resolve: self._replica.reads.ask(left_s, resolve))
        if not self._engine.has_taken_over or self._replica.leadership.term != term:
            raise self._not_leader()  # another leader has confirmed itself
        why = self._transport.why_refused(node_id)
        if why:
            raise MembershipRefused(f"{node_id} is a member already, and the cluster refuses it: {why}")

    def _not_leader(self) -> Exception:
        leadership = self._replica.leadership
        return self._sessions.located(NotLeader(leadership.leader_id, None, leadership.term))
