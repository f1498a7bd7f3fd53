"""The /metrics endpoint: Prometheus metrics, built on request from existing counters.

The read and write paths do not depend on Prometheus. Names follow its conventions: the prefix quorumlog_,
base units, and `_total` for counters. catalogue.py defines them.

Cardinality is bounded: only the first TOPICS_MAX topics and PARTITIONS_MAX partitions by name have their own
series. `quorumlog_metrics_omitted_topics` counts the other topics.
"""

from __future__ import annotations

import os
import platform
from collections.abc import Iterable, Iterator
from itertools import chain
from typing import Final

from prometheus_client import ProcessCollector, generate_latest
from prometheus_client.core import Metric
from prometheus_client.registry import Collector

from quorumlog.node.machine.reserved_topics import queue_id_of
from quorumlog.node.machine.topics import Topic
from quorumlog.node.observe.families import Labels, counter, gauge, histogram
from quorumlog.node.observe.work_metrics import WorkMetrics
from quorumlog.node.peers.status import StatusCollector, lag_of
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.requests.call import Caller
from quorumlog.node.requests.runner import CallMetrics
from quorumlog.node.security.tls import Certificates
from quorumlog.node.service.services import Services
from quorumlog.raft.base.alarms import Alarm
from quorumlog.raft.base.pace import LoopPace
from quorumlog.raft.base.status import Role

CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"
TOPICS_MAX: Final = 1_000
PARTITIONS_MAX: Final = 2_000
_SAMPLES_PER_PIECE: Final = 40
_SAMPLE_US: Final = 10


class _One(Collector):
    """Wraps one metric as a collector, which `generate_latest` requires."""

    def __init__(self, metric: Metric) -> None:
        self._metric = metric

    def collect(self) -> Iterable[Metric]:
        return (self._metric,)


