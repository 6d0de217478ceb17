# Alerts for Concord. Each one has an entry in docs/runbook.md: what it means, what to look at, what to do.
#
# Nodes with the same labels `cluster`, `namespace` and `job` are one cluster; missing labels count as equal. Every member
# exports the metrics of the cluster, so they are aggregated with `max`. Each window has at least 5 minutes, and so contains
# several samples even if Prometheus scrapes once a minute. Alerts on counters fire at a single event.

groups:
  - name: concord-availability
    rules:
      # The number of nodes that respond. If none does, no other alert has data. A removed target counts as 0 for an hour.
      - alert: ConcordDown
        expr: |
          sum by (cluster, namespace, job) (
            (up and on (cluster, namespace, job, instance) concord:targets)
            or on (cluster, namespace, job, instance) 0 * max_over_time(concord:targets[1h])
          ) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'No node of {{ $labels.job }} responds'
          runbook: docs/runbook.md#concorddown

      - alert: ConcordNoLeader
        expr: max by (cluster, namespace, job) (concord_raft_has_leader) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'No node of {{ $labels.job }} knows a leader: writes fail'
          runbook: docs/runbook.md#concordnoleader

      - alert: ConcordInsufficientMembers
        expr: max by (cluster, namespace, job) (concord_raft_failures_tolerated) < 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.job }} has lost the majority of its voters: writes fail'
          runbook: docs/runbook.md#concordinsufficientmembers

      # Clusters of one or two voters never tolerate a failure.
      - alert: ConcordFaultToleranceLost
        expr: |
          max by (cluster, namespace, job) (concord_raft_failures_tolerated) == 0
          and max by (cluster, namespace, job) (concord_raft_members{role="voter"}) > 2
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'One more failure stops all writes of {{ $labels.job }}'
          runbook: docs/runbook.md#concordfaulttolerancelost

      # The autopilot takes the votes of instances that are gone, so ConcordFaultToleranceLost does not see them.
      - alert: ConcordTooFewInstances
        expr: |
          max by (cluster, namespace, job) (concord_autopilot_failures_tolerated) == 0
          and max by (cluster, namespace, job) (concord_raft_members{role="voter"}) < 3
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.job }} has fewer than three instances that can vote: one failure stops all writes'
          runbook: docs/runbook.md#concordtoofewinstances

      - alert: ConcordAutopilotBlocked
        expr: max by (cluster, namespace, job) (concord_autopilot_blocked) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'The autopilot of {{ $labels.job }} cannot complete its step'
          runbook: docs/runbook.md#concordautopilotblocked

      - alert: ConcordHandoverFailed
        expr: sum by (cluster, namespace, job) (increase(concord_autopilot_failed_handovers_total[1h])) > 0
        labels: { severity: warning }
        annotations:
          summary: 'An instance of {{ $labels.job }} stopped before it had handed its vote over'
          runbook: docs/runbook.md#concordhandoverfailed

      - alert: ConcordNodeDown
        expr: up == 0 and on (cluster, namespace, job, instance) concord:targets
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'Prometheus cannot read the metrics of {{ $labels.instance }}'
          runbook: docs/runbook.md#concordnodedown

      - alert: ConcordNodeCutOff
        expr: |
          concord_raft_has_leader == 0
          and on (cluster, namespace, job) max by (cluster, namespace, job) (concord_raft_has_leader) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} does not reach the leader of {{ $labels.job }}: its calls fail'
          runbook: docs/runbook.md#concordnodecutoff

      # Every member counts every change, so `max` counts each once.
      - alert: ConcordLeaderFlapping
        expr: max by (cluster, namespace, job) (increase(concord_raft_leader_changes_total[15m])) > 3
        labels: { severity: warning }
        annotations:
          summary: 'Leadership of {{ $labels.job }} has changed {{ $value | printf "%.0f" }} times in 15 minutes'
          runbook: docs/runbook.md#concordleaderflapping

      # Two node ids within 10 minutes, for 15 minutes: an address that one node has taken over from another causes no alert.
      - alert: ConcordNodesShareTarget
        expr: |
          count by (cluster, namespace, job, instance) (
            count by (cluster, namespace, job, instance, node_id) (count_over_time(concord_build_info[10m]))
          ) > 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'Several nodes respond as {{ $labels.instance }}: all metrics of {{ $labels.job }} are wrong'
          runbook: docs/runbook.md#concordnodessharetarget

      - alert: ConcordVersionsDiffer
        expr: count by (cluster, namespace, job) (count by (cluster, namespace, job, version) (concord_build_info)) > 1
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: 'Nodes of {{ $labels.job }} have run {{ $value }} versions for an hour'
          runbook: docs/runbook.md#concordversionsdiffer

  - name: concord-calls
    rules:
      - alert: ConcordCallsFailing
        expr: sum by (cluster, namespace, job, code) (increase(concord_request_errors_total{type="server"}[5m])) > 0
        labels: { severity: warning }
        annotations:
          summary: 'Calls of {{ $labels.job }} have failed with {{ $labels.code }}'
          runbook: docs/runbook.md#concordcallsfailing

      - alert: ConcordManyCallsFailing
        expr: cluster:concord_request_errors:ratio_rate5m > 0.05
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: '{{ $value | humanizePercentage }} of the calls of {{ $labels.job }} fail'
          runbook: docs/runbook.md#concordmanycallsfailing

      - alert: ConcordProposalsFailing
        expr: |
          sum by (cluster, namespace, job) (rate(concord_raft_proposals_total{outcome="unknown"}[5m]))
          / sum by (cluster, namespace, job) (rate(concord_raft_proposals_total[5m])) > 0.01
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: 'The outcome of {{ $value | humanizePercentage }} of the writes of {{ $labels.job }} is unknown'
          runbook: docs/runbook.md#concordproposalsfailing

      - alert: ConcordHighLatency
        expr: cluster_operation:concord_request_duration_seconds:p99_5m{operation="get"} > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'One of a hundred gets of {{ $labels.job }} takes {{ $value | humanizeDuration }} or longer'
          runbook: docs/runbook.md#concordhighlatency

      - alert: ConcordSlowCommit
        expr: |
          histogram_quantile(0.99, sum by (cluster, namespace, job, le) (
            rate(concord_raft_commit_duration_seconds_bucket[5m])
          )) > 0.25
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'One of a hundred entries of {{ $labels.job }} takes {{ $value | humanizeDuration }} or longer to be committed'
          runbook: docs/runbook.md#concordslowcommit

      # Both figures are from the same node, because a member that is cut off still reaches itself.
      - alert: ConcordFollowerLagging
        expr: |
          max by (cluster, namespace, job, member) (
            concord_member_lag_entries and concord_member_reachable == 1
          ) > 1000
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'Member {{ $labels.member }} of {{ $labels.job }} is {{ $value }} entries behind'
          runbook: docs/runbook.md#concordfollowerlagging

      - alert: ConcordWatchLagging
        expr: min by (cluster, namespace, job, instance) (concord_watch_history_left_ratio) < 0.25
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'A watch on {{ $labels.instance }} is about to miss changes'
          runbook: docs/runbook.md#concordwatchlagging

  - name: concord-machine
    rules:
      - alert: ConcordSlowFsync
        expr: |
          histogram_quantile(0.99, sum by (cluster, namespace, job, instance, le) (
            rate(concord_wal_fsync_duration_seconds_bucket[5m])
          )) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'One of a hundred writes to the disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} or longer'
          runbook: docs/runbook.md#concordslowfsync

      # Half of the default of raft.electionTimeoutMs. Shorter stalls, such as those at a start, are harmless.
      - alert: ConcordEventLoopBlocked
        expr: max without (quantile) (max_over_time(concord_event_loop_delay_seconds[5m])) > 0.5
        labels: { severity: warning }
        annotations:
          summary: 'The event loop of {{ $labels.instance }} was blocked for {{ $value | humanizeDuration }}'
          runbook: docs/runbook.md#concordeventloopblocked

      - alert: ConcordHighMemory
        expr: max by (cluster, namespace, job) (concord_store_memory_bytes) > 1073741824
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'The store of {{ $labels.job }} uses {{ $value | humanize1024 }}B of memory on each node'
          runbook: docs/runbook.md#concordhighmemory

      - alert: ConcordMemoryFillingUp
        expr: max by (cluster, namespace, job) (concord_memory_used_bytes / concord_memory_quota_bytes) >= 0.8
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'The store of {{ $labels.job }} uses {{ $value | humanizePercentage }} of its memory quota'
          runbook: docs/runbook.md#concordmemoryfillingup

      - alert: ConcordMemoryFull
        expr: max by (cluster, namespace, job) (concord_memory_used_bytes / concord_memory_quota_bytes) >= 0.99
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.job }} refuses writes that add data: its memory quota is reached'
          runbook: docs/runbook.md#concordmemoryfull

      # A node without a data directory exports 0 for both.
      - alert: ConcordDiskFillingUp
        expr: |
          concord_disk_free_bytes / concord_disk_size_bytes < 0.1
          or (
            predict_linear(concord_disk_free_bytes[1h], 4 * 3600) < 0
            and concord_disk_free_bytes / concord_disk_size_bytes < 0.4
          )
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'The volume of {{ $labels.instance }} is nearly full, or will be within four hours'
          runbook: docs/runbook.md#concorddiskfillingup

      - alert: ConcordStorageFull
        expr: concord_storage_full == 1
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} refuses writes: its volume is full'
          runbook: docs/runbook.md#concordstoragefull

      - alert: ConcordClockSkew
        expr: max by (cluster, namespace, job, member) (abs(concord_clock_skew_seconds)) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'The clock of {{ $labels.member }} is {{ $value | humanizeDuration }} away from that of another member'
          runbook: docs/runbook.md#concordclockskew

  - name: concord-safety
    rules:
      - alert: ConcordStateDiverged
        expr: max by (cluster, namespace, job) (increase(concord_state_divergences_total[1h])) > 0
        labels: { severity: critical }
        annotations:
          summary: 'Voters of {{ $labels.job }} have different states'
          runbook: docs/runbook.md#concordstatediverged

      # The processes serve again by themselves, so no other alert reports the loss.
      - alert: ConcordHistoryLost
        expr: max by (cluster, namespace, job) (increase(concord_node_restarts_total{reason="history-lost"}[1h])) > 0
        labels: { severity: critical }
        annotations:
          summary: 'PostgreSQL has lost acknowledged writes of {{ $labels.job }}'
          runbook: docs/runbook.md#concordhistorylost

      # For daily backups. Each node exports only its own ones; those of a removed node count for a week.
      - alert: ConcordBackupStale
        expr: |
          time() - max by (cluster, namespace, job, target) (
            max_over_time(concord_backup_last_success_timestamp_seconds[7d])
          ) > 26 * 3600
        labels: { severity: warning }
        annotations:
          summary: 'The last good backup of {{ $labels.job }} to {{ $labels.target }} is {{ $value | humanizeDuration }} old'
          runbook: docs/runbook.md#concordbackupstale

      # Without a success there is no series that could become stale. A restart moves the due time, so earlier ones count.
      - alert: ConcordBackupNeverSucceeded
        expr: |
          time() - min by (cluster, namespace, job, target) (
            min_over_time(concord_backup_first_due_timestamp_seconds[7d])
          ) > 3600
          and max by (cluster, namespace, job, target) (
            max_over_time(concord_backup_last_success_timestamp_seconds[7d])
            or 0 * concord_backup_first_due_timestamp_seconds
          ) == 0
        labels: { severity: critical }
        annotations:
          summary: 'Backups of {{ $labels.job }} to {{ $labels.target }} are scheduled, but none has succeeded'
          runbook: docs/runbook.md#concordbackupneversucceeded

      - alert: ConcordBackupFailed
        expr: increase(concord_backup_failures_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: 'A backup on {{ $labels.instance }} has failed'
          runbook: docs/runbook.md#concordbackupfailed

      - alert: ConcordBackupDamaged
        expr: min by (cluster, namespace, job, target) (concord_backup_verified) == 0
        labels: { severity: critical }
        annotations:
          summary: 'A backup of {{ $labels.job }} at {{ $labels.target }} is damaged'
          runbook: docs/runbook.md#concordbackupdamaged

      - alert: ConcordHistoryForked
        expr: max by (cluster, namespace, job) (concord_backup_forked) == 1
        labels: { severity: critical }
        annotations:
          summary: 'The history of {{ $labels.job }} has forked, and an operator must choose'
          runbook: docs/runbook.md#concordhistoryforked

      # Only with `afterChangeMs`. One member makes these backups, and the others export 0.
      - alert: ConcordChangesUnsaved
        expr: max by (cluster, namespace, job) (concord_backup_unsaved_age_seconds) > 900
        labels: { severity: warning }
        annotations:
          summary: 'A change of {{ $labels.job }} has been in no backup for {{ $value | humanizeDuration }}'
          runbook: docs/runbook.md#concordchangesunsaved

      - alert: ConcordLastBackupTooSlow
        expr: |
          max by (cluster, namespace, job) (
            concord_backup_closing_estimate_seconds / concord_backup_closing_limit_seconds
          ) > 0.5
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'A last backup of {{ $labels.job }} would take {{ $value | humanizePercentage }} of the time for closing'
          runbook: docs/runbook.md#concordlastbackuptooslow

      - alert: ConcordCertificateExpiring
        expr: concord_tls_not_after_timestamp_seconds - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: 'The certificate of {{ $labels.instance }} for {{ $labels.cert }} expires in {{ $value | humanizeDuration }}'
          runbook: docs/runbook.md#concordcertificateexpiring

      - alert: ConcordAuditSpaceLow
        expr: concord_audit_space_low == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'The audit log of {{ $labels.instance }} is running out of space'
          runbook: docs/runbook.md#concordauditspacelow

      - alert: ConcordAuditBlocked
        expr: concord_audit_blocked == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} cannot write its audit log'
          runbook: docs/runbook.md#concordauditblocked

      - alert: ConcordAuditEntriesLost
        expr: increase(concord_audit_dropped_total[1h]) > 0
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} has lost entries of the audit log'
          runbook: docs/runbook.md#concordauditentrieslost

      - alert: ConcordPluginFailing
        expr: sum by (cluster, namespace, job, plugin) (increase(concord_plugin_failures_total[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: 'The plugin {{ $labels.plugin }} of {{ $labels.job }} has thrown errors'
          runbook: docs/runbook.md#concordpluginfailing

  # For the plugin `coordination`. A member that lags exports an older record of a schedule, so the latest time counts.
  - name: concord-coordination
    rules:
      - alert: ConcordScheduleOverdue
        expr: |
          time() - max by (cluster, namespace, job, schedule) (
            concord_coordination_schedule_next_run_timestamp_seconds
          ) > 300
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'The schedule {{ $labels.schedule }} of {{ $labels.job }} is overdue by {{ $value | humanizeDuration }}'
          runbook: docs/runbook.md#concordscheduleoverdue

      - alert: ConcordScheduleFailed
        expr: |
          max by (cluster, namespace, job, schedule) (
            concord_coordination_schedule_last_run_timestamp_seconds{outcome=~"failed|interrupted|lost"}
          ) == max by (cluster, namespace, job, schedule) (concord_coordination_schedule_last_run_timestamp_seconds)
        labels: { severity: warning }
        annotations:
          summary: 'The last run of the schedule {{ $labels.schedule }} of {{ $labels.job }} has failed, was interrupted or is lost'
          runbook: docs/runbook.md#concordschedulefailed

      - alert: ConcordScheduleMissed
        expr: |
          max by (cluster, namespace, job, schedule) (concord_coordination_schedule_last_missed_timestamp_seconds)
          > clamp_max(
            max by (cluster, namespace, job, schedule) (
              concord_coordination_schedule_last_success_timestamp_seconds
              or concord_coordination_schedule_waiting * 0
            ),
            time() - 3600
          )
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'The schedule {{ $labels.schedule }} of {{ $labels.job }} has missed a planned time'
          runbook: docs/runbook.md#concordschedulemissed

      - alert: ConcordLimitMemoryHigh
        expr: max by (cluster, namespace, job) (concord_coordination_limit_memory_ratio) >= 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'The counters of rate limits of {{ $labels.job }} use {{ $value | humanizePercentage }} of their share of memory'
          runbook: docs/runbook.md#concordlimitmemoryhigh
