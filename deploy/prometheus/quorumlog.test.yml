# Unit tests of the alerts: promtool test rules deploy/prometheus/*.test.yml
#
# Each alert waits, fires and clears, and no other one fires along with it. tests/system/monitoring/test_rules.py runs them, and
# looks for an alert without a test. A case that lasts hours belongs in day-long.test.yml.
rule_files: [quorumlog.rules.yml]
evaluation_interval: 1m

tests:
  - name: QuorumlogNoLeader
    interval: 1m
    input_series:
      - {series: 'quorumlog_has_leader{cluster="orders", instance="n1"}', values: '1x4 0x5 1x9'}
      - {series: 'quorumlog_has_leader{cluster="orders", instance="n2"}', values: '1x4 0x5 1x9'}
    promql_expr_test:
      - {eval_time: 5m, expr: &firing 'count by (alertname, cluster, instance, peer, group) (ALERTS{alertstate="firing"})'}
      - {eval_time: 7m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogNoLeader", cluster="orders"}', value: 1}]}
      - {eval_time: 12m, expr: *firing}
  - name: QuorumlogNoLeader, after the last node has left service discovery
    interval: 1m
    input_series:
      - {series: 'up{cluster="orders", job="quorumlog", instance="n1"}', values: '1x4 stale'}
      - {series: 'quorumlog_has_leader{cluster="orders", instance="n1"}', values: '1x4 stale'}
      - {series: 'up{cluster="billing", job="quorumlog", instance="n1"}', values: '1x20'}
      - {series: 'quorumlog_has_leader{cluster="billing", instance="n1"}', values: '1x20'}
    promql_expr_test:
      - {eval_time: 5m, expr: *firing}
      - {eval_time: 7m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogNoLeader", cluster="orders"}', value: 1}]}
  - name: QuorumlogNodeDown, when a member has left service discovery, until it is removed
    interval: 1m
    input_series:
      - {series: 'up{cluster="orders", job="quorumlog", instance="n5"}', values: '1x4 stale'}
      - {series: 'quorumlog_peer_connected{cluster="orders", job="quorumlog", instance="n1", peer="n5"}', values: '1x4 0x5 stale'}
      - {series: 'quorumlog_peer_connected{cluster="orders", job="quorumlog", instance="n2", peer="n5"}', values: '1x4 stale'}
      - {series: 'quorumlog_peer_connected{cluster="orders", job="quorumlog", instance="n2", peer="n3"}', values: '1x20'}
      - {series: 'quorumlog_peer_connected{cluster="orders", job="quorumlog", instance="n1", peer="n3"}', values: '0x20'}
      - {series: 'quorumlog_has_leader{cluster="orders", instance="n1"}', values: '1x20'}
      # A node that Prometheus reaches is not down.
      - {series: 'up{cluster="orders", job="quorumlog", instance="n4"}', values: '1x20'}
      - {series: 'quorumlog_peer_connected{cluster="orders", job="quorumlog", instance="n1", peer="n4"}', values: '0x20'}
    promql_expr_test:
      - {eval_time: 6m, expr: *firing}
      - {eval_time: 8m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogNodeDown", cluster="orders", instance="n5"}', value: 1}]}
      - {eval_time: 12m, expr: *firing}
  - name: QuorumlogNodeDown
    interval: 1m
    input_series:
      - {series: 'up{cluster="orders", job="quorumlog", instance="n1"}', values: '1x4 0x5 1x9'}
      - {series: 'quorumlog_has_leader{cluster="orders", instance="n2"}', values: '1x20'}
    promql_expr_test:
      - {eval_time: 6m, expr: *firing}
      - {eval_time: 8m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogNodeDown", cluster="orders", instance="n1"}', value: 1}]}
      - {eval_time: 12m, expr: *firing}
  - name: QuorumlogNoSpareNode
    interval: 1m
    input_series:
      - {series: 'quorumlog_is_voter{cluster="orders", instance="n1"}', values: '1x30'}
      - {series: 'quorumlog_is_voter{cluster="orders", instance="n2"}', values: '1x30'}
      - {series: 'quorumlog_is_voter{cluster="orders", instance="n3"}', values: '1x4 stale _x9 1x9'}
      - {series: 'quorumlog_voters{cluster="orders", instance="n1"}', values: '3x30'}
    promql_expr_test:
      - {eval_time: 9m, expr: *firing}
      - {eval_time: 11m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogNoSpareNode", cluster="orders"}', value: 1}]}
      - {eval_time: 16m, expr: *firing}
  - name: QuorumlogNodeCutOff
    interval: 1m
    input_series:
      - {series: 'quorumlog_has_leader{cluster="orders", instance="n1"}', values: '1x20'}
      - {series: 'quorumlog_has_leader{cluster="orders", instance="n2"}', values: '1x4 0x5 1x9'}
    promql_expr_test:
      - {eval_time: 5m, expr: *firing}
      - {eval_time: 7m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogNodeCutOff", cluster="orders", instance="n2"}', value: 1}]}
      - {eval_time: 12m, expr: *firing}
  - name: QuorumlogNodeNotVoting
    interval: 1m
    input_series:
      - {series: 'quorumlog_is_voter{cluster="orders", instance="n1"}', values: '1x4 0x19 1x9'}
    promql_expr_test:
      - {eval_time: 15m, expr: *firing}
      - {eval_time: 21m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogNodeNotVoting", cluster="orders", instance="n1"}', value: 1}]}
      - {eval_time: 26m, expr: *firing}
  - name: QuorumlogNodeRefused
    interval: 1m
    input_series:
      - {series: 'quorumlog_alarm{cluster="orders", instance="n1", alarm="refused"}', values: '0x4 1x9 0x9'}
    promql_expr_test:
      - {eval_time: 5m, expr: *firing}
      - {eval_time: 7m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogNodeRefused", cluster="orders", instance="n1"}', value: 1}]}
      - {eval_time: 16m, expr: *firing}
  - name: QuorumlogKeyMissing
    interval: 1m
    input_series:
      - {series: 'quorumlog_alarm{cluster="orders", instance="n1", alarm="key_missing"}', values: '0x4 1x9 0x9'}
    promql_expr_test:
      - {eval_time: 5m, expr: *firing}
      - {eval_time: 7m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogKeyMissing", cluster="orders", instance="n1"}', value: 1}]}
      - {eval_time: 16m, expr: *firing}
  - name: QuorumlogKeyNotShared
    interval: 1m
    input_series:
      - {series: 'quorumlog_alarm{cluster="orders", instance="n1", alarm="key_not_shared"}', values: '0x4 1x9 0x9'}
    promql_expr_test:
      - {eval_time: 5m, expr: *firing}
      - {eval_time: 7m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogKeyNotShared", cluster="orders", instance="n1"}', value: 1}]}
      - {eval_time: 16m, expr: *firing}
  - name: QuorumlogKeyRotationDue
    interval: 1m
    input_series:
      - {series: 'quorumlog_alarm{cluster="orders", instance="n1", alarm="key_rotation_due"}', values: '0x4 1x9 0x9'}
    promql_expr_test:
      - {eval_time: 5m, expr: *firing}
      - {eval_time: 7m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogKeyRotationDue", cluster="orders"}', value: 1}]}
      - {eval_time: 16m, expr: *firing}
  - name: QuorumlogTableNearlyFull
    interval: 1m
    input_series:
      - {series: 'quorumlog_alarm{cluster="orders", instance="n1", alarm="table_nearly_full"}', values: '0x4 1x9 0x9'}
    promql_expr_test:
      - {eval_time: 5m, expr: *firing}
      - {eval_time: 7m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogTableNearlyFull", cluster="orders"}', value: 1}]}
      - {eval_time: 16m, expr: *firing}
  - name: QuorumlogLogTimeAhead
    interval: 1m
    input_series:
      - {series: 'quorumlog_alarm{cluster="orders", instance="n1", alarm="log_time_ahead"}', values: '0x4 1x9 0x9'}
    promql_expr_test:
      - {eval_time: 9m, expr: *firing}
      - {eval_time: 11m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogLogTimeAhead", cluster="orders"}', value: 1}]}
      - {eval_time: 16m, expr: *firing}
  - name: QuorumlogLeaderChanges
    interval: 1m
    input_series:
      - {series: 'quorumlog_leader_changes_total{cluster="orders", instance="n1"}', values: '1x4 2+1x5 7x30'}
    promql_expr_test:
      - {eval_time: 6m, expr: *firing}
      - {eval_time: 11m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogLeaderChanges", cluster="orders"}', value: 1}]}
      - {eval_time: 30m, expr: *firing}
  - name: QuorumlogReplicationLag
    interval: 1m
    input_series:
      - {series: 'quorumlog_replication_lag_entries{cluster="orders", instance="n1", peer="n2"}', values: '0x4 20000x9 0x9'}
    promql_expr_test:
      - {eval_time: 9m, expr: *firing}
      - {eval_time: 11m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogReplicationLag", cluster="orders", peer="n2"}', value: 1}]}
      - {eval_time: 16m, expr: *firing}
  - name: QuorumlogNodeBehind
    interval: 1m
    input_series:
      - {series: 'quorumlog_is_stale{cluster="orders", instance="n1"}', values: '0x4 1x9 0x9'}
      - {series: 'quorumlog_is_stale{cluster="orders", instance="n2"}', values: '0x30'}
    promql_expr_test:
      - {eval_time: 9m, expr: *firing}
      - {eval_time: 11m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogNodeBehind", cluster="orders", instance="n1"}', value: 1}]}
      - {eval_time: 16m, expr: *firing}
  - name: QuorumlogDiskFull
    interval: 1m
    input_series:
      - {series: 'quorumlog_alarm{cluster="orders", instance="n1", alarm="disk_full"}', values: '0x4 1x9 0x9'}
    promql_expr_test:
      - {eval_time: 4m, expr: *firing}
      - {eval_time: 5m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogDiskFull", cluster="orders", instance="n1"}', value: 1}]}
      - {eval_time: 15m, expr: *firing}
  - name: QuorumlogDiskNearlyFull
    interval: 1m
    input_series:
      - {series: 'quorumlog_disk_free_bytes{cluster="orders", instance="n1"}', values: '50x4 5x9 50x9'}
      - {series: 'quorumlog_disk_size_bytes{cluster="orders", instance="n1"}', values: '100x30'}
    promql_expr_test:
      - {eval_time: 9m, expr: *firing}
      - {eval_time: 11m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogDiskNearlyFull", cluster="orders", instance="n1"}', value: 1}]}
      - {eval_time: 16m, expr: *firing}
  - name: QuorumlogDiskStalled
    interval: 1m
    input_series:
      - {series: 'quorumlog_alarm{cluster="orders", instance="n1", alarm="disk_stalled"}', values: '0x4 1x9 0x9'}
    promql_expr_test:
      - {eval_time: 4m, expr: *firing}
      - {eval_time: 5m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogDiskStalled", cluster="orders", instance="n1"}', value: 1}]}
      - {eval_time: 15m, expr: *firing}
  - name: QuorumlogSlowFsync
    interval: 1m
    input_series:
      - {series: 'quorumlog_fsync_duration_seconds_bucket{cluster="orders", instance="n1", le="0.05"}', values: '0x20 60+60x40'}
      - {series: 'quorumlog_fsync_duration_seconds_bucket{cluster="orders", instance="n1", le="0.25"}', values: '0+60x60'}
      - {series: 'quorumlog_fsync_duration_seconds_bucket{cluster="orders", instance="n1", le="+Inf"}', values: '0+60x60'}
    promql_expr_test:
      - {eval_time: 9m, expr: *firing}
      - {eval_time: 12m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogSlowFsync", cluster="orders", instance="n1"}', value: 1}]}
      - {eval_time: 30m, expr: *firing}
  - name: QuorumlogDamageFound
    interval: 1m
    input_series:
      - {series: 'quorumlog_checksum_failures_total{cluster="orders", instance="n1"}', values: '0x4 1x100'}
    promql_expr_test:
      - {eval_time: 4m, expr: *firing}
      - {eval_time: 6m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogDamageFound", cluster="orders", instance="n1"}', value: 1}]}
      - {eval_time: 70m, expr: *firing}
  - name: QuorumlogDamageStays
    interval: 1m
    input_series:
      - {series: 'quorumlog_damaged_files{cluster="orders", instance="n1"}', values: '0x4 1x14 0x9'}
    promql_expr_test:
      - {eval_time: 14m, expr: *firing}
      - {eval_time: 16m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogDamageStays", cluster="orders", instance="n1"}', value: 1}]}
      - {eval_time: 21m, expr: *firing}
  - name: QuorumlogScrubBehind
    interval: 1m
    input_series:
      - {series: 'quorumlog_scrub_overdue_seconds{cluster="orders", instance="n1"}', values: '0x4 60+60x70'}
    promql_expr_test:
      - {eval_time: 60m, expr: *firing}
      - {eval_time: 70m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogScrubBehind", cluster="orders", instance="n1"}', value: 1}]}
  - name: QuorumlogTransactionOpen
    interval: 1m
    input_series:
      - {series: 'quorumlog_kafka_oldest_transaction_seconds{cluster="orders", instance="n1"}', values: '0+60x9 0x5'}
    promql_expr_test:
      - {eval_time: 6m, expr: *firing}
      - {eval_time: 8m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogTransactionOpen", cluster="orders"}', value: 1}]}
      - {eval_time: 12m, expr: *firing}
  - name: QuorumlogOverloaded
    interval: 1m
    input_series:
      - {series: 'quorumlog_alarm{cluster="orders", instance="n1", alarm="overloaded"}', values: '0x4 1x9 0x9'}
    promql_expr_test:
      - {eval_time: 9m, expr: *firing}
      - {eval_time: 11m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogOverloaded", cluster="orders", instance="n1"}', value: 1}]}
      - {eval_time: 16m, expr: *firing}
  - name: QuorumlogLoopBlocked
    interval: 1m
    input_series:
      - {series: 'quorumlog_alarm{cluster="orders", instance="n1", alarm="loop_blocked"}', values: '0x4 1x9 0x9'}
    promql_expr_test:
      - {eval_time: 4m, expr: *firing}
      - {eval_time: 5m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogLoopBlocked", cluster="orders", instance="n1"}', value: 1}]}
      - {eval_time: 15m, expr: *firing}
  - name: QuorumlogTaskFailed
    interval: 1m
    input_series:
      - {series: 'quorumlog_alarm{cluster="orders", instance="n1", alarm="task_failed"}', values: '0x4 1x9 0x9'}
    promql_expr_test:
      - {eval_time: 4m, expr: *firing}
      - {eval_time: 5m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogTaskFailed", cluster="orders", instance="n1"}', value: 1}]}
      - {eval_time: 15m, expr: *firing}
  - name: QuorumlogFewDescriptors
    interval: 1m
    input_series:
      - {series: 'process_open_fds{cluster="orders", job="quorumlog", instance="n1"}', values: '10x4 90x9 10x9'}
      - {series: 'process_max_fds{cluster="orders", job="quorumlog", instance="n1"}', values: '100x30'}
    promql_expr_test:
      - {eval_time: 9m, expr: *firing}
      - {eval_time: 11m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogFewDescriptors", cluster="orders", instance="n1"}', value: 1}]}
      - {eval_time: 16m, expr: *firing}
  - name: QuorumlogCertificateExpires
    interval: 1m
    input_series:
      - {series: 'quorumlog_tls_certificate_expires_at_timestamp_seconds{cluster="orders", instance="n1"}', values: '1210200x20 9999999x9'}
    promql_expr_test:
      - {eval_time: 14m, expr: *firing}
      - {eval_time: 17m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogCertificateExpires", cluster="orders", instance="n1"}', value: 1}]}
      - {eval_time: 22m, expr: *firing}
  - name: QuorumlogGroupLagGrows
    interval: 1m
    input_series:
      - {series: 'quorumlog_group_lag_records{cluster="orders", instance="n1", group="billing", topic="a"}', values: '0+100x40 0x20'}
      - {series: 'quorumlog_group_lag_records{cluster="orders", instance="n2", group="billing", topic="a"}', values: '0x60'}
      - {series: 'quorumlog_is_leader{cluster="orders", instance="n1"}', values: '1x60'}
      - {series: 'quorumlog_is_leader{cluster="orders", instance="n2"}', values: '0x60'}
      - {series: 'quorumlog_records_in_total{cluster="orders", instance="n1", topic="a"}', values: '0+100x60'}
    promql_expr_test:
      - {eval_time: 24m, expr: *firing}
      - {eval_time: 28m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogGroupLagGrows", cluster="orders", group="billing"}', value: 1}]}
      - {eval_time: 42m, expr: *firing}
  - name: QuorumlogJobsGivenUp
    interval: 1m
    input_series:
      - {series: 'quorumlog_queue_given_up_total{cluster="orders", instance="n1", group="mail", reason="dead"}', values: '0x4 2x30'}
      - {series: 'quorumlog_queue_given_up_total{cluster="orders", instance="n1", group="other", reason="dead"}', values: '5x30'}
    promql_expr_test:
      - {eval_time: 4m, expr: *firing}
      - {eval_time: 6m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogJobsGivenUp", cluster="orders", group="mail"}', value: 1}]}
      - {eval_time: 21m, expr: *firing}
  - name: QuorumlogJobsDeleted
    interval: 1m
    input_series:
      - {series: 'quorumlog_cleaner_deleted_jobs_total{cluster="orders", instance="n1"}', values: '0x4 2x30'}
    promql_expr_test:
      - {eval_time: 4m, expr: *firing}
      - {eval_time: 6m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogJobsDeleted", cluster="orders"}', value: 1}]}
      - {eval_time: 25m, expr: *firing}
  - name: QuorumlogQueueStopped
    interval: 1m
    input_series:
      - {series: 'quorumlog_queue_stopped{cluster="orders", instance="n1", group="mail"}', values: '0x4 1x5 0x10'}
      - {series: 'quorumlog_queue_stopped{cluster="orders", instance="n1", group="other"}', values: '0x4 1 0x15'}
    promql_expr_test:
      - {eval_time: 6m, expr: *firing}
      - {eval_time: 8m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogQueueStopped", cluster="orders", group="mail"}', value: 1}]}
      - {eval_time: 13m, expr: *firing}
  - name: QuorumlogCleanerFails
    interval: 1m
    input_series:
      - {series: 'quorumlog_cleaner_failures_total{cluster="orders", instance="n1"}', values: '0x4 0+1x20 20x80'}
    promql_expr_test:
      - {eval_time: 8m, expr: *firing}
      - {eval_time: 20m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogCleanerFails", cluster="orders"}', value: 1}]}
      - {eval_time: 90m, expr: *firing}
  - name: QuorumlogTieringFails
    interval: 1m
    input_series:
      - {series: 'quorumlog_alarm{cluster="orders", instance="n1", alarm="tiering_failed"}', values: '0x4 1x9 0x9'}
    promql_expr_test:
      - {eval_time: 9m, expr: *firing}
      - {eval_time: 11m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogTieringFails", cluster="orders", instance="n1"}', value: 1}]}
      - {eval_time: 16m, expr: *firing}
  - name: QuorumlogObjectDamaged
    interval: 1m
    input_series:
      - {series: 'quorumlog_alarm{cluster="orders", instance="n1", alarm="object_damaged"}', values: '0x4 1x9 0x9'}
      - {series: 'quorumlog_alarm{cluster="orders", instance="n2", alarm="object_damaged"}', values: '0x23'}
    promql_expr_test:
      - {eval_time: 5m, expr: *firing}
      - {eval_time: 7m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogObjectDamaged", cluster="orders"}', value: 1}]}
      - {eval_time: 16m, expr: *firing}
  - name: QuorumlogNoLeader, when no node answers
    interval: 1m
    input_series:
      - {series: 'up{cluster="orders", job="quorumlog", instance="n1"}', values: '0x9'}
    promql_expr_test:
      - {eval_time: 1m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogNoLeader", cluster="orders"}', value: 1}]}
  - name: QuorumlogNoSpareNode, but not while a fourth node copies the log
    interval: 1m
    input_series:
      - {series: 'quorumlog_is_voter{cluster="orders", instance="n1"}', values: '1x30'}
      - {series: 'quorumlog_is_voter{cluster="orders", instance="n2"}', values: '1x30'}
      - {series: 'quorumlog_is_voter{cluster="orders", instance="n3"}', values: '1x30'}
      - {series: 'quorumlog_is_voter{cluster="orders", instance="n4"}', values: '0x30'}
      - {series: 'quorumlog_members{cluster="orders", instance="n1"}', values: '4x30'}
      - {series: 'quorumlog_voters{cluster="orders", instance="n1"}', values: '3x30'}
    promql_expr_test:
      - {eval_time: 9m, expr: *firing}
  - name: QuorumlogGroupLagGrows, but not for a group that keeps up with more and more records
    interval: 1m
    input_series:
      - {series: 'quorumlog_group_lag_records{cluster="orders", instance="n1", group="billing", topic="a"}', values: '5000+10x120'}
      - {series: 'quorumlog_is_leader{cluster="orders", instance="n1"}', values: '1x120'}
      - {series: 'quorumlog_records_in_total{cluster="orders", instance="n1", topic="a"}', values: '0+60000x120'}
    promql_expr_test:
      - {eval_time: 60m, expr: *firing}
  - name: QuorumlogJobsGivenUp, but not for those of yesterday, nor when a topic leaves the queue
    interval: 1m
    input_series:
      - {series: 'quorumlog_queue_given_up_total{cluster="orders", instance="n1", group="mail", reason="dead"}', values: '500x20 400x40'}
      - {series: 'quorumlog_queue_given_up_total{cluster="orders", instance="n2", group="mail", reason="dead"}', values: '_x10 300 500x9 400x40'}
    promql_expr_test:
      - {eval_time: 13m, expr: *firing}
      - {eval_time: 25m, expr: *firing}
  - name: QuorumlogDamageFound, also for what a node finds while it starts
    interval: 1m
    input_series:
      - {series: 'quorumlog_checksum_failures_total{cluster="orders", instance="n1"}', values: '2x100'}
    promql_expr_test:
      - {eval_time: 6m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogDamageFound", cluster="orders", instance="n1"}', value: 1}]}
      - {eval_time: 70m, expr: *firing}
