"""The alerts, and the recorded series that some of them need.

Each alert has a section in docs/runbooks.md, and a test in deploy/prometheus/quorumlog.test.yml. Series are
grouped by `cluster`, a label that the scrape configuration gives to each node: one Prometheus may watch
several clusters.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, Literal, TypeAlias

# critical: writes fail, or records are in danger. warning: action is needed soon. info: not urgent.
Severity: TypeAlias = Literal["critical", "warning", "info"]

JOB: Final = "quorumlog"  # the name of the scrape job


@dataclass(frozen=True, slots=True)
class Recording:
    """A Prometheus recording rule."""

    record: str
    expr: str


@dataclass(frozen=True, slots=True)
class Alert:
    """An alerting rule. `wait` is its `for` duration; if that is empty, it fires immediately."""

    name: str
    severity: Severity
    expr: str
    wait: str
    summary: str
    description: str


FSYNC_P99: Final = Recording(
    "instance:quorumlog_fsync_duration_seconds:p99",
    """\
histogram_quantile(0.99,
  sum by (cluster, instance, le) (rate(quorumlog_fsync_duration_seconds_bucket[5m])))""",
)
APPEND_P99: Final = Recording(
    "cluster:quorumlog_append_duration_seconds:p99",
    """\
histogram_quantile(0.99,
  sum by (cluster, le) (rate(quorumlog_append_duration_seconds_bucket[5m])))""",
)
# Every node reports the same appends. Consumer lag is most current at the leader.
RECORDS_IN: Final = Recording(
    "topic:quorumlog_records_in:rate5m",
    "max by (cluster, topic) (rate(quorumlog_records_in_total[5m]))",
)
GROUP_LAG: Final = Recording(
    "group:quorumlog_group_lag_records:sum",
    """\
sum by (cluster, group) (
  quorumlog_group_lag_records and on (cluster, instance) quorumlog_is_leader == 1)""",
)

GROUP_INPUT: Final = Recording(
    "group:quorumlog_records_in:rate5m",
    f"""\
sum by (cluster, group) (
  (quorumlog_group_lag_records and on (cluster, instance) quorumlog_is_leader == 1) * 0
  + on (cluster, topic) group_left () {RECORDS_IN.record})""",
)

RECORDINGS: Final = FSYNC_P99, APPEND_P99, RECORDS_IN, GROUP_LAG, GROUP_INPUT

CLUSTER_ALERTS: Final = (
    Alert(
        "QuorumlogNoLeader",
        "critical",
        f"""\
(max by (cluster) (quorumlog_has_leader)
  or max by (cluster) (up{{job="{JOB}"}}) * 0) == 0""",
        "30s",
        "The cluster has no leader, so all writes fail",
        "No reachable node of {{ $labels.cluster }} has a leader. Committed records can still be read.",
    ),
    Alert(
        "QuorumlogNodeDown",
        "warning",
        f'up{{job="{JOB}"}} == 0',
        "2m",
        "{{ $labels.instance }} is down",
        "Prometheus has not reached {{ $labels.instance }} for two minutes.",
    ),
    Alert(
        "QuorumlogNoSpareNode",
        "warning",
        """\
