"""Duties: the background tasks that a node runs only while it is the leader."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any, Protocol

from quorumlog.raft.base.status import Role
from quorumlog.raft.consensus import Consensus


class Duty(Protocol):
    """A background task of the leader."""

    def lead(self) -> Coroutine[Any, Any, None]:
        """Return the work of one term. It is cancelled when the term ends."""

    def resign(self) -> None:
        """Forget the state of the last term, if any. Called at once, before a cancelled task unwinds."""


class Duties:
    """Starts and cancels duties in the given order. A TaskGroup would make simulated runs unrepeatable."""

    def __init__(self, consensus: Consensus, *duties: Duty) -> None:
        self._duties = duties
        self._tasks: list[asyncio.Task[None]] = []
        consensus.on_role.append(self._on_role)

    def stop(self) -> None:
        """End the work of this term."""
        for task in self._tasks:
            task.cancel()
        self._tasks = []
        for duty in self._duties:
            duty.resign()

    def _on_role(self, role: Role, term: int, leader_id: str | None) -> None:
        self.stop()
        if role is Role.LEADER:
            self._tasks = [asyncio.create_task(duty.lead()) for duty in self._duties]
