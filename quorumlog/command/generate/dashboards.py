"""The Grafana dashboards: overview, node, topics and groups. They need no Prometheus recording rules."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from quorumlog.command.generate.alerts import JOB
from quorumlog.command.generate.panels import Json, Panel, Query, Variable, dashboard, query

_CLUSTER: Final = Variable("cluster", "quorumlog_build_info", "cluster")
_INSTANCE: Final = Variable("instance", "quorumlog_build_info", "instance")
_TOPIC: Final = Variable("topic", "quorumlog_log_end_offset", "topic")
_GROUP: Final = Variable("group", "quorumlog_group_members", "group")

_ALL: Final = 'cluster=~"$cluster"'
_NODE: Final = f'{_ALL}, instance=~"$instance"'
_FAILED: Final = f'{_NODE}, code!="OK"'
_PROCESS: Final = f'job="{JOB}", {_NODE}'
_TOPICS: Final = f'{_ALL}, topic=~"$topic"'
_GROUPS: Final = f'{_ALL}, group=~"$group"'


def _rate(metric: str, chosen: str) -> str:
    return f"rate({metric}{{{chosen}}}[$__rate_interval])"


def _quantile(part: float, metric: str, chosen: str, by: str = "") -> str:
    """Return the PromQL for a histogram's quantile, grouped by the label `by` if it is given."""
    labels = f"le, {by}" if by else "le"
    return f"histogram_quantile({part}, sum by ({labels}) ({_rate(f'{metric}_bucket', chosen)}))"


def _mean(metric: str, chosen: str, by: str) -> str:
    total, count = _rate(f"{metric}_sum", chosen), _rate(f"{metric}_count", chosen)
    return f"sum by ({by}) ({total}) / sum by ({by}) ({count})"


def _quantiles(metric: str, chosen: str) -> tuple[Query, ...]:
    return (
        Query(_quantile(0.5, metric, chosen), "p50"),
        Query(_quantile(0.99, metric, chosen), "p99"),
    )


# Every node counts all appends, so take the maximum.
_RECORDS_IN: Final = f"max by (cluster, topic) ({_rate('quorumlog_records_in_total', _ALL)})"
_BYTES_IN: Final = f"max by (cluster, topic) ({_rate('quorumlog_bytes_in_total', _ALL)})"

# Consumer lag is most current at the leader.
_LEADS: Final = "and on (cluster, instance) quorumlog_is_leader == 1"

OVERVIEW: Final = (
    Panel(
        "Leader",
        query(f"max by (cluster, instance) (quorumlog_is_leader{{{_ALL}}}) == 1", "{{instance}}"),
        kind="stat",
        width=4,
        about="The current leader. Without a leader, all writes fail.",
    ),
    Panel(
        "Nodes up",
        query(f'sum(up{{job="{JOB}", {_ALL}}})'),
        kind="stat",
        width=4,
    ),
    Panel(
        "Failures tolerated",
        query(f"sum(quorumlog_is_voter{{{_ALL}}}) - floor(max(quorumlog_voters{{{_ALL}}}) / 2) - 1"),
        kind="stat",
        width=4,
        alarming=1,
        low_is_bad=True,
        about="How many more nodes can fail before quorum is lost. Select a single cluster.",
    ),
    Panel(
        "Firing alerts",
        query(f'count(ALERTS{{alertname=~"Quorumlog.*", alertstate="firing", {_ALL}}}) or vector(0)'),
        kind="stat",
        width=4,
        alarming=1,
    ),
    Panel("Topics", query(f"max(quorumlog_topics{{{_ALL}}})"), kind="stat", width=4),
    Panel("Consumer groups", query(f"max(quorumlog_groups{{{_ALL}}})"), kind="stat", width=4),
    Panel(
        "Records",
        (
            Query(f"sum({_RECORDS_IN})", "in"),
            Query(f"sum({_rate('quorumlog_records_out_total', _ALL)})", "out"),
        ),
        unit="cps",
    ),
    Panel(
        "Bytes",
        (
            Query(f"sum({_BYTES_IN})", "in"),
            Query(f"sum({_rate('quorumlog_bytes_out_total', _ALL)})", "out"),
        ),
        unit="Bps",
        about="Bytes written per second, after any compression by producers.",
    ),
    Panel(
        "Write latency",
        _quantiles("quorumlog_append_duration_seconds", _ALL),
        unit="s",
        about="Time from appending a write to applying it on the leader, without the client's round trip.",
    ),
    Panel(
        "Write latency by stage",
        query(_mean("quorumlog_append_stage_duration_seconds", _ALL, "stage"), "{{stage}}"),
        unit="s",
        is_stacked=True,
        about="Mean time per stage of a write: queueing, the leader's fsync, replication and applying.",
    ),
    Panel(
        "Replication lag (entries)",
        query(f"max by (peer) (quorumlog_replication_lag_entries{{{_ALL}}})", "{{peer}}"),
        alarming=10_000,
    ),
    Panel(
        "Consumer lag (records)",
        query(f"topk(10, sum by (group) (quorumlog_group_lag_records{{{_ALL}}} {_LEADS}))", "{{group}}"),
        about="The ten groups with the highest lag.",
    ),
    Panel(
        "Free disk space",
        query(
            f"quorumlog_disk_free_bytes{{{_ALL}}} / quorumlog_disk_size_bytes{{{_ALL}}}",
            "{{instance}}",
        ),
        unit="percentunit",
        alarming=0.1,
        low_is_bad=True,
    ),
    Panel(
        "Alarms",
        query(f"sum by (instance, alarm) (quorumlog_alarm{{{_ALL}}}) > 0", "{{instance}} {{alarm}}"),
        about="The active alarms of each node. The panel is empty if there are none.",
    ),
    Panel(
        "Elections",
        query(f"max(increase(quorumlog_leader_changes_total{{{_ALL}}}[$__rate_interval]))", "changes"),
        about="The number of leader changes.",
    ),
)