sum by (cluster) (quorumlog_is_voter) <= floor(max by (cluster) (quorumlog_voters) / 2) + 1
  and max by (cluster) (quorumlog_voters) > 2""",
        "5m",
        "One more node failure loses quorum",
        "Only {{ $value }} voters of {{ $labels.cluster }} are up, which is a bare majority or less.",
    ),
    Alert(
        "QuorumlogNodeCutOff",
        "warning",
        "quorumlog_has_leader == 0 and on (cluster) max by (cluster) (quorumlog_has_leader) == 1",
        "1m",
        "{{ $labels.instance }} cannot reach the leader",
        "The other nodes have a leader. {{ $labels.instance }} serves neither writes nor up-to-date reads.",
    ),
    Alert(
        "QuorumlogNodeNotVoting",
        "warning",
        "quorumlog_is_voter == 0",
        "15m",
        "{{ $labels.instance }} is not a voter",
        "It does not count towards quorum: it has not been added yet, or is still catching up.",
    ),
    Alert(
        "QuorumlogNodeRefused",
        "warning",
        'quorumlog_alarm{alarm="refused"} == 1',
        "1m",
        "The other nodes reject {{ $labels.instance }}",
        "It is not a member, or its data directory has lost acknowledged entries.",
    ),
    Alert(
        "QuorumlogKeyMissing",
        "warning",
        'quorumlog_alarm{alarm="key_missing"} == 1',
        "1m",
        "{{ $labels.instance }} lacks the encryption key",
        "It still replicates the log, but cannot serve new records or become leader.",
    ),
    Alert(
        "QuorumlogKeyNotShared",
        "warning",
        'quorumlog_alarm{alarm="key_not_shared"} == 1',
        "1m",
        "{{ $labels.instance }} cannot enable encryption",
        "A member lacks the key or does not respond. New records are rejected, or stored unencrypted.",
    ),
    Alert(
        "QuorumlogKeyRotationDue",
        "warning",
        'max by (cluster) (quorumlog_alarm{alarm="key_rotation_due"}) == 1',
        "1m",
        "The encryption key is due for rotation",
        "It has used a quarter of the encryptions that are safe with one key.",
    ),
    Alert(
        "QuorumlogTableNearlyFull",
        "warning",
        'max by (cluster) (quorumlog_alarm{alarm="table_nearly_full"}) == 1',
        "1m",
        "A state table is 80% full",
        "New entries are rejected once it is full. `quorumlog doctor` names the table.",
    ),
    Alert(
        "QuorumlogLogTimeAhead",
        "warning",
        'max by (cluster) (quorumlog_alarm{alarm="log_time_ahead"}) == 1',
        "5m",
        "The log's time is ahead of the clocks",
        "New records of {{ $labels.cluster }} get an append time in the future, and do not expire by age.",
    ),
    Alert(
        "QuorumlogLeaderChanges",
        "warning",
        "max by (cluster) (increase(quorumlog_leader_changes_total[15m])) > 3",
        "",
        "The leader changes frequently",
        "{{ $value | humanize }} changes in 15 minutes. Writes wait for each election.",
    ),
    Alert(
        "QuorumlogReplicationLag",
        "warning",
        "max by (cluster, peer) (quorumlog_replication_lag_entries) > 10000",
        "5m",
        "{{ $labels.peer }} has a high replication lag",
        "{{ $labels.peer }} is {{ $value | humanize }} entries behind the leader. "
        "The loss of another node may stop writes.",
    ),
    Alert(
        "QuorumlogNodeBehind",
        "warning",
        "quorumlog_is_stale == 1 and on (cluster) min by (cluster) (quorumlog_is_stale) == 0",
        "5m",
        "{{ $labels.instance }} is too stale to serve reads",
        "It lags behind the leader or cannot reach it. Clients read from the other nodes.",
    ),
    Alert(
        "QuorumlogVersionsDiffer",
        "info",
        "count by (cluster) (count by (cluster, version) (quorumlog_build_info)) > 1",
        "1d",
        "The nodes run different versions",
        "{{ $labels.cluster }} has run {{ $value }} versions for a day: an upgrade is not finished.",
    ),
)

HOST_ALERTS: Final = (
    Alert(
        "QuorumlogDiskFull",
        "critical",
        'quorumlog_alarm{alarm="disk_full"} == 1',
        "",
        "The disk of {{ $labels.instance }} is full",
        "The node rejects writes until space is freed. Reads continue, and no data is lost.",
    ),
    Alert(
        "QuorumlogDiskNearlyFull",
        "warning",
        "quorumlog_disk_free_bytes / quorumlog_disk_size_bytes < 0.1",
        "5m",
        "The disk of {{ $labels.instance }} is nearly full",
        "Only {{ $value | humanizePercentage }} of it is free.",
    ),
    Alert(
        "QuorumlogDiskStalled",
        "critical",
        'quorumlog_alarm{alarm="disk_stalled"} == 1',
        "",
        "The disk of {{ $labels.instance }} is stalled",
        "An fsync has been hanging for seconds. A leader steps down if the other nodes have quorum.",
    ),
    Alert(
        "QuorumlogSlowFsync",
        "warning",
        f"{FSYNC_P99.record} > 0.1",
        "10m",
        "The disk of {{ $labels.instance }} is slow",
        "The p99 fsync latency is {{ $value | humanizeDuration }}. Every write waits for an fsync.",
    ),
    Alert(
        "QuorumlogDamageFound",
        "warning",
        """\
