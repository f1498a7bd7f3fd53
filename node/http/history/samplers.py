"""Samplers that turn the counters of this node and its peers into rates and events."""

from __future__ import annotations

import math
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from typing import Final, NamedTuple

from quorumlog.node.base.yield_budget import paced
from quorumlog.node.cleaner.cleaner_stats import CleanerStats
from quorumlog.node.http.history.events import Events
from quorumlog.node.http.history.series import Series
from quorumlog.node.machine.reserved_topics import queue_id_of
from quorumlog.node.machine.topics import Topic, Topics
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.proto import service_pb2
from quorumlog.raft.base.histogram import Histogram
from quorumlog.raft.base.status import Role
from quorumlog.raft.consensus import Consensus

_TRIMS_S: Final = 300.0  # at most one trim event per topic in this time: retention trims every few seconds
AskPeers = Callable[[], Awaitable[Mapping[str, service_pb2.Figures]]]


class NodeSampler:
    """Samples this node's counters, and records cluster changes as events.

    Elections, alarms and lost connections are recorded immediately. Other changes wait for the next sample,
    so that a peer that reconnects ten times a second does not evict all older events.
    """

    def __init__(self, consensus: Consensus, cleaner: CleanerStats, events: Events) -> None:
        self.series = Series(("append_ms", "fsync_ms", "disk_bytes"))
        self._consensus = consensus
        self._cleaner = cleaner
        self._events = events
        self._leader: tuple[str, int] | None = None  # with its term
        self._alarms: set[str] = set()
        self._learners = {name: member.learner for name, member in consensus.members.items()}
        self._lost: set[str] = set()
        self._first_index = 0
        self._failures = 0
        self._durations: dict[str, tuple[int, float]] = {}  # count and sum at the last sample
        consensus.on_role.append(self._on_role)
        consensus.on_alarms.append(self._on_alarms)
        consensus.on_disconnect.append(self._note_peers)

    def sample(self, archive_bytes: int) -> None:
        """Add a point to the node's time series, and record the events since the last sample."""
        status, counted = self._consensus.status(), self._consensus.counters()
        self.series.add(
            (
                self._mean_ms("append", counted.appends),
                self._mean_ms("fsync", counted.syncs),
                status.log_bytes + archive_bytes,
            )
        )
        self._on_alarms()
        self._note_members()
        self._note_peers()
        if 0 < self._first_index < status.first_index:
            self._events.add("cleaner", f"Deleted the segments before entry {status.first_index:,}")
        if self._cleaner.failures > self._failures:
            self._events.add("cleaner", "Retention or compaction failed; see this node's log", "warn")
        self._first_index, self._failures = status.first_index, self._cleaner.failures

    def _mean_ms(self, name: str, histogram: Histogram) -> float:
        count_before, sum_before_s = self._durations.get(name, (0, 0.0))
        count, sum_s = self._durations[name] = sum(histogram.counts), histogram.sum_s
        return 1000 * (sum_s - sum_before_s) / (count - count_before) if count > count_before else math.nan

    def _on_role(self, role: Role, term: int, leader_id: str | None) -> None:
        # Either may have caused this election, and must then precede it.
        self._note_members()
        self._note_peers()
        before, self._leader = self._leader, None if leader_id is None else (leader_id, term)
        if self._leader not in (None, before):
            self._events.add("election", f"{leader_id} became leader in term {term}", "good")
        elif self._leader is None and before is not None:
            self._events.add("election", f"Lost the leader, {before[0]}", "warn")

    def _on_alarms(self) -> None:
        before, self._alarms = self._alarms, set(self._consensus.alarms)
        for alarm in sorted(self._alarms - before):
            self._events.add("alarm", f"{alarm} raised on {self._consensus.node_id}", "bad")
        for alarm in sorted(before - self._alarms):
            self._events.add("alarm", f"{alarm} cleared on {self._consensus.node_id}", "good")

    def _note_members(self) -> None:
        before = self._learners
        self._learners = {name: member.learner for name, member in self._consensus.members.items()}
        for name, is_learner in self._learners.items():
            if before.get(name) != is_learner:
                verb = "became" if name in before else "joined as"
                self._events.add("member", f"{name} {verb} a {'learner' if is_learner else 'voter'}")
        for name in sorted(before.keys() - self._learners.keys()):
            self._events.add("member", f"{name} was removed")

    def _note_peers(self) -> None:
        peers, before = self._consensus.peers, self._lost
        # A peer without a client address has never connected. Otherwise every start would report it as lost.
        self._lost = {name for name, peer in peers.items() if not peer.connected and peer.client_address}
        for name in sorted(self._lost - before):
            self._events.add("member", f"Lost the connection to {name}", "warn")
        for name in sorted((before - self._lost) & peers.keys()):
            self._events.add("member", f"Reconnected to {name}", "good")


