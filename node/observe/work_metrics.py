"""The metrics of consumer groups, queues, Kafka transactions, the cleaner and quotas.

Only the oldest GROUPS_MAX groups, with GROUP_TOPICS_MAX topics in total, have their own series.
`quorumlog_metrics_omitted_groups` counts the other groups.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from prometheus_client.core import Metric

from quorumlog.node.base.yield_budget import sliced
from quorumlog.node.machine.capacity import tables
from quorumlog.node.machine.group.group import Group
from quorumlog.node.machine.reserved_topics import lag_work_us, partitions_without_lag, queue_id_of
from quorumlog.node.observe.families import Labels, counter, gauge
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.requests.call import Caller
from quorumlog.node.service.authorization import sees_all_topics
from quorumlog.node.service.group.queue.inspection import counts_of
from quorumlog.node.service.services import Services
from quorumlog.proto import entry_pb2
from quorumlog.raft.base.pace import LoopPace

GROUPS_MAX: Final = 1_000
GROUP_TOPICS_MAX: Final = 2_000


class WorkMetrics:
    """Collects the metrics of groups, queues, the cleaner and quotas without blocking the event loop."""

    def __init__(self, raft_group: RaftGroup, services: Services) -> None:
        self._machine = raft_group.machine
        self._consensus = raft_group.consensus
        self._queues = services.queues
        self._cleaner = services.cleaner.stats
        self._throttle = services.throttle

    async def collect(self, caller: Caller, pace: LoopPace) -> list[Metric]:
        """Return the metrics that the caller may see."""
        listing = caller.calling("GET /groups")  # not every role may list groups
        seen = [
            group async for group in sliced(self._machine.groups, each_us=2) if listing.sees_group(group.name)
        ]
        shown = _bounded(seen)
        lags: list[tuple[Labels, float]] = []
        states: list[tuple[Labels, float]] = []
        stopped: list[tuple[Labels, float]] = []
        for group in shown:
            lags += self._lags(group, caller)
            if (totals := self._queues.totals(group)) is not None:
                for state, count in counts_of(totals).items():
                    if count is not None:
                        states.append(({"group": group.name, "state": state}, count))
                stopped.append(({"group": group.name}, bool(totals.stop_reason)))
            await pace.spend(lag_work_us(group))
        return [
            *self._about_groups(shown, len(seen)),
            gauge("group_lag_records", lags),
            gauge("queue_records", states),
            gauge("queue_stopped", stopped),
            *self._about_queues([group for group in shown if group.kind == entry_pb2.GROUP_QUEUE]),
            *self._about_transactions(),
            *self._about_the_cleaner(),
            *self._about_tables(),
            *(self._about_quotas() if sees_all_topics(caller) else ()),  # they name other clients
        ]

    def _about_transactions(self) -> Iterator[Metric]:
        opened = self._machine.kafka_transactions.open
        oldest = next((each.transaction for each in opened), None)
        age_ms = 0 if oldest is None else max(0, self._consensus.cluster_time_ms - oldest.began_ms)
        yield gauge("kafka_open_transactions", [({}, len(opened))])
        yield gauge("kafka_oldest_transaction_seconds", [({}, age_ms / 1000)])

    def _about_tables(self) -> Iterator[Metric]:
        rows = [({"table": each.name}, each) for each in tables(self._machine)]
        yield gauge("state_table_used", [(at, each.used) for at, each in rows])
        yield gauge("state_table_limit", [(at, each.limit) for at, each in rows])

    def _lags(self, group: Group, caller: Caller) -> Iterator[tuple[Labels, float]]:
        for topic in filter(None, map(self._machine.topics.with_id, group.topics)):
            if queue_id_of(topic) is None and caller.sees(topic.name):
                lag = sum(group.lag(topic))
                if lag or not partitions_without_lag(group, topic):
                    yield {"group": group.name, "topic": topic.name}, lag

    def _about_groups(self, shown: list[Group], seen: int) -> Iterator[Metric]:
        labelled = [({"group": group.name}, group) for group in shown]
        yield gauge("groups", [({}, len(self._machine.groups))])
        yield gauge("metrics_omitted_groups", [({}, seen - len(shown))])
        yield gauge("group_members", [(label, len(each.members)) for label, each in labelled])
        yield counter("group_changes_total", [(label, each.generation) for label, each in labelled])

    def _about_queues(self, queues: list[Group]) -> Iterator[Metric]:
        """Yield the queue counters, including zeros, so that Prometheus sees the first increase."""
        yield counter(
            "queue_redeliveries_total",
            [({"group": queue.name}, self._queues.failures[queue.group_id]) for queue in queues],
        )
        yield counter(
            "queue_given_up_total",
            [
                (
                    {"group": queue.name, "reason": reason},
                    sum(getattr(each, reason) for each in queue.topics.values()),
                )
                for queue in queues
                for reason in ("dead", "expired")
            ],
        )

    def _about_the_cleaner(self) -> Iterator[Metric]:
        stats = self._cleaner
        yield counter("cleaner_passes_total", [({}, stats.passes)])
        yield counter("cleaner_failures_total", [({}, stats.failures)])
        yield counter("cleaner_deleted_jobs_total", [({}, stats.deleted_jobs)])
        yield counter("cleaner_read_bytes_total", [({}, stats.read_bytes)])
        yield counter("cleaner_written_bytes_total", [({}, stats.written_bytes)])
        yield gauge("cleaner_waiting_bytes", [({}, stats.waiting_bytes)])
        yield gauge("cleaner_last_pass_timestamp_seconds", [({}, stats.last_pass_ms / 1000)])

    def _about_quotas(self) -> Iterator[Metric]:
        throttle = self._throttle
        limits = {(clients, kind): limit for clients, kind, limit in throttle.limits}
        yield gauge("quota_limit", _by_quota(limits, limits))
        yield counter("throttled_seconds_total", _by_quota(limits, throttle.held_s))
        yield counter("throttled_refusals_total", _by_quota(limits, throttle.refused))


def _by_quota(
    limits: Iterable[tuple[str, str]], values: Mapping[tuple[str, str], float]
) -> list[tuple[Labels, float]]:
    """Return one metric sample per quota, with the labels `clients` and `kind`. A missing value is 0."""
    known = dict.fromkeys((*limits, *values))
    return [({"clients": clients, "kind": kind}, values.get((clients, kind), 0)) for clients, kind in known]


def _bounded(groups: list[Group]) -> list[Group]:
    remaining = GROUP_TOPICS_MAX
    shown = []
    for group in groups[:GROUPS_MAX]:
        if len(group.topics) <= remaining:
            remaining -= len(group.topics)
            shown.append(group)
    return shown
