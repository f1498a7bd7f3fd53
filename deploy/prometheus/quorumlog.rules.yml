# Made by `quorumlog generate alerts`: change command/generate/alerts.py, not this file.
groups:
  - name: quorumlog.recorded
    rules:
      - record: 'instance:quorumlog_fsync_duration_seconds:p99'
        expr: |-
          histogram_quantile(0.99,
            sum by (cluster, instance, le) (rate(quorumlog_fsync_duration_seconds_bucket[5m])))
      - record: 'cluster:quorumlog_append_duration_seconds:p99'
        expr: |-
          histogram_quantile(0.99,
            sum by (cluster, le) (rate(quorumlog_append_duration_seconds_bucket[5m])))
      - record: 'topic:quorumlog_records_in:rate5m'
        expr: 'max by (cluster, topic) (rate(quorumlog_records_in_total[5m]))'
      - record: 'group:quorumlog_group_lag_records:sum'
        expr: |-
          sum by (cluster, group) (
            quorumlog_group_lag_records and on (cluster, instance) quorumlog_is_leader == 1)
      - record: 'group:quorumlog_records_in:rate5m'
        expr: |-
          sum by (cluster, group) (
            (quorumlog_group_lag_records and on (cluster, instance) quorumlog_is_leader == 1) * 0
            + on (cluster, topic) group_left () topic:quorumlog_records_in:rate5m)
  - name: quorumlog.cluster
    rules:
      - alert: QuorumlogNoLeader
        expr: |-
          (max by (cluster) (quorumlog_has_leader)
            or max by (cluster) (up{job="quorumlog"}) * 0) == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: 'No node leads, so all writes fail'
          description: 'No node of {{ $labels.cluster }} that answers knows a leader. Committed records can still be read.'
          runbook: 'docs/runbooks.md#quorumlognoleader'
      - alert: QuorumlogNodeDown
        expr: 'up{job="quorumlog"} == 0'
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} does not answer'
          description: 'Prometheus has not reached {{ $labels.instance }} for two minutes.'
          runbook: 'docs/runbooks.md#quorumlognodedown'
      - alert: QuorumlogNoSpareNode
        expr: |-
          sum by (cluster) (quorumlog_is_voter) <= floor(max by (cluster) (quorumlog_voters) / 2) + 1
            and max by (cluster) (quorumlog_voters) > 2
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'If one more node fails, all writes fail'
          description: 'Only {{ $value }} nodes of {{ $labels.cluster }} vote: a bare majority, or less.'
          runbook: 'docs/runbooks.md#quorumlognosparenode'
      - alert: QuorumlogNodeCutOff
        expr: 'quorumlog_has_leader == 0 and on (cluster) max by (cluster) (quorumlog_has_leader) == 1'
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} does not hear the leader'
          description: 'The other nodes have a leader. {{ $labels.instance }} serves neither writes nor current reads.'
          runbook: 'docs/runbooks.md#quorumlognodecutoff'
      - alert: QuorumlogNodeNotVoting
        expr: 'quorumlog_is_voter == 0'
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} does not vote'
          description: 'Its copies do not count towards a majority: it has to be added, or has not caught up.'
          runbook: 'docs/runbooks.md#quorumlognodenotvoting'
      - alert: QuorumlogNodeRefused
        expr: 'quorumlog_alarm{alarm="refused"} == 1'
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'The other nodes refuse {{ $labels.instance }}'
          description: 'It is not a member, or its directory has forgotten what it confirmed.'
          runbook: 'docs/runbooks.md#quorumlognoderefused'
      - alert: QuorumlogKeyMissing
        expr: 'quorumlog_alarm{alarm="key_missing"} == 1'
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} lacks the encryption key'
          description: 'It stores its copies, but it can neither serve new records nor lead.'
          runbook: 'docs/runbooks.md#quorumlogkeymissing'
      - alert: QuorumlogKeyNotShared
        expr: 'quorumlog_alarm{alarm="key_not_shared"} == 1'
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} cannot begin to encrypt'
          description: 'A member lacks the key or does not respond. New records are refused, or stored plain.'
          runbook: 'docs/runbooks.md#quorumlogkeynotshared'
      - alert: QuorumlogKeyRotationDue
        expr: 'max by (cluster) (quorumlog_alarm{alarm="key_rotation_due"}) == 1'
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: The encryption key is due for rotation
          description: It has used a quarter of the encryptions that are safe with one key.
          runbook: 'docs/runbooks.md#quorumlogkeyrotationdue'
      - alert: QuorumlogTableNearlyFull
        expr: 'max by (cluster) (quorumlog_alarm{alarm="table_nearly_full"}) == 1'
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'A table of the cluster''s state is 80% full'
          description: 'New entries are refused at its limit. `quorumlog doctor` names the table.'
          runbook: 'docs/runbooks.md#quorumlogtablenearlyfull'
      - alert: QuorumlogLogTimeAhead
        expr: 'max by (cluster) (quorumlog_alarm{alarm="log_time_ahead"}) == 1'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The log''s time is ahead of the clocks'
          description: 'New records of {{ $labels.cluster }} get an append time in the future, and do not expire by age.'
          runbook: 'docs/runbooks.md#quorumloglogtimeahead'
      - alert: QuorumlogLeaderChanges
        expr: 'max by (cluster) (increase(quorumlog_leader_changes_total[15m])) > 3'
        labels:
          severity: warning
        annotations:
          summary: The leader changes again and again
          description: '{{ $value | humanize }} changes in 15 minutes. Writes wait for each election.'
          runbook: 'docs/runbooks.md#quorumlogleaderchanges'
      - alert: QuorumlogReplicationLag
        expr: 'max by (cluster, peer) (quorumlog_replication_lag_entries) > 10000'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.peer }} lacks many entries'
          description: '{{ $labels.peer }} lacks {{ $value | humanize }} entries that the leader has. The loss of another node may stop writes.'
          runbook: 'docs/runbooks.md#quorumlogreplicationlag'
      - alert: QuorumlogNodeBehind
        expr: 'quorumlog_is_stale == 1 and on (cluster) min by (cluster) (quorumlog_is_stale) == 0'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} is not fit to serve reads'
          description: It lags behind the leader or cannot reach it. Clients read from the other nodes.
          runbook: 'docs/runbooks.md#quorumlognodebehind'
      - alert: QuorumlogVersionsDiffer
        expr: 'count by (cluster) (count by (cluster, version) (quorumlog_build_info)) > 1'
        for: 1d
        labels:
          severity: info
        annotations:
          summary: The nodes run different versions
          description: '{{ $labels.cluster }} has run {{ $value }} versions for a day: an upgrade is not finished.'
          runbook: 'docs/runbooks.md#quorumlogversionsdiffer'
  - name: quorumlog.hosts
    rules:
      - alert: QuorumlogDiskFull
        expr: 'quorumlog_alarm{alarm="disk_full"} == 1'
        labels:
          severity: critical
        annotations:
          summary: 'The disk of {{ $labels.instance }} is full'
          description: 'It refuses writes until there is room. Reads go on, and nothing is lost.'
          runbook: 'docs/runbooks.md#quorumlogdiskfull'
      - alert: QuorumlogDiskNearlyFull
        expr: 'quorumlog_disk_free_bytes / quorumlog_disk_size_bytes < 0.1'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The disk of {{ $labels.instance }} is nearly full'
          description: 'Only {{ $value | humanizePercentage }} of it is free.'
          runbook: 'docs/runbooks.md#quorumlogdisknearlyfull'
      - alert: QuorumlogDiskStalled
        expr: 'quorumlog_alarm{alarm="disk_stalled"} == 1'
        labels:
          severity: critical
        annotations:
          summary: 'The disk of {{ $labels.instance }} does not answer'
          description: 'A sync of its log has not returned for seconds. A leader hands over, if the others can go on.'
          runbook: 'docs/runbooks.md#quorumlogdiskstalled'
      - alert: QuorumlogSlowFsync
        expr: 'instance:quorumlog_fsync_duration_seconds:p99 > 0.1'
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'The disk of {{ $labels.instance }} is slow'
          description: 'One sync in a hundred takes {{ $value | humanizeDuration }} or more. Every write waits for syncs.'
          runbook: 'docs/runbooks.md#quorumlogslowfsync'
      - alert: QuorumlogDamageFound
        expr: |-
          increase(quorumlog_checksum_failures_total[1h]) > 0
            or quorumlog_checksum_failures_total > 0 unless quorumlog_checksum_failures_total offset 1h
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} has found damaged data'
          description: 'It never serves such data, and fetches a good copy from another node. Its disk may be failing.'
          runbook: 'docs/runbooks.md#quorumlogdamagefound'
      - alert: QuorumlogDamageStays
        expr: 'quorumlog_damaged_files > 0'
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.instance }} cannot repair its data'
          description: '{{ $value }} damaged files have no good copy on any node that it reaches.'
          runbook: 'docs/runbooks.md#quorumlogdamagestays'
      - alert: QuorumlogScrubBehind
        expr: 'quorumlog_scrub_overdue_seconds > 0'
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} verifies its files too slowly'
          description: 'No scrub has completed for 1.2 times log.scrub_period, so corruption can go unnoticed for longer.'
          runbook: 'docs/runbooks.md#quorumlogscrubbehind'
      - alert: QuorumlogOverloaded
        expr: 'quorumlog_alarm{alarm="overloaded"} == 1'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} hears the others too late'
          description: 'This machine or another one has too little processor time, or the network is slow.'
          runbook: 'docs/runbooks.md#quorumlogoverloaded'
      - alert: QuorumlogLoopBlocked
        expr: 'quorumlog_alarm{alarm="loop_blocked"} == 1'
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} stood still'
          description: Its event loop did not run for a second or more. A leader that stands still is replaced.
          runbook: 'docs/runbooks.md#quorumlogloopblocked'
      - alert: QuorumlogFewDescriptors
        expr: 'process_open_fds{job="quorumlog"} / process_max_fds{job="quorumlog"} > 0.8'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} runs out of file descriptors'
          description: '{{ $value | humanizePercentage }} of them are in use. At the limit, new connections fail.'
          runbook: 'docs/runbooks.md#quorumlogfewdescriptors'
      - alert: QuorumlogCertificateExpires
        expr: 'quorumlog_tls_certificate_expires_at_timestamp_seconds - time() < 14 * 86400'
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The certificate of {{ $labels.instance }} expires soon'
          description: 'It is valid for another {{ $value | humanizeDuration }}. Then no client and no node can connect.'
          runbook: 'docs/runbooks.md#quorumlogcertificateexpires'
  - name: quorumlog.work
    rules:
      - alert: QuorumlogGroupLagGrows
        expr: |-
          group:quorumlog_group_lag_records:sum > 1000
            and group:quorumlog_group_lag_records:sum > 60 * group:quorumlog_records_in:rate5m
            and deriv(group:quorumlog_group_lag_records:sum[15m]) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'Group {{ $labels.group }} falls behind'
          description: 'It lacks {{ $value | humanize }} records, more than come in a minute, and the number grows.'
          runbook: 'docs/runbooks.md#quorumloggrouplaggrows'
      - alert: QuorumlogJobsGivenUp
        expr: |-
          sum by (cluster, group) (
            max by (cluster, group, reason) (quorumlog_queue_given_up_total)
            - max by (cluster, group, reason) (min_over_time(quorumlog_queue_given_up_total[15m]))) > 0
        labels:
          severity: warning
        annotations:
          summary: 'Queue {{ $labels.group }} gives up jobs'
          description: '{{ $value | humanize }} jobs failed too often or became too old in the last 15 minutes.'
          runbook: 'docs/runbooks.md#quorumlogjobsgivenup'
      - alert: QuorumlogCleanerFails
        expr: |-
          sum by (cluster) (increase(quorumlog_cleaner_failures_total[1h])) > 5
          or max by (cluster) (quorumlog_alarm{alarm="cleaner_blocked"}) > 0
        labels:
          severity: warning
        annotations:
          summary: Topics are not cleaned
          description: 'Compaction or retention of {{ $labels.cluster }} fails again and again, so its disks fill up.'
          runbook: 'docs/runbooks.md#quorumlogcleanerfails'
      - alert: QuorumlogRedactionWaits
        expr: 'max by (cluster) (quorumlog_redacted_records) > 0'
        for: 1d
        labels:
          severity: warning
        annotations:
          summary: Redacted records are still on disks
          description: '{{ $value }} redacted records cannot be read any more, but their bytes are still there after a day.'
          runbook: 'docs/runbooks.md#quorumlogredactionwaits'
