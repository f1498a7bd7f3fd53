"""Decides when an entry counts towards a majority: after its fsync, or earlier under a weaker sync policy."""

from __future__ import annotations

from quorumlog.proto.entry_pb2 import SYNC_ALWAYS
from quorumlog.raft.base.machine import Machine
from quorumlog.raft.engine import Engine
from quorumlog.storage.log import Log


class Durability:
    """Decides which of this node's entries are durable enough to count towards a majority.

    `leader_policy` is the sync policy in the leader's last message.
    """

    def __init__(self, log: Log, machine: Machine, engine: Engine) -> None:
        self.leader_policy: int = SYNC_ALWAYS
        self.wanted_index = 0  # synced under any policy, so that old files can be deleted
        self._log = log
        self._machine = machine
        self._engine = engine
        self._weak_through: dict[int, int] = {}  # by policy: the last entry that may count under it

    @property
    def policy(self) -> int:
        """The sync policy in effect, which decides whether an acknowledgement must wait for an fsync.

        A follower uses the policy that its leader sends, because its own settings may be outdated. A new
        leader uses `always` until it has applied the entries of all earlier terms.
        """
        if not self._engine.is_leader:
            return self.leader_policy
        policy = self._machine.sync_policy
        return policy if policy == SYNC_ALWAYS or self._engine.is_leader_ready else SYNC_ALWAYS

    def relaxed(self, policy: int, last_index: int) -> None:
        """Record that a weak policy is in effect while the leader's log ends at `last_index`."""
        self._weak_through[policy] = last_index

    def weakest_for(self, index: int) -> int:
        """Return the weakest policy that has been in effect since the leader appended entry `index`."""
        weakest = self.policy
        for policy, last_index in self._weak_through.items():
            if index <= last_index:
                weakest = max(weakest, policy)
        return weakest

    def countable(self, index: int) -> int:
        """Return `index`, capped at the last fsynced entry if the sync policy is `always`."""
        durable_index = self._log.durable_index
        return index if index <= durable_index or self.policy != SYNC_ALWAYS else durable_index

    def check(self, index: int) -> None:
        """Assert that an entry has been fsynced, if the sync policy is `always`."""
        if index > self._log.durable_index:
            assert self.policy != SYNC_ALWAYS, (
                f"log.sync=always forbids acknowledging entry {index} before its fsync"
            )
