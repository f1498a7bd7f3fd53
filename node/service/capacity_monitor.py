"""Watches the cluster-wide limits on partitions, groups, producers and so on, on every node.

It raises an alarm when a limit is nearly reached, and logs requests that are refused by one. It also
prepares consumer groups without members in the background, to speed up the next snapshot.
"""

from __future__ import annotations

import asyncio
import logging
from typing import Final

from quorumlog.node.machine.capacity import tables
from quorumlog.node.machine.group.history import event_count
from quorumlog.node.machine.result import Refused
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.proto.tasks import spawn
from quorumlog.raft.base.alarms import Alarm
from quorumlog.raft.base.pace import LoopPace

logger = logging.getLogger("quorumlog.node.service.capacity_watch")  # stable in log output

CHECK_S: Final = 0.5
_LOG_S: Final = 60.0  # the minimum interval between log lines about one table
_GROUP_US: Final = 30  # to serialize a group, besides its events and partitions
_EVENT_US: Final = 2
_PARTITION_US: Final = 0.3


class CapacityMonitor:
    """Raises an alarm when the number of partitions, groups, producers and so on nears its limit."""

    def __init__(self, raft_group: RaftGroup) -> None:
        self._machine = raft_group.machine
        self._consensus = raft_group.consensus
        self._next: asyncio.Handle | None = None
        self._encoding: asyncio.Task[None] | None = None
        self._is_stopped = False
        self._logged_s: dict[str, float] = {}  # by table
        self._machine.on_table_full = self._log_refusal
        self._consensus.on_applied.append(self._schedule)

    def stop(self) -> None:
        """Stop checking how close the replicated state is to its size limits."""
        self._is_stopped = True
        if self._next is not None:
            self._next.cancel()
        if self._encoding is not None:
            self._encoding.cancel()

    def _schedule(self) -> None:
        if self._next is None and not self._is_stopped:
            self._next = asyncio.get_running_loop().call_later(CHECK_S, self._check)

    def _check(self) -> None:
        self._next = None
        if self._encoding is None or self._encoding.done():
            self._encoding = spawn(self._encode_groups())
        for table in tables(self._machine):
            alarm = f"{Alarm.TABLE_NEARLY_FULL} {table.name}"
            if table.is_nearly_full != (alarm in self._consensus.alarms):
                problem = f"{table.used} of {table.limit} used" if table.is_nearly_full else ""
                self._consensus.set_alarm(alarm, problem)

    async def _encode_groups(self) -> None:
        pace = LoopPace()
        while (group := self._machine.groups.encode_idle()) is not None:
            await pace.spend(
                _GROUP_US + _EVENT_US * event_count(group.history) + _PARTITION_US * group.partition_count
            )

    def _log_refusal(self, refused: Refused) -> None:
        if not self._consensus.is_leader:  # a replay must not report old refusals
            return
        table, now_s = refused.full_table, asyncio.get_running_loop().time()
        if table not in self._logged_s or now_s >= self._logged_s[table] + _LOG_S:
            self._logged_s[table] = now_s
            logger.warning(
                "refused a request: the cluster's limit on %s is reached: %s", table, refused.message
            )
