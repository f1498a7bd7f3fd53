"""LeaderTasks: the background tasks that a node runs only while it is the leader."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any, Protocol

from quorumlog.raft.base.status import Role
from quorumlog.raft.consensus import Consensus


class LeaderTask(Protocol):
    """A background task that runs only while this node is the leader."""

    def lead(self) -> Coroutine[Any, Any, None]:
        """Return the coroutine for one term. It is cancelled when the term ends."""

    def resign(self) -> None:
        """Discard the last term's state, if any. Called immediately, before the cancelled task unwinds."""


class LeaderTasks:
    """Starts and cancels the leader's tasks in order. A TaskGroup would make simulated runs unrepeatable."""

    def __init__(self, consensus: Consensus, *leader_tasks: LeaderTask) -> None:
        self._leader_tasks = leader_tasks
        self._tasks: list[asyncio.Task[None]] = []
        consensus.on_role.append(self._on_role)

    def stop(self) -> None:
        """Cancel the tasks of the current term."""
        for task in self._tasks:
            task.cancel()
        self._tasks = []
        for leader_task in self._leader_tasks:
            leader_task.resign()

    def _on_role(self, role: Role, term: int, leader_id: str | None) -> None:
        self.stop()
        if role is Role.LEADER:
            self._tasks = [asyncio.create_task(leader_task.lead()) for leader_task in self._leader_tasks]
