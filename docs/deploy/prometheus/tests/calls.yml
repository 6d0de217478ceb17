# See availability.yml. The buckets of a histogram are cumulative: each counts all observations up to its bound.

rule_files: [../alerts.yml, ../recording.yml]
evaluation_interval: 1m

tests:
  - name: the first failed call of a node is told, and a fault of the caller is not
    interval: 1m
    input_series:
      - series: 'concord_request_errors_total{job="app",instance="a",code="NO_LEADER",type="server"}'
        values: '0x9 1x20'
      - series: 'concord_request_errors_total{job="app",instance="b",code="NO_LEADER",type="server"}'
        values: '0x30'
      - series: 'concord_request_errors_total{job="app",instance="a",code="INVALID_KEY",type="client"}'
        values: '0x9 1x20'
      - series: 'concord_request_duration_seconds_count{job="app",instance="a",operation="put",outcome="ok"}'
        values: '0+60x30'
    alert_rule_test:
      - { alertname: ConcordCallsFailing, eval_time: 9m }
      - alertname: ConcordCallsFailing
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, job: app, code: NO_LEADER }
            exp_annotations:
              summary: Calls of app have failed with NO_LEADER
              runbook: docs/runbook.md#concordcallsfailing
      - { alertname: ConcordManyCallsFailing, eval_time: 20m }

  - name: a tenth of the calls fails, on one node of two
    interval: 1m
    input_series:
      - series: 'concord_request_errors_total{job="app",instance="a",code="TIMEOUT",type="server"}'
        values: '0+12x20'
      - series: 'concord_request_errors_total{job="app",instance="b",code="TIMEOUT",type="server"}'
        values: '0x20'
      - series: 'concord_request_duration_seconds_count{job="app",instance="a",operation="put"}'
        values: '0+60x20'
      - series: 'concord_request_duration_seconds_count{job="app",instance="b",operation="put"}'
        values: '0+60x20'
    alert_rule_test:
      - alertname: ConcordManyCallsFailing
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: critical, job: app }
            exp_annotations:
              summary: 10% of the calls of app fail
              runbook: docs/runbook.md#concordmanycallsfailing

  - name: one write of fifty ends without a known outcome; refused ones do not matter
    interval: 1m
    input_series:
      - series: 'concord_raft_proposals_total{job="app",instance="a",outcome="applied"}'
        values: '0+98x20'
      - series: 'concord_raft_proposals_total{job="app",instance="a",outcome="unknown"}'
        values: '0+2x20'
      - series: 'concord_raft_proposals_total{job="other",instance="b",outcome="applied"}'
        values: '0+98x20'
      - series: 'concord_raft_proposals_total{job="other",instance="b",outcome="not-applied"}'
        values: '0+50x20'
      - series: 'concord_raft_proposals_total{job="other",instance="b",outcome="unknown"}'
        values: '0x20'
    alert_rule_test:
      - { alertname: ConcordProposalsFailing, eval_time: 5m }
      - alertname: ConcordProposalsFailing
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: critical, job: app }
            exp_annotations:
              summary: The outcome of 2% of the writes of app is unknown
              runbook: docs/runbook.md#concordproposalsfailing

  - name: three of a hundred gets take 100 to 200 ms; puts may take longer
    interval: 1m
    input_series:
      - series: 'concord_request_duration_seconds_bucket{job="app",instance="a",operation="get",le="0.1"}'
        values: '0+97x20'
      - series: 'concord_request_duration_seconds_bucket{job="app",instance="a",operation="get",le="0.2"}'
        values: '0+100x20'
      - series: 'concord_request_duration_seconds_bucket{job="app",instance="a",operation="get",le="+Inf"}'
        values: '0+100x20'
      - series: 'concord_request_duration_seconds_bucket{job="app",instance="a",operation="put",le="0.1"}'
        values: '0x20'
      - series: 'concord_request_duration_seconds_bucket{job="app",instance="a",operation="put",le="0.2"}'
        values: '0+10x20'
      - series: 'concord_request_duration_seconds_bucket{job="app",instance="a",operation="put",le="+Inf"}'
        values: '0+10x20'
    alert_rule_test:
      - { alertname: ConcordHighLatency, eval_time: 5m }
      - alertname: ConcordHighLatency
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning, job: app, operation: get }
            exp_annotations:
              summary: One of a hundred gets of app takes 166.7ms or longer
              runbook: docs/runbook.md#concordhighlatency

  - name: commits are slow, whichever node leads
    interval: 1m
    input_series:
      - series: 'concord_raft_commit_duration_seconds_bucket{job="app",instance="a",le="0.5"}'
        values: '0x10 0x20'
      - series: 'concord_raft_commit_duration_seconds_bucket{job="app",instance="a",le="1.0"}'
        values: '0+60x10 600x20'
      - series: 'concord_raft_commit_duration_seconds_bucket{job="app",instance="a",le="+Inf"}'
        values: '0+60x10 600x20'
      - series: 'concord_raft_commit_duration_seconds_bucket{job="app",instance="b",le="0.5"}'
        values: '0x10 0x20'
      - series: 'concord_raft_commit_duration_seconds_bucket{job="app",instance="b",le="1.0"}'
        values: '0x10 0+60x20'
      - series: 'concord_raft_commit_duration_seconds_bucket{job="app",instance="b",le="+Inf"}'
        values: '0x10 0+60x20'
    alert_rule_test:
      - { alertname: ConcordSlowCommit, eval_time: 9m }
      - alertname: ConcordSlowCommit
        eval_time: 14m
        exp_alerts:
          - exp_labels: { severity: warning, job: app }
            exp_annotations:
              summary: One of a hundred entries of app takes 995ms or longer to be committed
              runbook: docs/runbook.md#concordslowcommit

  - name: a member that answers is behind; of one that does not, other alerts speak
    interval: 1m
    input_series:
      - series: 'concord_member_lag_entries{job="app",instance="a",member="n2"}'
        values: '5000x20'
      - series: 'concord_member_reachable{job="app",instance="a",member="n2"}'
        values: '1x20'
      - series: 'concord_member_lag_entries{job="app",instance="a",member="n3"}'
        values: '5000x20'
      - series: 'concord_member_reachable{job="app",instance="a",member="n3"}'
        values: '0x20'
      - series: 'concord_member_reachable{job="app",instance="c",member="n3"}'
        values: '1x20'
    alert_rule_test:
      - { alertname: ConcordFollowerLagging, eval_time: 9m }
      - alertname: ConcordFollowerLagging
        eval_time: 11m
        exp_alerts:
          - exp_labels: { severity: warning, job: app, member: n2 }
            exp_annotations:
              summary: Member n2 of app is 5000 entries behind
              runbook: docs/runbook.md#concordfollowerlagging

  - name: a watch has a tenth of the history left
    interval: 1m
    input_series:
      - series: 'concord_watch_history_left_ratio{job="app",instance="a"}'
        values: '1x4 0.1x9'
      - series: 'concord_watch_history_left_ratio{job="app",instance="b"}'
        values: '1x14'
    alert_rule_test:
      - { alertname: ConcordWatchLagging, eval_time: 4m }
      - alertname: ConcordWatchLagging
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: warning, job: app, instance: a }
            exp_annotations:
              summary: A watch on a is about to miss changes
              runbook: docs/runbook.md#concordwatchlagging