class Metrics:
    """The metrics of one node."""

    def __init__(
        self,
        raft_group: RaftGroup,
        calls: CallMetrics,
        statuses: StatusCollector,
        certificates: Certificates | None,
        data: str,
        services: Services,
    ) -> None:
        """Set up the node's metrics. Disk metrics describe the file system of the directory `data`."""
        self._work = WorkMetrics(raft_group, services)
        self._raft_group = raft_group
        self._readiness = raft_group.readiness
        self._consensus = raft_group.consensus
        self._machine = raft_group.machine
        self._traffic = raft_group.reader.traffic
        self._calls = calls
        self._admission = services.admission
        self._statuses = statuses
        self._certificates = certificates
        self._data = data
        self._process = ProcessCollector(registry=None)
        self._leader_changes = 0
        self._last_leader: str | None = raft_group.consensus.leader_id
        raft_group.consensus.on_role.append(self._note_leader)

    async def text(self, caller: Caller) -> bytes:
        """Render the metrics that the caller may see as Prometheus text, without blocking the event loop."""
        pieces, pace = [], LoopPace()
        for metric in chain(self._collect(caller), await self._work.collect(caller, pace)):
            for first in range(0, max(1, len(metric.samples)), _SAMPLES_PER_PIECE):
                pieces.append(_exposed(metric, first))
                await pace.spend(_SAMPLE_US * min(len(metric.samples) - first, _SAMPLES_PER_PIECE))
        return b"".join(pieces)

    def _note_leader(self, role: Role, term: int, leader_id: str | None) -> None:
        if leader_id is not None and leader_id != self._last_leader:
            self._leader_changes += 1
            self._last_leader = leader_id

    def _collect(self, caller: Caller) -> Iterator[Metric]:
        yield from self._about_the_node()
        yield from self._about_replication()
        yield from self._about_the_disk()
        yield from self._about_calls()
        yield from self._about_load()
        yield from self._about_topics(caller)
        yield from self._process.collect()

    def _about_the_node(self) -> Iterator[Metric]:
        version = {"version": self._statuses.version, "python": platform.python_version()}
        yield gauge("build_info", [(version, 1)])
        raised = {alarm.split(" ")[0] for alarm in self._consensus.alarms}
        alarms: list[tuple[Labels, float]] = [
            ({"alarm": alarm.lower()}, float(alarm in raised)) for alarm in Alarm
        ]
        yield gauge("alarm", alarms)
        loop = self._consensus.loop_watch.histogram
        yield histogram("loop_lag_seconds", [({}, loop)])
        if self._certificates is not None:
            expires_s = self._certificates.current().expires_s
            yield gauge("tls_certificate_expires_at_timestamp_seconds", [({}, expires_s)])

    def _about_replication(self) -> Iterator[Metric]:
        consensus, status = self._consensus, self._consensus.status()
        known = consensus.known_commit_index
        for name, value in (
            ("has_leader", status.leader_id is not None),
            ("is_leader", status.role is Role.LEADER),
            ("is_voter", consensus.why_not_voting is None),
            ("is_stale", self._readiness.is_stale),
            ("term", status.term),
            ("members", len(consensus.members)),
            ("voters", sum(not each.learner for each in consensus.members.values())),
            ("commit_index", status.commit_index),
            ("known_commit_index", known),
            ("applied_index", status.applied_index),
            ("log_first_index", status.first_index),
            ("log_last_index", status.last_index),
            ("durable_index", status.durable_index),
        ):
            yield gauge(name, [({}, value)])
        yield counter("leader_changes_total", [({}, self._leader_changes)])
        peers = [({"peer": peer.node_id}, peer) for peer in status.peers.values()]
        yield gauge("peer_connected", [(label, float(peer.connected)) for label, peer in peers])
        yield gauge(
            "replication_lag_entries",
            [(label, lag) for label, peer in peers if (lag := lag_of(peer, status.last_index)) is not None],
        )
        counted = consensus.counters()
        yield histogram("append_duration_seconds", [({}, counted.appends)])
        yield histogram(
            "append_stage_duration_seconds",
            [({"stage": stage}, each) for stage, each in counted.stages.items()],
        )
        yield counter("snapshots_sent_total", [({}, counted.snapshots_sent)])
        yield counter("snapshots_installed_total", [({}, counted.snapshots_installed)])

    def _about_the_disk(self) -> Iterator[Metric]:
        status, counted = self._consensus.status(), self._consensus.counters()
        yield histogram("fsync_duration_seconds", [({}, counted.syncs)])
        disk = os.statvfs(self._data)
        yield gauge("segments", [({}, status.segments)])
        yield gauge("disk_bytes", [({}, status.log_bytes)])
        archives = self._machine.archives.topics.values()
        hidden = self._machine.redactions.count
        yield gauge("redacted_records", [({}, hidden)])
        encryptions = self._machine.current_key.encryptions
        yield gauge("key_encryptions", [({}, encryptions)])
        yield gauge("archive_files", [({}, len(self._consensus.log.archive.local_files))])
        yield gauge("archive_bytes", [({}, sum(sum(topic.all_sizes) for topic in archives))])
        yield from self._about_tiering()
        yield gauge("disk_free_bytes", [({}, disk.f_bavail * disk.f_frsize)])
        yield gauge("disk_size_bytes", [({}, disk.f_blocks * disk.f_frsize)])
        yield counter("checksum_failures_total", [({}, counted.damage_met)])
        yield gauge("damaged_files", [({}, counted.damaged_files)])
        scrub = status.scrub
        yield counter("scrubs_total", [({}, scrub.walks)])
        yield counter("scrub_damaged_files_total", [({}, scrub.found)])
        yield gauge("scrub_overdue_seconds", [({}, scrub.overdue_s)])

    def _about_tiering(self) -> Iterator[Metric]:
        topics, reader = self._raft_group.tiered_bytes.values(), self._raft_group.reader
        for name in ("local_bytes", "remote_bytes", "backlog_bytes"):
            yield gauge(f"tiering_{name}", [({}, sum(getattr(each, name) for each in topics))])
        yield gauge("tiering_cache_bytes", [({}, reader.remote.size_bytes)])
        downloaded: list[tuple[Labels, float]] = [({}, reader.store.downloaded_bytes)]
        yield counter("tiering_downloaded_bytes_total", downloaded)

    def _about_calls(self) -> Iterator[Metric]:
        calls = self._calls
        yield histogram(
            "request_duration_seconds",
            [({"method": method, "code": code}, each) for (method, code), each in calls.durations.items()],
        )
        yield gauge("streams", [({"method": method}, n) for method, n in calls.open_streams.items()])
        yield counter(
            "streams_ended_total",
            [({"method": method, "code": code}, n) for (method, code), n in calls.ended_streams.items()],
        )
        yield counter("grpc_calls_cancelled_total", [({}, sum(each.cancelled for each in calls.accepting))])
        yield counter("grpc_accept_queue_full_total", [({}, sum(each.full for each in calls.accepting))])

    def _about_load(self) -> Iterator[Metric]:
        scheduler, requests = self._admission.scheduler, self._admission.memory
        yield histogram("request_queue_delay_seconds", [({}, scheduler.delays)])
        yield counter("requests_shed_total", [({}, scheduler.shed_count)])
        yield gauge("request_budget_bytes", [({}, requests.limit_bytes)])
        yield gauge("request_budget_used_bytes", [({}, requests.used_bytes)])
        yield gauge("request_budget_waiting", [({}, requests.waiting_count)])

    def _about_topics(self, caller: Caller) -> Iterator[Metric]:
        everything = list(self._machine.topics)
        yield gauge("topics", [({}, len(everything))])
        partitions = sum(len(topic.partitions) for topic in everything)
        yield gauge("partitions", [({}, partitions)])
        seen = [
            topic
            for topic in self._machine.topics.by_name()
            if caller.sees(topic.name) and queue_id_of(topic) is None
        ]
        shown = _bounded(seen)
        yield gauge("metrics_omitted_topics", [({}, len(seen) - len(shown))])
        labelled = [({"topic": topic.name}, topic) for topic in shown]
        traffic = [(label, self._traffic.of(topic.topic_id)) for label, topic in labelled]
        yield counter(
            "records_in_total",
            [(label, sum(each.next_offset for each in topic.partitions)) for label, topic in labelled],
        )
        yield counter("bytes_in_total", [(label, each.bytes_in) for label, each in traffic])
        yield counter("records_out_total", [(label, each.records_out) for label, each in traffic])
        yield counter("bytes_out_total", [(label, each.bytes_out) for label, each in traffic])
        places = [
            ({"topic": topic.name, "partition": str(number)}, each)
            for topic in shown
            for number, each in enumerate(topic.partitions)
        ]
        yield gauge("log_start_offset", [(at, each.start_offset) for at, each in places])
        yield gauge("log_end_offset", [(at, each.next_offset) for at, each in places])


def _exposed(metric: Metric, first: int) -> bytes:
    """Render a chunk of a metric's samples from index `first`. Only the first chunk has HELP and TYPE."""
    piece = Metric(metric.name, metric.documentation, metric.type)
    piece.samples = metric.samples[first : first + _SAMPLES_PER_PIECE]
    text = generate_latest(_One(piece))
    return text if first == 0 else text.split(b"\n", 2)[2]


def _bounded(topics: list[Topic]) -> list[Topic]:
    remaining = PARTITIONS_MAX
    shown = []
    for topic in topics[:TOPICS_MAX]:
        if len(topic.partitions) <= remaining:
            remaining -= len(topic.partitions)
            shown.append(topic)
    return shown
