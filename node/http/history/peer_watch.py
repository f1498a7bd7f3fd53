"""PeerWatch: what the other nodes add to the page: their reads, and the leader's queue counts."""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Mapping

from quorumlog.node.machine.topics import Topics
from quorumlog.node.service.group.queue.inspection import QueueTotals
from quorumlog.proto import service_pb2

AskPeers = Callable[[], Awaitable[Mapping[str, service_pb2.Figures]]]


class PeerWatch:
    """The counters are by topic id, and never fall: a peer counts from its second response in a row."""

    def __init__(self, topics: Topics, ask: AskPeers) -> None:
        self.records_out = Counter[int]()
        self.bytes_out = Counter[int]()
        self.queues: dict[int, QueueTotals] = {}  # by group id
        self._topics = topics
        self._ask = ask
        self._last: Mapping[str, service_pb2.Figures] = {}  # by node id

    async def sample(self) -> None:
        """Ask the peers."""
        before, self._last = self._last, await self._ask()
        for node_id in before.keys() & self._last.keys():
            old, new = before[node_id], self._last[node_id]
            self._add(self.records_out, old.records_out, new.records_out)
            self._add(self.bytes_out, old.bytes_out, new.bytes_out)
        self.queues = {
            each.group_id: QueueTotals(each.ready, each.delayed, each.in_flight)
            for figures in self._last.values()
            for each in figures.queues
        }

    def _add(self, total: Counter[int], old: Mapping[int, int], new: Mapping[int, int]) -> None:
        for topic_id, count in new.items():
            total[topic_id] += max(0, count - old.get(topic_id, 0))  # less: the peer has restarted
        for topic_id in [each for each in total if self._topics.with_id(each) is None]:
            del total[topic_id]
