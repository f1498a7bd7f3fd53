"""Decides when a request may start."""

from __future__ import annotations

from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.requests.request_budget import RequestBudget
from quorumlog.node.requests.scheduler import Scheduler
from quorumlog.node.requests.throttle import Throttle


class Admission:
    """The limits that all requests of a node share."""

    def __init__(self, raft_group: RaftGroup) -> None:
        self.memory = RequestBudget(raft_group.sizes.requests)
        self.scheduler = Scheduler()
        self.throttle = Throttle(raft_group.machine)
