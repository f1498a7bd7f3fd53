"""Roster: puts the newest configuration of the log into effect: in engine, leader and network."""

from __future__ import annotations

import logging

from quorumlog.raft.context import ReplicaContext
from quorumlog.raft.leader import Leader
from quorumlog.raft.maintenance.confirmations import Confirmations
from quorumlog.raft.membership import Configuration

logger = logging.getLogger(__name__)


class Roster:
    """See the module."""

    def __init__(self, context: ReplicaContext, leader: Leader, confirmations: Confirmations) -> None:
        self._node_id = context.config.node_id
        self._members = context.members
        self._engine = context.engine
        self._snapshot_loader = context.snapshot_loader
        self._network = context.host.network
        self._leader = leader
        self._confirmations = confirmations
        self._current: Configuration | None = None  # the one that is in effect
        self._own_address = context.config.members.get(self._node_id, "")  # as configured
        self._known_address = self._own_address  # as the members have it

    def follow(self) -> None:
        """The log may hold another configuration: it holds from now on."""
        current = self._members.current
        if current is self._current:
            return
        self._current = current
        me = self._node_id
        assert not self._engine.is_leader or self._members.is_voter(me), "a leader that is no voter"
        self._engine.set_voters(sorted(current.voters - {me}))
        if self._engine.is_leader:
            self._leader.set_peers([name for name in current.members if name != me])
        self.update_network()
        self._check_own_address(current)

    def _check_own_address(self, current: Configuration) -> None:
        """Warn if the other members dial this node at another address than the configured one."""
        me, own = self._node_id, self._own_address
        member = current.members.get(me)
        if member is None or len(current.members) == 1 or member.peer_address == self._known_address:
            return
        self._known_address = known = member.peer_address
        if known == own:
            logger.info("the cluster knows this node at its configured peer address %s", own)
        else:
            advice = f"run `quorumlog cluster set-address {me} {own}`"
            logger.warning("the peer address is %s, but the cluster has %s: %s", own, known, advice)

    def reset(self) -> None:
        """The log or its state was replaced: the addresses may change though the members do not."""
        self._current = None

    def applied(self, index: int) -> None:
        """The configuration in that entry was applied, and so is committed."""
        members = self._members
        members.forget_before(index)
        if members.current.index == index:  # not one that is replayed, and outdated
            self._confirmations.keep_members(members.current.members)
        self.update_network()

    def update_network(self) -> None:
        """Tell the network which peers to dial. It also ends sessions that are refused now."""
        me, current = self._node_id, self._members.current
        if self._snapshot_loader.is_lost:  # any node that may have a state
            known = self._members.addresses
            self._network.set_peers({name: known[name] for name in sorted(set(known) - {me})}, ())
            return
        others = {name: member.peer_address for name, member in current.members.items() if name != me}
        self._network.set_peers(others, sorted(set(others) - current.voters))
