"""The name, type, labels and meaning of each metric of a node.

/metrics takes its help texts from here, and `make generate` writes docs/reference/metrics.md from here.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, Literal, NamedTuple

from quorumlog.raft.base.alarms import Alarm

PREFIX: Final = "quorumlog_"


class Definition(NamedTuple):
    """A metric. Its `name` lacks the prefix."""

    name: str
    kind: Literal["counter", "gauge", "histogram"]
    labels: tuple[str, ...]
    help: str


_ALARMS: Final = ", ".join(f"`{alarm.lower()}`" for alarm in Alarm)

BY_SUBJECT: Final[Mapping[str, tuple[Definition, ...]]] = {
    "node": (
        Definition(
            "build_info",
            "gauge",
            ("version", "python"),
            "Always 1. The labels give the versions of quorumlog and Python.",
        ),
        Definition("alarm", "gauge", ("alarm",), f"1 while the alarm is raised: {_ALARMS}."),
        Definition(
            "loop_lag_seconds",
            "histogram",
            (),
            "Delay of the event loop, measured ten times a second. It adds to every heartbeat and request.",
        ),
        Definition(
            "tls_certificate_expires_at_timestamp_seconds",
            "gauge",
            (),
            "Expiry of the node's certificate, as a Unix timestamp. Only with TLS.",
        ),
    ),
    "replication": (
        Definition("has_leader", "gauge", (), "1 if this node knows the current leader."),
        Definition("is_leader", "gauge", (), "1 if this node is the leader."),
        Definition("is_stale", "gauge", (), "1 if this node is too stale to serve reads."),
        Definition("is_voter", "gauge", (), "1 if this node counts towards a majority."),
        Definition("term", "gauge", (), "The Raft term."),
        Definition("leader_changes_total", "counter", (), "Leader changes that this node has seen."),
        Definition("members", "gauge", (), "Members of the cluster, including learners."),
        Definition("voters", "gauge", (), "Voting members."),
        Definition("commit_index", "gauge", (), "Last committed Raft index that this node has."),
        Definition(
            "known_commit_index",
            "gauge",
            (),
            "Last commit index reported by a leader. Subtract `applied_index` to get this node's lag.",
        ),
        Definition("applied_index", "gauge", (), "Last applied Raft index. Reads see the log up to here."),
        Definition("log_first_index", "gauge", (), "First retained Raft index."),
        Definition("log_last_index", "gauge", (), "Last Raft index in the log, committed or not."),
        Definition("durable_index", "gauge", (), "Last Raft index that this node has fsynced."),
        Definition("peer_connected", "gauge", ("peer",), "1 while the peer is connected."),
        Definition(
            "replication_lag_entries",
            "gauge",
            ("peer",),
            "Entries that the peer lacks. Leader only, and absent until the peer has responded to it.",
        ),
        Definition(
            "append_duration_seconds",
            "histogram",
            (),
            "Time from appending an entry to applying it, including fsync and replication. Leader only, "
            "with one sample per entry (group commit).",
        ),
        Definition(
            "append_stage_duration_seconds",
            "histogram",
            ("stage",),
            "The append duration by stage, plus the time in the queue before the append.",
        ),
        Definition("snapshots_sent_total", "counter", (), "Snapshot transfers started to peers."),
        Definition("snapshots_installed_total", "counter", (), "Snapshots installed from a leader."),
    ),
    "disk": (
        Definition(
            "fsync_duration_seconds",
            "histogram",
            (),
            "Duration of the log's fsyncs, excluding the wait for the sync thread.",
        ),
        Definition("segments", "gauge", (), "Segments of the log."),
        Definition("disk_bytes", "gauge", (), "Size of the log."),
        Definition("redacted_records", "gauge", (), "Redacted records whose bytes may still be on a disk."),
        Definition(
            "key_encryptions", "gauge", (), "Upper bound on the batches encrypted with the active key."
        ),
        Definition(
            "archive_files", "gauge", (), "Archive files, each of which holds older records of one topic."
        ),
        Definition("archive_bytes", "gauge", (), "Size of the archive files."),
        Definition("disk_free_bytes", "gauge", (), "Free space on the log's file system."),
        Definition("disk_size_bytes", "gauge", (), "Size of the log's file system."),
        Definition("checksum_failures_total", "counter", (), "Checksum failures in the log."),
        Definition("damaged_files", "gauge", (), "Corrupt files that are waiting for repair."),
        Definition(
            "scrubs_total", "counter", (), "Completed scrubs, which verify the checksums of the stored files."
        ),
        Definition("scrub_damaged_files_total", "counter", (), "Corrupt files found by scrubs."),
        Definition(
            "scrub_overdue_seconds",
            "gauge",
            (),
            "Time since the last completed scrub, beyond 1.2 times `log.scrub_period`. 0 if the scrub is on "
            "time or off.",
        ),
    ),
    "calls": (
        Definition(
            "request_duration_seconds",
            "histogram",
            ("method", "code"),
            "Duration of unary calls. The methods of Records have the prefix `Records/`. The code "
            "`CANCELLED` means that the caller gave up. Kafka requests always count as `OK`.",
        ),
        Definition("streams", "gauge", ("method",), "Open streams."),
        Definition("streams_ended_total", "counter", ("method", "code"), "Streaming calls that have ended."),
        Definition(
            "request_queue_delay_seconds",
            "histogram",
            (),
            "Time that requests waited in the node's queue. Those that started at once are not counted, nor "
            "is the time before the node accepts or reads a request.",
        ),
        Definition(
            "requests_shed_total",
            "counter",
            (),
            "Requests refused with `BUSY` because of overload. It omits the gRPC calls that are "
            "cancelled before they start.",
        ),
        Definition(
            "grpc_calls_cancelled_total",
            "counter",
            (),
            "gRPC calls that the accept queue cancelled, because they had waited for most of their time.",
        ),
        Definition(
            "grpc_accept_queue_full_total",
            "counter",
            (),
            "gRPC calls that took the last place in an accept queue. While this rises, grpcio can cancel "
            "further calls, which the node never sees.",
        ),
        Definition("request_budget_bytes", "gauge", (), "The memory budget for requests."),
        Definition(
            "request_budget_used_bytes",
            "gauge",
            (),
            "The part of the request budget that is in use or reserved. It can exceed the budget.",
        ),
        Definition(
            "request_budget_waiting",
            "gauge",
            (),
            "Connections and gRPC calls that the node does not read until memory is free, including paused "
            "uploads.",
        ),
        Definition("quota_limit", "gauge", ("clients", "kind"), "Each configured quota, per second."),
        Definition(
            "throttled_seconds_total",
            "counter",
            ("clients", "kind"),
            "Time that clients were throttled by a quota.",
        ),
        Definition(
            "throttled_refusals_total",
            "counter",
            ("clients", "kind"),
            "Requests refused because a quota would have delayed them for too long.",
        ),
    ),
    "topics": (
        Definition("topics", "gauge", (), "Topics."),
        Definition("partitions", "gauge", (), "Total number of partitions."),
        Definition(
            "records_in_total",
            "counter",
            ("topic",),
            "Records appended since the topic was created. Replicated.",
        ),
        Definition(
            "bytes_in_total",
            "counter",
            ("topic",),
            "Stored bytes of the batches that this node has applied. The segment that is replayed at "
            "startup is counted again.",
        ),
        Definition("records_out_total", "counter", ("topic",), "Records served by this node."),
        Definition("bytes_out_total", "counter", ("topic",), "Bytes of the batches served by this node."),
        Definition("log_start_offset", "gauge", ("topic", "partition"), "First readable offset."),
        Definition("log_end_offset", "gauge", ("topic", "partition"), "Offset of the next record."),
        Definition(
            "metrics_omitted_topics", "gauge", (), "Topics omitted because of the cardinality limits."
        ),
    ),
    "groups": (
        Definition(
            "state_table_used", "gauge", ("table",), "Usage of a state table, such as partitions or groups."
        ),
        Definition(
            "state_table_limit", "gauge", ("table",), "Limit of a state table, such as partitions or groups."
        ),
        Definition("groups", "gauge", (), "Consumer groups, including queues."),
        Definition("group_members", "gauge", ("group",), "Consumers in the group."),
        Definition(
            "group_changes_total",
            "counter",
            ("group",),
            "Changes of members, subscriptions or assignment since the group was created. Replicated.",
        ),
        Definition(
            "group_lag_records",
            "gauge",
            ("group", "topic"),
            "Records after the group's committed offsets, as seen by this node. Absent if the lag is "
            "unknown.",
        ),
        Definition(
            "queue_records",
            "gauge",
            ("group", "state"),
            "Unfinished jobs that are `ready`, `delayed` or `in_flight`. `delayed` jobs were sent with a "
            "delay or wait for a retry, and are not due. Leader only. Absent if unknown, as before the first "
            "worker.",
        ),
        Definition(
            "queue_stopped",
            "gauge",
            ("group",),
            "1 while the circuit breaker, an internal limit or a fault keeps jobs from workers. Leader only.",
        ),
        Definition("kafka_open_transactions", "gauge", (), "Kafka transactions that are open."),
        Definition(
            "kafka_oldest_transaction_seconds",
            "gauge",
            (),
            "Age of the oldest open Kafka transaction. 0 if none is open, and on followers.",
        ),
        Definition(
            "queue_redeliveries_total",
            "counter",
            ("group",),
            "Failed attempts that cause a redelivery. Counted by the leader.",
        ),
        Definition(
            "queue_given_up_total",
            "counter",
            ("group", "reason"),
            "Jobs abandoned since the queue was created, even if they were redriven later. "
            "`dead`: out of attempts or rejected by a worker, "
            "and sent to the dead-letter topic if there is one. `expired`: past their deadline. Replicated.",
        ),
        Definition(
            "metrics_omitted_groups", "gauge", (), "Groups omitted because of the cardinality limits."
        ),
    ),
    "cleaner": (
        Definition("cleaner_passes_total", "counter", (), "Retention and compaction passes over all topics."),
        Definition(
            "cleaner_failures_total",
            "counter",
            (),
            "Passes of the cleaner that failed or skipped a topic. The node's log has the reason.",
        ),
        Definition(
            "cleaner_deleted_jobs_total",
            "counter",
            (),
            "Waiting jobs that `log.retention_bytes` has deleted.",
        ),
        Definition("cleaner_read_bytes_total", "counter", (), "Bytes read to compact and archive topics."),
        Definition(
            "cleaner_written_bytes_total", "counter", (), "Bytes written to compact and archive topics."
        ),
        Definition(
            "cleaner_waiting_bytes",
            "gauge",
            (),
            "Bytes of compacted topics in sealed segments that await compaction. 0 on followers.",
        ),
        Definition(
            "cleaner_last_pass_timestamp_seconds",
            "gauge",
            (),
            "End of the cleaner's last pass as a Unix timestamp, or 0 if this node has made none.",
        ),
    ),
    "tiering": (
        Definition("tiering_local_bytes", "gauge", (), "Bytes of tiered topics on this node's disk."),
        Definition("tiering_remote_bytes", "gauge", (), "Bytes of tiered topics in the object store."),
        Definition(
            "tiering_backlog_bytes",
            "gauge",
            (),
            "Bytes of tiered topics that are due for upload. They are part of the local bytes.",
        ),
        Definition("tiering_cache_bytes", "gauge", (), "Size of this node's cache of remote files."),
        Definition(
            "tiering_downloaded_bytes_total",
            "counter",
            (),
            "Bytes that this node downloaded for readers and checks.",
        ),
    ),
}

METRICS: Final = {metric.name: metric for metrics in BY_SUBJECT.values() for metric in metrics}
