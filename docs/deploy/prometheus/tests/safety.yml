# See availability.yml. The tests start at Unix time 0, so earlier times are negative.

rule_files: [../alerts.yml, ../recording.yml]
evaluation_interval: 1m

tests:
  - name: the states of voters differed once
    interval: 1m
    input_series:
      - series: 'concord_state_divergences_total{job="app",instance="a"}'
        values: '0x9 1x90'
      - series: 'concord_state_divergences_total{job="app",instance="b"}'
        values: '0x9 1x90'
    alert_rule_test:
      - { alertname: ConcordStateDiverged, eval_time: 9m }
      - alertname: ConcordStateDiverged
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: critical, job: app }
            exp_annotations:
              summary: Voters of app have different states
              runbook: docs/runbook.md#concordstatediverged

  - name: one of two processes had applied writes that PostgreSQL lost
    interval: 1m
    input_series:
      - series: 'concord_node_restarts_total{job="app",instance="a",reason="history-lost"}'
        values: '0x9 1x90'
      - series: 'concord_node_restarts_total{job="app",instance="b",reason="history-lost"}'
        values: '0x100'
    alert_rule_test:
      - { alertname: ConcordHistoryLost, eval_time: 9m }
      - alertname: ConcordHistoryLost
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: critical, job: app }
            exp_annotations:
              summary: PostgreSQL has lost acknowledged writes of app
              runbook: docs/runbook.md#concordhistorylost
      - { alertname: ConcordHistoryLost, eval_time: 75m }

  - name: the backup to one target becomes 26 hours old, whose node is gone since; the other is younger
    interval: 1m
    input_series:
      - series: 'concord_backup_last_success_timestamp_seconds{job="app",instance="a",target="s3"}'
        values: '-180000x20'
      - series: 'concord_backup_last_success_timestamp_seconds{job="app",instance="b",target="s3"}'
        values: '-93000x4 stale'
      - series: 'concord_backup_last_success_timestamp_seconds{job="app",instance="a",target="disk"}'
        values: '-3600x20'
    alert_rule_test:
      - { alertname: ConcordBackupStale, eval_time: 10m }
      - alertname: ConcordBackupStale
        eval_time: 11m
        exp_alerts:
          - exp_labels: { severity: warning, job: app, target: s3 }
            exp_annotations:
              summary: The last good backup of app to s3 is 1d 2h 1m 0s old
              runbook: docs/runbook.md#concordbackupstale

  - name: a scheduled backup is overdue across a restart, until another node makes one; a dropped schedule does not count
    interval: 1m
    input_series:
      - series: 'concord_backup_first_due_timestamp_seconds{job="app",instance="a",target="s3"}'
        values: '600x29 87000x60'
      - series: 'concord_backup_last_success_timestamp_seconds{job="app",instance="b",target="s3"}'
        values: '_x80 4800x10'
      - series: 'concord_backup_first_due_timestamp_seconds{job="app",instance="a",target="dropped"}'
        values: '600x20 stale'
    alert_rule_test:
      - { alertname: ConcordBackupNeverSucceeded, eval_time: 70m }
      - alertname: ConcordBackupNeverSucceeded
        eval_time: 71m
        exp_alerts:
          - exp_labels: { severity: critical, job: app, target: s3 }
            exp_annotations:
              summary: Backups of app to s3 are scheduled, but none has succeeded
              runbook: docs/runbook.md#concordbackupneversucceeded
      - { alertname: ConcordBackupNeverSucceeded, eval_time: 81m }

  - name: one backup has failed
    interval: 1m
    input_series:
      - series: 'concord_backup_failures_total{job="app",instance="a"}'
        values: '0x9 1x20'
    alert_rule_test:
      - { alertname: ConcordBackupFailed, eval_time: 9m }
      - alertname: ConcordBackupFailed
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, job: app, instance: a }
            exp_annotations:
              summary: A backup on a has failed
              runbook: docs/runbook.md#concordbackupfailed

  - name: a verified backup was damaged, and the next one is intact
    interval: 1m
    input_series:
      - series: 'concord_backup_verified{job="app",instance="a",target="s3"}'
        values: '1x4 0x4 1x9'
    alert_rule_test:
      - { alertname: ConcordBackupDamaged, eval_time: 4m }
      - alertname: ConcordBackupDamaged
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: critical, job: app, target: s3 }
            exp_annotations:
              summary: A backup of app at s3 is damaged
              runbook: docs/runbook.md#concordbackupdamaged
      - { alertname: ConcordBackupDamaged, eval_time: 10m }

  - name: one node finds a fork, and an operator ends it
    interval: 1m
    input_series:
      - series: 'concord_backup_forked{job="app",instance="a"}'
        values: '0x4 1x4 0x4'
      - series: 'concord_backup_forked{job="app",instance="b"}'
        values: '0x14'
    alert_rule_test:
      - { alertname: ConcordHistoryForked, eval_time: 4m }
      - alertname: ConcordHistoryForked
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: critical, job: app }
            exp_annotations:
              summary: The history of app has forked, and an operator must choose
              runbook: docs/runbook.md#concordhistoryforked
      - { alertname: ConcordHistoryForked, eval_time: 10m }

  - name: the leader saves no change for 20 minutes
    interval: 1m
    input_series:
      - series: 'concord_backup_unsaved_age_seconds{job="app",instance="a"}'
        values: '0+60x20 0x4'
      - series: 'concord_backup_unsaved_age_seconds{job="app",instance="b"}'
        values: '0x25'
    alert_rule_test:
      - { alertname: ConcordChangesUnsaved, eval_time: 15m }
      - alertname: ConcordChangesUnsaved
        eval_time: 16m
        exp_alerts:
          - exp_labels: { severity: warning, job: app }
            exp_annotations:
              summary: A change of app has been in no backup for 16m 0s
              runbook: docs/runbook.md#concordchangesunsaved
      - { alertname: ConcordChangesUnsaved, eval_time: 21m }

  - name: a store outgrows the time for its last backup, until that time is raised
    interval: 1m
    input_series:
      - series: 'concord_backup_closing_estimate_seconds{job="app",instance="a"}'
        values: '20x19 30x29'
      - series: 'concord_backup_closing_limit_seconds{job="app",instance="a"}'
        values: '40x39 90x9'
    alert_rule_test:
      - { alertname: ConcordLastBackupTooSlow, eval_time: 34m }
      - alertname: ConcordLastBackupTooSlow
        eval_time: 35m
        exp_alerts:
          - exp_labels: { severity: warning, job: app }
            exp_annotations:
              summary: A last backup of app would take 75% of the time for closing
              runbook: docs/runbook.md#concordlastbackuptooslow
      - { alertname: ConcordLastBackupTooSlow, eval_time: 40m }

  - name: a certificate is good for two weeks and 10 minutes, another one for three months
    interval: 1m
    input_series:
      - series: 'concord_tls_not_after_timestamp_seconds{job="app",instance="a",cert="peers"}'
        values: '1210200x20'
      - series: 'concord_tls_not_after_timestamp_seconds{job="app",instance="a",cert="http"}'
        values: '7776000x20'
    alert_rule_test:
      - { alertname: ConcordCertificateExpiring, eval_time: 10m }
      - alertname: ConcordCertificateExpiring
        eval_time: 11m
        exp_alerts:
          - exp_labels: { severity: warning, job: app, instance: a, cert: peers }
            exp_annotations:
              summary: The certificate of a for peers expires in 13d 23h 59m 0s
              runbook: docs/runbook.md#concordcertificateexpiring

  - name: one entry of the audit log is lost
    interval: 1m
    input_series:
      - series: 'concord_audit_dropped_total{job="app",instance="a"}'
        values: '0x9 1x20'
    alert_rule_test:
      - { alertname: ConcordAuditEntriesLost, eval_time: 9m }
      - alertname: ConcordAuditEntriesLost
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: critical, job: app, instance: a }
            exp_annotations:
              summary: a has lost entries of the audit log
              runbook: docs/runbook.md#concordauditentrieslost

  - name: the audit log is running out of space
    interval: 1m
    input_series:
      - series: 'concord_audit_space_low{job="app",instance="a"}'
        values: '0x4 1x9'
      - series: 'concord_audit_space_low{job="app",instance="b"}'
        values: '0x14'
    alert_rule_test:
      - { alertname: ConcordAuditSpaceLow, eval_time: 5m }
      - alertname: ConcordAuditSpaceLow
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, job: app, instance: a }
            exp_annotations:
              summary: The audit log of a is running out of space
              runbook: docs/runbook.md#concordauditspacelow

  - name: the audit log cannot be written
    interval: 1m
    input_series:
      - series: 'concord_audit_blocked{job="app",instance="a"}'
        values: '0x4 1x9'
      - series: 'concord_audit_blocked{job="app",instance="b"}'
        values: '0x14'
    alert_rule_test:
      - { alertname: ConcordAuditBlocked, eval_time: 5m }
      - alertname: ConcordAuditBlocked
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: critical, job: app, instance: a }
            exp_annotations:
              summary: a cannot write its audit log
              runbook: docs/runbook.md#concordauditblocked

  - name: a plugin has thrown once, on one node
    interval: 1m
    input_series:
      - series: 'concord_plugin_failures_total{job="app",instance="a",plugin="acme"}'
        values: '0x9 1x20'
      - series: 'concord_plugin_failures_total{job="app",instance="b",plugin="acme"}'
        values: '0x30'
    alert_rule_test:
      - { alertname: ConcordPluginFailing, eval_time: 9m }
      - alertname: ConcordPluginFailing
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, job: app, plugin: acme }
            exp_annotations:
              summary: The plugin acme of app has thrown errors
              runbook: docs/runbook.md#concordpluginfailing

  - name: no process runs one schedule; another is on time, except in the record of a member that lags
    interval: 1m
    input_series:
      - series: 'concord_coordination_schedule_next_run_timestamp_seconds{job="app",instance="a",schedule="report"}'
        values: '600x30'
      - series: 'concord_coordination_schedule_next_run_timestamp_seconds{job="app",instance="a",schedule="sweep"}'
        values: '60+60x30'
      - series: 'concord_coordination_schedule_next_run_timestamp_seconds{job="app",instance="b",schedule="sweep"}'
        values: '60x30'
    alert_rule_test:
      - { alertname: ConcordScheduleOverdue, eval_time: 16m }
      - alertname: ConcordScheduleOverdue
        eval_time: 17m
        exp_alerts:
          - exp_labels: { severity: warning, job: app, schedule: report }
            exp_annotations:
              summary: The schedule report of app is overdue by 7m 0s
              runbook: docs/runbook.md#concordscheduleoverdue

  - name: a run fails and one is lost; the next ones succeed, which a member that lags does not see
    interval: 1m
    input_series:
      - series: 'concord_coordination_schedule_last_run_timestamp_seconds{job="app",instance="a",schedule="report",outcome="ok"}'
        values: '0x9 stale _x9 1200x9'
      - series: 'concord_coordination_schedule_last_run_timestamp_seconds{job="app",instance="b",schedule="report",outcome="failed"}'
        values: '_x10 600x19'
      - series: 'concord_coordination_schedule_last_run_timestamp_seconds{job="app",instance="a",schedule="sweep",outcome="lost"}'
        values: '_x10 600x9 stale'
      - series: 'concord_coordination_schedule_last_run_timestamp_seconds{job="app",instance="a",schedule="sweep",outcome="ok"}'
        values: '_x20 1200x9'
    alert_rule_test:
      - { alertname: ConcordScheduleFailed, eval_time: 9m }
      - alertname: ConcordScheduleFailed
        eval_time: 11m
        exp_alerts:
          - exp_labels: { severity: warning, job: app, schedule: report }
            exp_annotations:
              summary: The last run of the schedule report of app has failed, was interrupted or is lost
              runbook: docs/runbook.md#concordschedulefailed
          - exp_labels: { severity: warning, job: app, schedule: sweep }
            exp_annotations:
              summary: The last run of the schedule sweep of app has failed, was interrupted or is lost
              runbook: docs/runbook.md#concordschedulefailed
      - { alertname: ConcordScheduleFailed, eval_time: 22m }

  - name: a run is interrupted
    interval: 1m
    input_series:
      - series: 'concord_coordination_schedule_last_run_timestamp_seconds{job="app",instance="a",schedule="report",outcome="interrupted"}'
        values: '60x5'
    alert_rule_test:
      - alertname: ConcordScheduleFailed
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: warning, job: app, schedule: report }
            exp_annotations:
              summary: The last run of the schedule report of app has failed, was interrupted or is lost
              runbook: docs/runbook.md#concordschedulefailed

  - name: two schedules miss a time; one succeeds soon afterwards, and the other never has
    interval: 1m
    input_series:
      - series: 'concord_coordination_schedule_last_missed_timestamp_seconds{job="app",instance="a",schedule="sweep"}'
        values: '_x10 540x99'
      - series: 'concord_coordination_schedule_last_success_timestamp_seconds{job="app",instance="a",schedule="sweep"}'
        values: '0+60x109'
      - series: 'concord_coordination_schedule_last_missed_timestamp_seconds{job="app",instance="a",schedule="report"}'
        values: '_x10 540x99'
      - series: 'concord_coordination_schedule_waiting{job="app",instance="a",schedule="report"}'
        values: '0x109'
    alert_rule_test:
      - { alertname: ConcordScheduleMissed, eval_time: 9m }
      - alertname: ConcordScheduleMissed
        eval_time: 60m
        exp_alerts:
          - exp_labels: { severity: warning, job: app, schedule: report }
            exp_annotations:
              summary: The schedule report of app has missed a planned time
              runbook: docs/runbook.md#concordschedulemissed
          - exp_labels: { severity: warning, job: app, schedule: sweep }
            exp_annotations:
              summary: The schedule sweep of app has missed a planned time
              runbook: docs/runbook.md#concordschedulemissed
      - alertname: ConcordScheduleMissed
        eval_time: 100m
        exp_alerts:
          - exp_labels: { severity: warning, job: app, schedule: report }
            exp_annotations:
              summary: The schedule report of app has missed a planned time
              runbook: docs/runbook.md#concordschedulemissed

  - name: counters reach 80% of their share on the node with the smaller quota
    interval: 1m
    input_series:
      - series: 'concord_coordination_limit_memory_ratio{job="app",instance="a"}'
        values: '0.79x9 0.8x20'
      - series: 'concord_coordination_limit_memory_ratio{job="app",instance="b"}'
        values: '0.4x30'
    alert_rule_test:
      - { alertname: ConcordLimitMemoryHigh, eval_time: 14m }
      - alertname: ConcordLimitMemoryHigh
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning, job: app }
            exp_annotations:
              summary: The counters of rate limits of app use 80% of their share of memory
              runbook: docs/runbook.md#concordlimitmemoryhigh
