"""Samples the node's counters periodically for the status page's charts, at no cost per record."""

from __future__ import annotations

import asyncio
import logging
import time
from collections import deque
from collections.abc import AsyncIterator, Iterable
from typing import Any, Final

from quorumlog.node.base.yield_budget import paced
from quorumlog.node.cleaner.cleaner_stats import CleanerStats
from quorumlog.node.http.history.events import Events
from quorumlog.node.http.history.samplers import (
    ZERO_RATES,
    AskPeers,
    NodeSampler,
    PeerSampler,
    Rates,
    TopicSampler,
)
from quorumlog.node.http.history.series import POINTS, STEP_S, Columns, Series, SeriesSet
from quorumlog.node.machine.group.group import Group
from quorumlog.node.machine.group.groups import LEVEL_3_GROUPS
from quorumlog.node.machine.machine import LogMachine
from quorumlog.node.machine.reserved_topics import lag_work_us, visible_lag
from quorumlog.node.machine.topics import Topic
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.proto.tasks import NodeDuty
from quorumlog.raft.base.pace import LoopPace
from quorumlog.raft.base.supervisor import Kept

logger = logging.getLogger(__name__)

_GROUP_US: Final = 5


class History:
    """Holds the time series of the status page's charts. All are sampled at the same times."""

    def __init__(self, raft_group: RaftGroup, cleaner: CleanerStats, ask_peers: AskPeers) -> None:
        self.events = Events()
        self.node_id = raft_group.consensus.node_id
        self.events.add("member", f"{self.node_id} started")
        self._machine = raft_group.machine
        self._supervisor = raft_group.consensus.supervisor
        self._node = NodeSampler(raft_group.consensus, cleaner, self.events)
        self.peers = PeerSampler(raft_group.machine.topics, ask_peers)
        self._topics = TopicSampler(raft_group, self.peers, self.events)
        self._times_s = deque[float](maxlen=POINTS)  # by the monotonic clock
        self._traffic = Series(Rates._fields)
        self._by_topic = SeriesSet(Rates._fields)
        self._by_group = SeriesSet(("lag",))
        self._lags: dict[int, tuple[int]] = {}
        self._archive_bytes = 0
        self._counted_index = -1  # the applied index at which lags and archive size were counted
        self._task: Kept | None = None

    def start(self) -> None:
        self._task = self._supervisor.keep(NodeDuty.STATUS_HISTORY, self._run)

    def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()

    async def sample(self, now_s: float) -> None:
        """Add a point to every series. `now_s` is monotonic time."""
        await self.peers.sample()
        await self._topics.sample(now_s)
        if self._counted_index != self._machine.applied_index:
            await self._count()
        rates = self._topics.rates
        self._node.sample(self._archive_bytes)
        self._times_s.append(now_s)
        self._traffic.add([sum(column) for column in zip(ZERO_RATES, *rates.values(), strict=True)])
        self._by_topic.add(rates)
        self._by_group.add(self._lags)

    def rates(self, topic_id: int) -> Rates:
        return self._topics.rates.get(topic_id, ZERO_RATES)

    def of_node(self, *, with_traffic: bool) -> dict[str, Any]:
        """Return the node's time series. `with_traffic` adds the traffic totals of all topics."""
        return self._dated(self._node.series.columns() | (self._traffic.columns() if with_traffic else {}))

    def of_topic(self, topic_id: int) -> dict[str, Any]:
        return self._dated(self._by_topic.watch(topic_id))

    def of_group(self, group_id: int) -> dict[str, Any]:
        if group_id not in self._by_group.ids:
            self._counted_index = -1  # the last count may have skipped it
        return self._dated(self._by_group.watch(group_id))

    def _dated(self, columns: Columns) -> dict[str, Any]:
        shift_s = time.time() - time.monotonic()
        times_ms = [int((each + shift_s) * 1000) for each in self._times_s]
        return {"step_ms": STEP_S * 1000, "times_ms": times_ms, "series": columns}

    async def _count(self) -> None:
        machine = self._machine
        self._counted_index = machine.applied_index
        self._archive_bytes = sum(sum(each.all_sizes) for each in machine.archives.topics.values())
        self._lags, pace = {}, LoopPace()
        for group in list(self._sampled_groups()):
            await pace.spend(_GROUP_US + lag_work_us(group))
            if lag := sum([sum(lags) async for _, lags in lags_of(machine, group)]):
                self._lags[group.group_id] = (lag,)

    def _sampled_groups(self) -> Iterable[Group]:
        """Return the consumer groups to chart: all or, if there are many, the active and viewed ones."""
        groups = self._machine.groups
        if len(groups) <= LEVEL_3_GROUPS:
            return groups
        charted = (each for each in map(groups.find, self._by_group.ids) if isinstance(each, Group))
        return dict.fromkeys([*groups.active(), *charted])

    async def _run(self) -> None:
        while True:
            try:
                await self.sample(time.monotonic())
            except Exception:
                logger.exception("failed to sample statistics for the status page")
            await asyncio.sleep(STEP_S)


async def lags_of(machine: LogMachine, group: Group) -> AsyncIterator[tuple[Topic, list[int]]]:
    """Yield each topic of the group with its lag by partition, without blocking the event loop."""
    async for topic_id in paced(group.topics):
        topic = machine.topics.with_id(topic_id)
        if topic is not None and topic_id in group.topics and machine.groups.named(group.name) is group:
            yield topic, visible_lag(group, topic)