NODE: Final = (
    Panel("CPU", query(_rate("process_cpu_seconds_total", _PROCESS), "{{instance}}"), "percentunit"),
    Panel("Memory", query(f"process_resident_memory_bytes{{{_PROCESS}}}", "{{instance}}"), "bytes"),
    Panel(
        "Event loop lag (p99)",
        query(_quantile(0.99, "quorumlog_loop_lag_seconds", _NODE, "instance"), "{{instance}}"),
        "s",
        about="How late each node's event loop runs (p99). This delays heartbeats and requests.",
        alarming=0.1,
    ),
    Panel(
        "Fsync latency (p99)",
        query(_quantile(0.99, "quorumlog_fsync_duration_seconds", _NODE, "instance"), "{{instance}}"),
        "s",
        about="The p99 fsync latency of each node. Every write waits for an fsync.",
        alarming=0.1,
    ),
    Panel(
        "Log size",
        query(f"quorumlog_disk_bytes{{{_NODE}}} + quorumlog_archive_bytes{{{_NODE}}}", "{{instance}}"),
        "bytes",
    ),
    Panel("Free disk space", query(f"quorumlog_disk_free_bytes{{{_NODE}}}", "{{instance}}"), "bytes"),
    Panel(
        "Apply lag (entries)",
        query(
            f"quorumlog_known_commit_index{{{_NODE}}} - quorumlog_applied_index{{{_NODE}}}", "{{instance}}"
        ),
        about="Committed entries that readers of this node cannot see yet.",
        alarming=1_000,
    ),
    Panel(
        "Connected peers",
        query(f"sum by (instance) (quorumlog_peer_connected{{{_NODE}}})", "{{instance}}"),
    ),
    Panel(
        "Checksum failures",
        query(f"quorumlog_checksum_failures_total{{{_NODE}}}", "{{instance}}"),
        about="Checksum failures since the node started. A node repairs corrupt data from its peers.",
        alarming=1,
    ),
    Panel(
        "Requests",
        query(f"sum by (method) ({_rate('quorumlog_request_duration_seconds_count', _NODE)})", "{{method}}"),
        "reqps",
        is_stacked=True,
    ),
    Panel(
        "Request latency (p99)",
        query(_quantile(0.99, "quorumlog_request_duration_seconds", _NODE, "method"), "{{method}}"),
        "s",
        about="The p99 request latency of each RPC method.",
    ),
    Panel(
        "Failed requests",
        query(
            f"sum by (code) ({_rate('quorumlog_request_duration_seconds_count', _FAILED)})",
            "{{code}}",
        ),
        "reqps",
    ),
    Panel("Streams", query(f"sum by (method) (quorumlog_streams{{{_NODE}}})", "{{method}}")),
    Panel(
        "File descriptors",
        query(f"process_open_fds{{{_PROCESS}}} / process_max_fds{{{_PROCESS}}}", "{{instance}}"),
        "percentunit",
        alarming=0.8,
    ),
    Panel(
        "Certificate expires in",
        query(f"quorumlog_tls_certificate_expires_at_timestamp_seconds{{{_NODE}}} - time()", "{{instance}}"),
        "s",
        about="Time until each node's TLS certificate expires. The panel is empty without TLS.",
        alarming=14 * 86_400,
        low_is_bad=True,
    ),
)

