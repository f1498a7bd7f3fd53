"""Decides whether this node is up to date enough to serve reads.

A node cannot tell from the leader's messages alone how far behind it is: on a slow link, the commit index in
them is as old as the entries. So it repeats a *probe*: it requests a read index (section 6.4 of the Raft
dissertation) and waits until it has applied that entry. It then has everything that was acknowledged before
the probe began, and its *staleness* is the time since that moment. The staleness grows whatever the cause: no
leader, a full disk, a slow or one-way link, or removal from the cluster.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import Final

from quorumlog.node.base.signal import Signal
from quorumlog.proto.tasks import NodeDuty
from quorumlog.raft.base.errors import RaftError
from quorumlog.raft.base.supervisor import Kept
from quorumlog.raft.consensus import Consensus

logger = logging.getLogger("quorumlog.node.raft_group.read_fitness")  # stable in log output

LIMIT_S_MIN: Final = 1.5  # short election timeouts must not make a busy node stale
INTERVAL_S: Final = 0.25
# A stale node recovers with a probe that takes less than this share of the limit. Staleness peaks at the
# duration of two probes, so with a half or more the node would become stale again at once.
_RECOVERY_SHARE: Final = 0.4
_RETRY_S: Final = 0.02


class ReadReadiness:
    """Measures how far this node lags behind acknowledged writes, to decide whether it may serve reads."""

    def __init__(self, consensus: Consensus, leader_wait_s: float) -> None:
        """Derive how long this node may lag and still serve reads from the election time `leader_wait_s`."""
        self.is_stale = False
        self.on_stale: list[Callable[[], None]] = []
        self.on_checked: list[Callable[[], None]] = []  # called every INTERVAL_S
        self._consensus = consensus
        self._limit_s = max(LIMIT_S_MIN, leader_wait_s)
        self._tasks: list[Kept] = []
        self._is_starting = False  # no probe has been quick enough yet
        self._current_at_s = 0.0  # when the last successful probe began
        self._begun = self._succeeded = 0  # probe sequence numbers
        self._probe_due = asyncio.Event()
        self._changed = Signal()

    def start(self) -> None:
        """Start checking periodically that this node has applied all acknowledged writes."""
        loop = asyncio.get_running_loop()
        self._current_at_s, self._is_starting = loop.time(), True
        keep = self._consensus.supervisor.keep
        self._tasks = [
            keep(NodeDuty.READ_PROBE, self._probe_repeatedly),
            keep(NodeDuty.READ_WATCH, self._watch),
        ]

    def stop(self) -> None:
        """Stop measuring this node's staleness, and wake the tasks that wait in confirm()."""
        while self._tasks:
            self._tasks.pop().cancel()
        self._changed.fire()

    @property
    def staleness_s(self) -> float:
        """The time since this node was last known to have every acknowledged write."""
        return asyncio.get_running_loop().time() - self._current_at_s if self._tasks else 0.0

    @property
    def why_stale(self) -> str:
        """Why this node may lack recently acknowledged writes; empty if it is up to date."""
        if not self.is_stale:
            return ""
        leader_id = self._consensus.leader_id
        if leader_id is None:
            cause = "no leader is known"
        elif leader_id == self._consensus.node_id:
            cause = "a majority did not confirm this node's leadership in time"
        else:
            cause = f"the node lags behind the leader {leader_id}"
        return f"last up to date {self.staleness_s:.1f} s ago; {cause}"

    @property
    def why_unready(self) -> str:
        """Why the node is not ready for reads (it is stale, or still starting); empty if it is ready."""
        return self.why_stale or ("the node has not caught up since it started" if self._is_starting else "")

    async def confirm(self, timeout_s: float) -> None:
        """Wait until this node has applied all acknowledged writes. Give up on timeout or if it is stale."""
        loop = asyncio.get_running_loop()
        probe, until_s = self._begun + 1, loop.time() + timeout_s
        while self._tasks and not self.is_stale and self._succeeded < probe:
            if self._begun < probe:
                self._probe_due.set()
            if not await self._changed.wait(self._changed.count, until_s - loop.time()):
                return

    async def _probe_repeatedly(self) -> None:
        loop = asyncio.get_running_loop()
        while True:
            self._probe_due.clear()
            self._begun += 1
            began_s = loop.time()
            try:
                index = await self._consensus.read_index(self._limit_s)
                await self._consensus.wait_applied(index, self._limit_s)
            except (RaftError, TimeoutError):
                await asyncio.sleep(_RETRY_S)
                continue
            self._succeeded, self._current_at_s = self._begun, began_s
            if self.staleness_s < _RECOVERY_SHARE * self._limit_s:
                if self.is_stale:
                    logger.info("this node has caught up and serves current reads")
                self.is_stale = self._is_starting = False
            self._changed.fire()
            await self._probe_due.wait()

    async def _watch(self) -> None:
        was_over_limit, handovers = False, self._consensus.handover_count
        while True:
            await asyncio.sleep(INTERVAL_S)
            self._probe_due.set()
            is_over_limit = self.staleness_s > self._limit_s
            # Check twice in a row, so that a probe can complete after this process was suspended.
            is_lagging = is_over_limit and was_over_limit
            # After a handover, the node is known to be too slow to follow its successor.
            is_sick = self._consensus.awaits_disk or handovers != self._consensus.handover_count
            handovers = self._consensus.handover_count
            if (is_lagging or is_sick) and not self.is_stale:
                self._become_stale()
            was_over_limit = is_over_limit
            for listener in self.on_checked:
                listener()

    def _become_stale(self) -> None:
        self.is_stale = True
        level = logging.INFO if self._is_starting else logging.WARNING
        logger.log(level, "this node is stale, and redirects readers to other nodes: %s", self.why_stale)
        self._changed.fire()
        for listener in self.on_stale:
            listener()
