"""View: the content of `quorumlog cluster top`. No I/O, no clock.

`advance` computes the next view from the current one and a new poll of the cluster: the throughput rates, and
events such as a change of leader. The cluster is polled far more often than the rates are updated, so that
even a short period without a leader is timed accurately.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Literal, TypeAlias

from quorumlog.client.admin.describe import ClusterStatus, NodeStatus, Topic
from quorumlog.command.terminal.node_notes import notes_on, role_of

EVENTS_KEPT = 200

Severity: TypeAlias = Literal["good", "bad", "note"]


@dataclass(frozen=True, slots=True)
class Sample:
    """The cluster's state as polled at monotonic time `at_s`."""

    at_s: float
    time_ms: int  # the same time since 1970
    cluster: str
    sync_policy: str
    nodes: tuple[NodeStatus, ...]  # ascending by id
    topics: tuple[Topic, ...] = ()
    topics_at_s: float = 0.0  # the time of the request for them
    responded_at_s: Mapping[str, float] = field(
        default_factory=dict
    )  # node id -> its last response; default: at_s

    def responded_at(self, node_id: str) -> float:
        """Return the time of a node's last response."""
        return self.responded_at_s.get(node_id, self.at_s)

    @property
    def leader(self) -> NodeStatus | None:
        """The node that claims to be the leader in the highest term, or None."""
        leading = [node for node in self.nodes if node.reachable and node.role == "leader"]
        return max(leading, key=lambda node: node.term, default=None)

    @property
    def status(self) -> ClusterStatus:
        """The polled node states, converted to a ClusterStatus."""
        leader = self.leader
        term = leader.term if leader is not None else max((node.term for node in self.nodes), default=0)
        leader_id = leader.node_id if leader is not None else ""
        return ClusterStatus(self.cluster, leader_id, term, self.nodes, _policy(self.sync_policy))


@dataclass(frozen=True, slots=True)
class Event:
    """A change in the cluster that `cluster top` lists, such as a new leader or a lost node."""

    time_ms: int
    severity: Severity
    text: str


@dataclass(frozen=True, slots=True)
class NodeRow:
    """One node's row in the `cluster top` table. Unknown values are None."""

    node_id: str
    role: str
    term: int | None
    commit_index: int | None
    applied_index: int | None
    lag: int | None  # entries behind the leader
    log_bytes: int | None
    entries_per_s: float | None  # applied
    notes: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class TopicRow:
    """One topic's row in the `cluster top` table."""

    name: str
    partitions: int
    records: int
    records_per_s: float | None  # appended


@dataclass(frozen=True, slots=True)
class View:
    """What `cluster top` displays. `revision` increases whenever the screen has to be redrawn."""

    sample: Sample
    leader_id: str  # empty: no leader
    term: int
    without_leader_s: float | None  # None: there is a leader, or there was none yet
    nodes: tuple[NodeRow, ...]
    topics: tuple[TopicRow, ...]  # the fastest growing first
    events: tuple[Event, ...]  # the oldest first
    revision: int
    measured_from: Sample  # the start of the next rates
    node_rates: Mapping[str, float]
    topic_rates: Mapping[str, float]
    led_by: str  # the last leader
    led_at_s: float  # the time of its last response
    lost_at_s: Mapping[str, float]  # node id -> its last response, of nodes that do not answer


def advance(view: View | None, sample: Sample, interval_s: float) -> View:
    """Update the display data with a new sample of the cluster. Rates are recomputed every `interval_s`."""
    if view is None:
        return _first(sample)
    events = tuple(_events(view, sample))
    is_due = sample.at_s - view.measured_from.at_s >= interval_s
    leader_id = sample.status.leader_id
    changed = bool(events) or is_due or leader_id != view.leader_id
    node_rates, topic_rates = view.node_rates, view.topic_rates
    if is_due:
        node_rates = _node_rates(view.measured_from, sample)
        topic_rates = {**view.topic_rates, **_topic_rates(view.measured_from, sample)}
    leads = bool(leader_id)
    topics_are_old = (
        sample.topics is view.sample.topics and not is_due
    )  # there may be thousands, to be sorted
    return View(
        sample=sample,
        leader_id=leader_id,
        term=sample.status.term,
        without_leader_s=None if leads or not view.led_by else sample.at_s - view.led_at_s,
        nodes=_node_rows(sample, node_rates),
        topics=view.topics if topics_are_old else _topic_rows(sample, topic_rates),
        events=(*view.events, *events)[-EVENTS_KEPT:],
        revision=view.revision + changed,
        measured_from=sample if is_due else view.measured_from,
        node_rates=node_rates,
        topic_rates=topic_rates,
        led_by=leader_id or view.led_by,
        led_at_s=sample.responded_at(leader_id) if leads else view.led_at_s,
        lost_at_s=_lost(view, sample),
    )


def _first(sample: Sample) -> View:
    status = sample.status
    return View(
        sample=sample,
        leader_id=status.leader_id,
        term=status.term,
        without_leader_s=None,
        nodes=_node_rows(sample, {}),
        topics=_topic_rows(sample, {}),
        events=(),
        revision=0,
        measured_from=sample,
        node_rates={},
        topic_rates={},
        led_by=status.leader_id,
        led_at_s=sample.responded_at(status.leader_id),
        lost_at_s={node.node_id: sample.at_s for node in sample.nodes if not node.reachable},
    )


# Events