TOPICS: Final = (
    Panel(
        "Records in",
        query(
            f"topk(10, max by (topic) ({_rate('quorumlog_records_in_total', _TOPICS)}))",
            "{{topic}}",
        ),
        "cps",
        is_stacked=True,
        about="The ten busiest topics.",
    ),
    Panel(
        "Bytes in",
        query(f"topk(10, max by (topic) ({_rate('quorumlog_bytes_in_total', _TOPICS)}))", "{{topic}}"),
        "Bps",
        is_stacked=True,
    ),
    Panel(
        "Records out",
        query(f"topk(10, sum by (topic) ({_rate('quorumlog_records_out_total', _TOPICS)}))", "{{topic}}"),
        "cps",
        is_stacked=True,
        about="Records read per second, summed over all nodes because followers also serve reads.",
    ),
    Panel(
        "Retained offsets",
        query(
            "topk(10, sum by (topic) ("
            f"max by (topic, partition) (quorumlog_log_end_offset{{{_TOPICS}}})"
            f" - max by (topic, partition) (quorumlog_log_start_offset{{{_TOPICS}}})))",
            "{{topic}}",
        ),
    ),
    Panel(
        "Incoming records by partition",
        query(
            "topk(10, max by (topic, partition) ("
            f"deriv(quorumlog_log_end_offset{{{_TOPICS}}}[$__rate_interval])))",
            "{{topic}}/{{partition}}",
        ),
        "cps",
        about="Records per second in the ten busiest partitions. An outlier suggests a hot key.",
    ),
    Panel(
        "Topics omitted from metrics",
        query(f"max(quorumlog_metrics_omitted_topics{{{_ALL}}})", "topics"),
        about="The number of topics without metrics. A node exports metrics for at most 1,000 topics.",
    ),
    Panel(
        "Cleaner throughput",
        (
            Query(f"sum({_rate('quorumlog_cleaner_read_bytes_total', _ALL)})", "read"),
            Query(f"sum({_rate('quorumlog_cleaner_written_bytes_total', _ALL)})", "written"),
        ),
        "Bps",
        about="The cleaner's throughput in compacting topics and moving old records to archive files.",
    ),
    Panel(
        "Compaction backlog",
        query(f"sum(quorumlog_cleaner_waiting_bytes{{{_ALL}}})", "bytes"),
        "bytes",
    ),
    Panel(
        "Redacted records still on disk",
        query(f"max(quorumlog_redacted_records{{{_ALL}}})", "records"),
        about="Redacted records that clients can no longer read, but that are not yet erased from disk.",
    ),
    Panel(
        "Tiered storage",
        (
            Query(f"max(quorumlog_tiering_local_bytes{{{_ALL}}})", "local"),
            Query(f"max(quorumlog_tiering_remote_bytes{{{_ALL}}})", "remote"),
        ),
        "bytes",
        about="Bytes of all tiered topics on one node's disk, and in the object store.",
        width=12,
    ),
    Panel(
        "Upload backlog",
        query(f"max(quorumlog_tiering_backlog_bytes{{{_ALL}}})", "bytes"),
        "bytes",
        about="Local bytes of tiered topics that are due for upload to the object store.",
        width=12,
    ),
)

GROUPS: Final = (
    Panel(
        "Consumer lag (records)",
        query(
            f"sum by (group, topic) (quorumlog_group_lag_records{{{_GROUPS}}} {_LEADS})",
            "{{group}} {{topic}}",
        ),
        width=12,
    ),
    Panel(
        "Consumers",
        query(f"max by (group) (quorumlog_group_members{{{_GROUPS}}})", "{{group}}"),
        width=12,
    ),
    Panel(
        "Rebalances and membership changes",
        query(
            f"max by (group) (increase(quorumlog_group_changes_total{{{_GROUPS}}}[$__rate_interval]))",
            "{{group}}",
        ),
        about="How often each consumer group changes. Constant rebalances indicate unstable consumers.",
    ),
    Panel(
        "Queue jobs by state",
        query(f"sum by (group, state) (quorumlog_queue_records{{{_GROUPS}}})", "{{group}} {{state}}"),
        is_stacked=True,
    ),
    Panel(
        "Failed jobs",
        (
            Query(
                f"sum by (group) ({_rate('quorumlog_queue_redeliveries_total', _GROUPS)})",
                "{{group}} redelivered",
            ),
            Query(
                f"max by (group, reason) ({_rate('quorumlog_queue_given_up_total', _GROUPS)})",
                "{{group}} {{reason}}",
            ),
        ),
        "cps",
        about="Queue jobs per second that were redelivered, became dead letters or expired.",
    ),
    Panel(
        "Throttled time",
        query(
            f"sum by (clients, kind) ({_rate('quorumlog_throttled_seconds_total', _ALL)})",
            "{{clients}} {{kind}}",
        ),
        "s",
        about="How long quotas delay requests, in seconds per second, summed over the clients.",
        width=12,
    ),
    Panel(
        "Quotas",
        query(f"max by (clients, kind) (quorumlog_quota_limit{{{_ALL}}})", "{{clients}} {{kind}}"),
        about="The configured quota of each client, in bytes or requests per second.",
        width=12,
    ),
)

DASHBOARDS: Final[Mapping[str, Json]] = {
    "overview": dashboard("overview", "The whole cluster at a glance.", (_CLUSTER,), OVERVIEW),
    "node": dashboard("node", "Resource usage and requests by node.", (_CLUSTER, _INSTANCE), NODE),
    "topics": dashboard("topics", "Topic traffic and the log cleaner.", (_CLUSTER, _TOPIC), TOPICS),
    "groups": dashboard("groups", "Consumer groups, queues and quotas.", (_CLUSTER, _GROUP), GROUPS),
}
