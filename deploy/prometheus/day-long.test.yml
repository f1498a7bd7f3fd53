# The cases of quorumlog.test.yml that last a day. promtool evaluates every rule at every step, and a file
# has one step size, so these have a file with longer steps.
rule_files: [quorumlog.rules.yml]
evaluation_interval: 10m

tests:
  - name: QuorumlogNoLeader, for a day after the last node has left service discovery
    interval: 1m
    input_series:
      - {series: 'up{cluster="orders", job="quorumlog", instance="n1"}', values: '1x4 stale'}
      - {series: 'quorumlog_has_leader{cluster="orders", instance="n1"}', values: '1x4 stale'}
      - {series: 'up{cluster="billing", job="quorumlog", instance="n1"}', values: '1x1500'}
      - {series: 'quorumlog_has_leader{cluster="billing", instance="n1"}', values: '1x1500'}
    promql_expr_test:
      - {eval_time: 24h, expr: &firing 'count by (alertname, cluster, instance, peer, group) (ALERTS{alertstate="firing"})', exp_samples: [{labels: '{alertname="QuorumlogNoLeader", cluster="orders"}', value: 1}]}
      - {eval_time: 24h10m, expr: *firing}
  - name: QuorumlogVersionsDiffer
    interval: 1m
    input_series:
      - {series: 'quorumlog_build_info{cluster="orders", instance="n1", version="0.1.0"}', values: '1x1600'}
      - {series: 'quorumlog_build_info{cluster="orders", instance="n2", version="0.2.0"}', values: '1x1500 stale'}
    promql_expr_test:
      - {eval_time: 23h, expr: *firing}
      - {eval_time: 24h10m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogVersionsDiffer", cluster="orders"}', value: 1}]}
      - {eval_time: 25h10m, expr: *firing}
  - name: QuorumlogRedactionWaits
    interval: 1m
    input_series:
      - {series: 'quorumlog_redacted_records{cluster="orders", instance="n1"}', values: '1x1500 0x20'}
    promql_expr_test:
      - {eval_time: 23h, expr: *firing}
      - {eval_time: 24h10m, expr: *firing, exp_samples: [{labels: '{alertname="QuorumlogRedactionWaits", cluster="orders"}', value: 1}]}
      - {eval_time: 25h10m, expr: *firing}