increase(quorumlog_checksum_failures_total[1h]) > 0
  or quorumlog_checksum_failures_total > 0 unless quorumlog_checksum_failures_total offset 1h""",
        "",
        "{{ $labels.instance }} has detected data corruption",
        "It never serves corrupt data, and repairs it from another node. Its disk may be failing.",
    ),
    Alert(
        "QuorumlogDamageStays",
        "critical",
        "quorumlog_damaged_files > 0",
        "10m",
        "{{ $labels.instance }} cannot repair its data",
        "{{ $value }} corrupt files have no intact copy on any reachable node.",
    ),
    Alert(
        "QuorumlogScrubBehind",
        "warning",
        "quorumlog_scrub_overdue_seconds > 0",
        "1h",
        "{{ $labels.instance }} verifies its files too slowly",
        "No scrub has completed for 1.2 times log.scrub_period, so corruption can go unnoticed for longer.",
    ),
    Alert(
        "QuorumlogOverloaded",
        "warning",
        'quorumlog_alarm{alarm="overloaded"} == 1',
        "5m",
        "{{ $labels.instance }} receives peer messages late",
        "This host or a peer is short of CPU, or the network is slow.",
    ),
    Alert(
        "QuorumlogLoopBlocked",
        "warning",
        'quorumlog_alarm{alarm="loop_blocked"} == 1',
        "",
        "The event loop of {{ $labels.instance }} stalled",
        "It was blocked for a second or more. A stalled leader is replaced.",
    ),
    Alert(
        "QuorumlogFewDescriptors",
        "warning",
        f'process_open_fds{{job="{JOB}"}} / process_max_fds{{job="{JOB}"}} > 0.8',
        "5m",
        "{{ $labels.instance }} is running out of file descriptors",
        "{{ $value | humanizePercentage }} of them are in use. At the limit, new connections fail.",
    ),
    Alert(
        "QuorumlogCertificateExpires",
        "warning",
        "quorumlog_tls_certificate_expires_at_timestamp_seconds - time() < 14 * 86400",
        "5m",
        "The certificate of {{ $labels.instance }} expires soon",
        "It expires in {{ $value | humanizeDuration }}. After that, clients and peers cannot connect.",
    ),
)

WORK_ALERTS: Final = (
    Alert(
        "QuorumlogGroupLagGrows",
        "warning",
        f"""\
{GROUP_LAG.record} > 1000
  and {GROUP_LAG.record} > 60 * {GROUP_INPUT.record}
  and deriv({GROUP_LAG.record}[15m]) > 0""",
        "15m",
        "Group {{ $labels.group }} is falling behind",
        "Its lag is {{ $value | humanize }} records, which is more than a minute of input, and is growing.",
    ),
    Alert(
        "QuorumlogJobsGivenUp",
        "warning",
        """\
sum by (cluster, group) (
  max by (cluster, group, reason) (quorumlog_queue_given_up_total)
  - max by (cluster, group, reason) (min_over_time(quorumlog_queue_given_up_total[15m]))) > 0""",
        "",
        "Queue {{ $labels.group }} has dead-lettered or expired jobs",
        "{{ $value | humanize }} jobs used all their attempts or expired in the last 15 minutes.",
    ),
    Alert(
        "QuorumlogCleanerFails",
        "warning",
        """\
sum by (cluster) (increase(quorumlog_cleaner_failures_total[1h])) > 5
or max by (cluster) (quorumlog_alarm{alarm="cleaner_blocked"}) > 0""",
        "",
        "The log cleaner is failing",
        "Compaction or retention of {{ $labels.cluster }} keeps failing, so its disks will fill up.",
    ),
    Alert(
        "QuorumlogRedactionWaits",
        "warning",
        "max by (cluster) (quorumlog_redacted_records) > 0",
        "1d",
        "Redacted records are still on disk",
        "{{ $value }} redacted records are unreadable, but have not been erased from disk after a day.",
    ),
)

ALERTS: Final = (*CLUSTER_ALERTS, *HOST_ALERTS, *WORK_ALERTS)
