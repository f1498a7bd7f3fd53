"""Keeps other commands of a producer out of the way of its chain. sequencing.py describes chains.

A chain's later commands only advance the sequence, and rely on its first command to store their records. If
another attempt of the first request were applied before the chain, the first command would be refused, and
the others accepted. The producer would then take requests for stored that are not. So nothing of the same
producer may be applied between a chain's preparation and its entry:

- A chain starts only on a leader that has applied all entries of earlier terms, and while no other command of
  its producer is in flight. A leader that steps down refuses its whole queue.
- A command that is proposed meanwhile gets the chain's owner, and so cannot overtake it in Raft's queue.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, replace

from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.raft.base.errors import Busy, OutcomeUnknown, RaftError
from quorumlog.raft.base.proposal import Committed, Proposal
from quorumlog.raft.callers import settle
from quorumlog.raft.proposals import Outcome


@dataclass(slots=True)
class _InFlight:
    owner: str
    proposals: int = 0


class Chains:
    """The sequenced proposals that are in flight on this node, including those whose callers have left."""

    def __init__(self, raft_group: RaftGroup) -> None:
        self._consensus = raft_group.consensus
        self._log = raft_group.log
        self._in_flight: dict[int, _InFlight] = {}  # by producer
        self._unsettled_index = 0  # a proposal that has timed out may still be applied up to this entry

    def may_start(self, producer: int) -> bool:
        """Return whether a chain may be proposed now. A single request always may."""
        consensus = self._consensus
        is_settled = consensus.is_leader and consensus.applied_index >= self._unsettled_index
        return is_settled and not self.is_in_flight(producer)

    def is_in_flight(self, producer: int) -> bool:
        return producer in self._in_flight

    def begin(self, producer: int, proposal: Proposal, timeout_s: float) -> asyncio.Future[Committed]:
        """Propose a request or a chain, prepared from the current state. Raises Busy."""
        if proposal.command_count > 1 and not self.may_start(producer):
            raise Busy("another attempt of this producer is in flight, or the leader has changed")
        in_flight = self._in_flight.setdefault(producer, _InFlight(proposal.owner))
        in_flight.proposals += 1
        if proposal.owner != in_flight.owner:
            proposal = replace(proposal, owner=in_flight.owner)
        future = asyncio.get_running_loop().create_future()

        def resolve(outcome: Outcome) -> None:
            if isinstance(outcome, OutcomeUnknown):
                self._unsettled_index = self._log.last_index
            in_flight.proposals -= 1
            if not in_flight.proposals:
                del self._in_flight[producer]
            settle(future, outcome)

        try:
            self._consensus.submit(proposal, timeout_s, resolve)
        except RaftError as error:
            resolve(error)
        return future