class PeerSampler:
    """Polls the other nodes for their read traffic per topic, and the leader for its queues' job counts.

    A node's counters start from zero when it restarts, so only their increases are added to the totals.
    """

    def __init__(self, topics: Topics, ask: AskPeers) -> None:
        self.records_out = Counter[int]()
        self.bytes_out = Counter[int]()
        self.queues: dict[int, service_pb2.Figures.Queue] = {}  # by group id
        self._topics = topics
        self._ask = ask
        self._last: Mapping[str, service_pb2.Figures] = {}  # by node id

    async def sample(self) -> None:
        before, self._last = self._last, await self._ask()
        for node_id in before.keys() & self._last.keys():
            old, new = before[node_id], self._last[node_id]
            self._add(self.records_out, old.records_out, new.records_out)
            self._add(self.bytes_out, old.bytes_out, new.bytes_out)
        self.queues = {each.group_id: each for figures in self._last.values() for each in figures.queues}

    def _add(self, total: Counter[int], old: Mapping[int, int], new: Mapping[int, int]) -> None:
        for topic_id, count in new.items():
            # A lower count means that the peer restarted.
            total[topic_id] += max(0, count - old.get(topic_id, 0))
        for topic_id in [each for each in total if self._topics.with_id(each) is None]:
            del total[topic_id]


class Rates(NamedTuple):
    """A topic's traffic per second: its writes as applied on this node, and its reads on all nodes."""

    records_in: float = 0.0
    records_out: float = 0.0
    bytes_in: float = 0.0
    bytes_out: float = 0.0


ZERO_RATES: Final = Rates()


class _Reading(NamedTuple):
    name: str
    counters: tuple[int, int, int, int] = (0, 0, 0, 0)  # as in Rates
    starts: int = 0  # sum over the partitions
    archived_ms: int = 0


class TopicSampler:
    """Derives topics' traffic rates and change events for the status page, by comparing periodic samples."""

    def __init__(self, raft_group: RaftGroup, peers: PeerSampler, events: Events) -> None:
        self.rates: dict[int, Rates] = {}
        self._raft_group = raft_group
        self._machine = raft_group.machine
        self._traffic = raft_group.reader.traffic
        self._peers = peers
        self._events = events
        self._readings: dict[int, _Reading] = {}
        self._trimmed_s: dict[int, float] = {}
        self._stamp = -1, 0
        self._sampled_s = -math.inf
        self._has_caught_up = False
        self._goal = 0
        self._started_ms = int(time.time() * 1000)

    async def sample(self, now_s: float) -> None:
        """Update each topic's read and write rates. Skip the scan if nothing was read or written."""
        elapsed_s, self._sampled_s = now_s - self._sampled_s, now_s
        # Entries replayed at startup are not traffic, and their topics are not new.
        compares = self._has_caught_up
        self._has_caught_up = compares or self._has_replayed()
        stamp = self._machine.applied_index, self._traffic.records_out + self._peers.records_out.total()
        rates: dict[int, Rates] = {}
        if stamp != self._stamp:
            self._stamp = stamp
            self._forget_deleted(tells=compares)
            async for topic in paced(self._machine.topics):
                before, reading = self._readings.get(topic.topic_id), self._read(topic)
                if reading == before or queue_id_of(topic) is not None:
                    continue
                self._readings[topic.topic_id] = reading
                if before is None and (compares or topic.created_ms >= self._started_ms):
                    self._events.add("topic", "Created", topic=topic.name)
                if compares and (rate := self._compare(topic, before, reading, elapsed_s)) != ZERO_RATES:
                    rates[topic.topic_id] = rate
        self.rates = rates

    def _has_replayed(self) -> bool:
        # A busy follower may be slightly behind at every sample, so reaching the previous target also counts.
        consensus = self._raft_group.consensus
        goal, self._goal = self._goal, consensus.known_commit_index if consensus.leader_id else 0
        return self._raft_group.is_current or 0 < goal <= consensus.applied_index

    def _read(self, topic: Topic) -> _Reading:
        starts = ends = 0
        for partition in topic.partitions:
            starts += partition.start_offset
            ends += partition.next_offset
        traffic = self._traffic.of(topic.topic_id)
        archived = self._machine.archives.topics.get(topic.topic_id)
        records_out = traffic.records_out + self._peers.records_out[topic.topic_id]
        bytes_out = traffic.bytes_out + self._peers.bytes_out[topic.topic_id]
        counters = ends, records_out, traffic.bytes_in, bytes_out
        return _Reading(topic.name, counters, starts, archived.archived_ms if archived else 0)

    def _compare(self, topic: Topic, before: _Reading | None, now: _Reading, elapsed_s: float) -> Rates:
        before = before or _Reading(topic.name)
        trimmed_s = self._trimmed_s.get(topic.topic_id, -math.inf)
        if now.starts > before.starts and self._sampled_s - trimmed_s >= _TRIMS_S:
            self._trimmed_s[topic.topic_id] = self._sampled_s
            self._events.add("cleaner", f"Deleted old records ({now.starts:,} in total)", topic=topic.name)
        archived = self._machine.archives.topics.get(topic.topic_id)
        if archived is not None and now.archived_ms != before.archived_ms:
            was_compacted = topic.thinned_at == archived.raft_index and topic.settings.is_compacted
            did = f"Compacted: {archived.records:,} older records retained" if was_compacted else "Archived"
            self._events.add("cleaner", did, topic=topic.name)
        pairs = zip(now.counters, before.counters, strict=True)
        return Rates._make(max(0, new - old) / elapsed_s for new, old in pairs)

    def _forget_deleted(self, *, tells: bool) -> None:
        for topic_id in self._readings.keys() - {topic.topic_id for topic in self._machine.topics}:
            name = self._readings.pop(topic_id).name
            self._trimmed_s.pop(topic_id, None)
            if tells:
                self._events.add("topic", "Deleted", topic=name)