def _events(view: View, sample: Sample) -> Iterator[Event]:
    before = {node.node_id: node for node in view.sample.nodes}
    for node in sample.nodes:
        for severity, text in _about_node(view, before.get(node.node_id), node, sample.at_s):
            yield Event(sample.time_ms, severity, text)
    for severity, text in _about_members(view.sample.status, sample.status):
        yield Event(sample.time_ms, severity, text)
    for severity, text in _about_leader(view, sample):
        yield Event(sample.time_ms, severity, text)


def _about_node(
    view: View, before: NodeStatus | None, node: NodeStatus, at_s: float
) -> Iterator[tuple[Severity, str]]:
    if before is None:
        yield "note", f"{node.node_id} discovered"
        return
    if before.reachable and not node.reachable:
        yield "bad", f"{node.node_id} lost: {node.error or 'no answer'}"
    if node.reachable and not before.reachable:
        gone_s = at_s - view.lost_at_s.get(node.node_id, at_s)
        yield "good", f"{node.node_id} back after {duration(gone_s)}"
    if node.reachable and before.reachable:
        for alarm in sorted(set(node.alarms) - set(before.alarms)):
            yield "bad", f"{node.node_id} raised the alarm {alarm}"
        for alarm in sorted(set(before.alarms) - set(node.alarms)):
            yield "good", f"{node.node_id} cleared the alarm {alarm}"


def _about_members(before: ClusterStatus, after: ClusterStatus) -> Iterator[tuple[Severity, str]]:
    """Yield the membership changes between two polls, unless one saw no leader and so may be stale."""
    if not before.leader_id or not after.leader_id:
        return
    old = {member.node_id: member for member in before.members}
    new = {member.node_id: member for member in after.members}
    for name in sorted(new.keys() - old.keys()):
        yield "note", f"{name} added as a {'learner' if new[name].learner else 'voter'}"
    for name in sorted(old.keys() - new.keys()):
        yield "note", f"{name} was removed"
    for name in sorted(old.keys() & new.keys()):
        if old[name].learner and not new[name].learner:
            yield "good", f"{name} caught up and is now a voter"


def _about_leader(view: View, sample: Sample) -> Iterator[tuple[Severity, str]]:
    leader = sample.leader
    if leader is None:
        if view.leader_id:
            yield "bad", f"no leader: {view.leader_id} is no longer the leader"
        return
    gap = duration(sample.at_s - view.led_at_s)
    if not view.led_by:
        yield "good", f"leader {leader.node_id} (term {leader.term})"
    elif leader.node_id != view.led_by:
        yield (
            "good",
            f"leader {view.led_by} -> {leader.node_id} (term {leader.term}) after {gap} without a leader",
        )
    elif not view.leader_id or leader.term != view.term:
        yield "good", f"leader {leader.node_id} again (term {leader.term}) after {gap} without a leader"


def _lost(view: View, sample: Sample) -> dict[str, float]:
    """Return the time of the last response of each node that is now unreachable."""
    return {
        node.node_id: view.lost_at_s.get(node.node_id, view.sample.responded_at(node.node_id))
        for node in sample.nodes
        if not node.reachable
    }


# Rows


def _node_rows(sample: Sample, rates: Mapping[str, float]) -> tuple[NodeRow, ...]:
    status = sample.status
    return tuple(_node_row(status, node, rates.get(node.node_id)) for node in sample.nodes)


def _node_row(status: ClusterStatus, node: NodeStatus, rate: float | None) -> NodeRow:
    role, notes = role_of(status, node), tuple(notes_on(status, node.node_id))
    if not node.reachable:
        return NodeRow(node.node_id, role, None, None, None, None, None, None, notes)
    peer = status.peer(node.node_id)
    return NodeRow(
        node.node_id,
        role,
        node.term,
        node.commit_index,
        node.applied_index,
        peer.lag if peer is not None and peer.has_lag else None,
        node.log_bytes,
        rate,
        notes,
    )


def _topic_rows(sample: Sample, rates: Mapping[str, float]) -> tuple[TopicRow, ...]:
    rows = [
        TopicRow(topic.name, len(topic.partitions), topic.records, rates.get(topic.name))
        for topic in sample.topics
    ]
    return tuple(sorted(rows, key=lambda row: (-(row.records_per_s or 0), row.name)))


def _node_rates(before: Sample, after: Sample) -> dict[str, float]:
    """Return applied entries per second, without nodes that have restarted."""
    old = {node.node_id: node for node in before.nodes if node.reachable}
    elapsed_s = after.at_s - before.at_s
    return {
        node.node_id: max(0, node.applied_index - old[node.node_id].applied_index) / elapsed_s
        for node in after.nodes
        if node.reachable and node.node_id in old and node.uptime_ms >= old[node.node_id].uptime_ms
    }


def _topic_rates(before: Sample, after: Sample) -> dict[str, float]:
    """Return appended records per second by topic, or {} if topics were not polled between the samples."""
    elapsed_s = after.topics_at_s - before.topics_at_s
    if elapsed_s <= 0:
        return {}
    old = {topic.topic_id: topic for topic in before.topics}
    return {
        topic.name: max(0, _end(topic) - _end(old[topic.topic_id])) / elapsed_s
        for topic in after.topics
        if topic.topic_id in old
    }


def _end(topic: Topic) -> int:
    return sum(each.high_watermark for each in topic.partitions)


def duration(seconds: float) -> str:
    """Format a duration: 160 ms, 2.4 s, 3 min 5 s."""
    if seconds < 0.9995:
        return f"{seconds * 1000:.0f} ms"
    if seconds < 120:
        return f"{seconds:.1f} s"
    return f"{int(seconds) // 60} min {int(seconds) % 60} s"


def _policy(name: str) -> Literal["always", "interval", "os"]:
    return "interval" if name == "interval" else "os" if name == "os" else "always"
