# promtool test rules docs/deploy/prometheus/tests/*.yml
#
# One sample a minute, the longest supported scrape interval. `0x9 1x9` means ten times 0, then ten times 1.

rule_files: [../alerts.yml, ../recording.yml]
evaluation_interval: 1m

tests:
  - name: members that are well raise nothing, and neither do counters that have been above 0 for long
    interval: 1m
    input_series:
      - series: 'up{job="app",instance="a"}'
        values: '1x90'
      - series: 'concord_build_info{job="app",instance="a",node_id="n1",version="1.0.0"}'
        values: '1x90'
      - series: 'concord_build_info{job="app",instance="b",node_id="n2",version="1.0.0"}'
        values: '1x90'
      - series: 'concord_raft_has_leader{job="app",instance="a"}'
        values: '1x90'
      - series: 'concord_raft_failures_tolerated{job="app",instance="a"}'
        values: '1x90'
      - series: 'concord_raft_members{job="app",instance="a",role="voter"}'
        values: '3x90'
      - series: 'concord_raft_leader_changes_total{job="app",instance="a"}'
        values: '7x90'
      - series: 'concord_event_loop_delay_seconds{job="app",instance="a",quantile="1.0"}'
        values: '0.3x90'
      - series: 'concord_request_errors_total{job="app",instance="a",code="TIMEOUT",type="server"}'
        values: '7x90'
    promql_expr_test:
      - { expr: ALERTS, eval_time: 90m, exp_samples: [] }

  - name: all nodes are down, though another target of the job answers; where all targets are gone, it ends after an hour
    interval: 1m
    input_series:
      - series: 'up{job="app",instance="a",env="x"}'
        values: '1x9 0x90'
      - series: 'concord_build_info{job="app",instance="a",env="x",node_id="n1",version="1.0.0"}'
        values: '1x9 stale'
      - series: 'up{job="app",instance="b",env="x"}'
        values: '1x19 0x90'
      - series: 'concord_build_info{job="app",instance="b",env="x",node_id="n2",version="1.0.0"}'
        values: '1x19 stale'
      - series: 'up{job="app",instance="web"}'
        values: '1x90'
      - series: 'up{job="pods",instance="c"}'
        values: '1x19 stale'
      - series: 'concord_build_info{job="pods",instance="c",node_id="n1",version="1.0.0"}'
        values: '1x19 stale'
    alert_rule_test:
      - { alertname: ConcordDown, eval_time: 19m }
      - alertname: ConcordDown
        eval_time: 22m
        exp_alerts:
          - exp_labels: { severity: critical, job: app }
            exp_annotations:
              summary: No node of app responds
              runbook: docs/runbook.md#concorddown
          - exp_labels: { severity: critical, job: pods }
            exp_annotations:
              summary: No node of pods responds
              runbook: docs/runbook.md#concorddown
      - alertname: ConcordDown
        eval_time: 85m
        exp_alerts:
          - exp_labels: { severity: critical, job: app }
            exp_annotations:
              summary: No node of app responds
              runbook: docs/runbook.md#concorddown

  - name: NoLeader fires when no member knows one, whatever another cluster of the same job knows
    interval: 1m
    input_series:
      - series: 'concord_raft_has_leader{job="app",instance="a"}'
        values: '0x20'
      - series: 'concord_raft_has_leader{job="app",instance="b"}'
        values: '1x9 0x9'
      - series: 'concord_raft_has_leader{job="app",namespace="other",instance="c"}'
        values: '1x20'
    alert_rule_test:
      - { alertname: ConcordNoLeader, eval_time: 9m }
      - alertname: ConcordNoLeader
        eval_time: 11m
        exp_alerts:
          - exp_labels: { severity: critical, job: app }
            exp_annotations:
              summary: 'No node of app knows a leader: writes fail'
              runbook: docs/runbook.md#concordnoleader

  - name: two of three voters are left, then one
    interval: 1m
    input_series:
      - series: 'concord_raft_members{job="app",instance="a",role="voter"}'
        values: '3x30'
      - series: 'concord_raft_failures_tolerated{job="app",instance="a"}'
        values: '1x4 0x9 -1x9'
      - series: 'concord_raft_failures_tolerated{job="app",instance="b"}'
        values: '1x4 0x9 stale'
    alert_rule_test:
      - { alertname: ConcordFaultToleranceLost, eval_time: 9m }
      - alertname: ConcordFaultToleranceLost
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, job: app }
            exp_annotations:
              summary: One more failure stops all writes of app
              runbook: docs/runbook.md#concordfaulttolerancelost
      - { alertname: ConcordInsufficientMembers, eval_time: 14m }
      - alertname: ConcordInsufficientMembers
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: critical, job: app }
            exp_annotations:
              summary: 'app has lost the majority of its voters: writes fail'
              runbook: docs/runbook.md#concordinsufficientmembers

  - name: a single node never tolerates a failure, which is no news
    interval: 1m
    input_series:
      - series: 'concord_raft_members{job="app",instance="a",role="voter"}'
        values: '1x30'
      - series: 'concord_raft_failures_tolerated{job="app",instance="a"}'
        values: '0x30'
    alert_rule_test:
      - { alertname: ConcordFaultToleranceLost, eval_time: 30m }

  - name: a node that has answered once is missed for as long as it is a target; targets that are no nodes are not
    interval: 1m
    input_series:
      - series: 'up{job="app",instance="a"}'
        values: '1x9 0x300'
      - series: 'concord_build_info{job="app",instance="a",node_id="n1",version="1.0.0"}'
        values: '1x9 stale'
      - series: 'up{job="else",instance="z"}'
        values: '0x300'
    alert_rule_test:
      - { alertname: ConcordNodeDown, eval_time: 14m }
      - alertname: ConcordNodeDown
        eval_time: 300m
        exp_alerts:
          - exp_labels: { severity: warning, job: app, instance: a }
            exp_annotations:
              summary: Prometheus cannot read the metrics of a
              runbook: docs/runbook.md#concordnodedown

  - name: one change of leader is nothing, four in a quarter of an hour are flapping
    interval: 1m
    input_series:
      - series: 'concord_raft_leader_changes_total{job="app",instance="a"}'
        values: '0x9 1x29 2 3 4 5x9'
      - series: 'concord_raft_leader_changes_total{job="app",instance="b"}'
        values: '0x9 1x29 2 3 4 5x9'
    alert_rule_test:
      - { alertname: ConcordLeaderFlapping, eval_time: 12m }
      - alertname: ConcordLeaderFlapping
        eval_time: 45m
        exp_alerts:
          - exp_labels: { severity: warning, job: app }
            exp_annotations:
              summary: Leadership of app has changed 4 times in 15 minutes
              runbook: docs/runbook.md#concordleaderflapping

  - name: nodes behind one balancer share a target; an address that passes from one pod to another does not
    interval: 1m
    input_series:
      - series: 'concord_build_info{job="app",instance="a",node_id="n1",version="1.0.0"}'
        values: '1 stale 1 stale 1 stale 1 1 stale stale 1 stale 1 stale 1 stale 1 1 stale 1 stale stale 1 stale 1 1 stale 1 stale 1'
      - series: 'concord_build_info{job="app",instance="a",node_id="n2",version="1.0.0"}'
        values: 'stale 1 stale 1 stale 1 stale stale 1 1 stale 1 stale 1 stale 1 stale stale 1 stale 1 1 stale 1 stale stale 1 stale 1 stale'
      - series: 'concord_build_info{job="app",instance="b",node_id="n1",version="1.0.0"}'
        values: '1x9 stale'
      - series: 'concord_build_info{job="app",instance="b",node_id="n2",version="1.0.0"}'
        values: '_x9 1x30'
    alert_rule_test:
      - alertname: ConcordNodesShareTarget
        eval_time: 25m
        exp_alerts:
          - exp_labels: { severity: warning, job: app, instance: a }
            exp_annotations:
              summary: 'Several nodes respond as a: all metrics of app are wrong'
              runbook: docs/runbook.md#concordnodessharetarget

  - name: an upgrade takes minutes; two versions for more than an hour are one that was not finished
    interval: 1m
    input_series:
      - series: 'concord_build_info{job="app",instance="a",node_id="n1",version="1.0.0"}'
        values: '1x90'
      - series: 'concord_build_info{job="app",instance="b",node_id="n2",version="1.0.1"}'
        values: '1x90'
    alert_rule_test:
      - { alertname: ConcordVersionsDiffer, eval_time: 59m }
      - alertname: ConcordVersionsDiffer
        eval_time: 61m
        exp_alerts:
          - exp_labels: { severity: warning, job: app }
            exp_annotations:
              summary: Nodes of app have run 2 versions for an hour
              runbook: docs/runbook.md#concordversionsdiffer

  - name: one node is cut off; in a cluster without any leader, none is
    interval: 1m
    input_series:
      - { series: 'concord_raft_has_leader{job="app",instance="a"}', values: '1x10' }
      - { series: 'concord_raft_has_leader{job="app",instance="c"}', values: '1 0x9' }
      - { series: 'concord_raft_has_leader{job="other",instance="d"}', values: '0x10' }
    alert_rule_test:
      - { alertname: ConcordNodeCutOff, eval_time: 5m }
      - alertname: ConcordNodeCutOff
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: warning, job: app, instance: c }
            exp_annotations:
              summary: 'c does not reach the leader of app: its calls fail'
              runbook: docs/runbook.md#concordnodecutoff

  - name: the autopilot is left with two instances; a cluster without it may have two voters
    interval: 1m
    input_series:
      - series: 'concord_autopilot_failures_tolerated{job="app",instance="a"}'
        values: '1x9 0x30'
      - series: 'concord_raft_members{job="app",instance="a",role="voter"}'
        values: '3x9 2x30'
      - series: 'concord_raft_members{job="other",instance="b",role="voter"}'
        values: '2x40'
    alert_rule_test:
      - { alertname: ConcordTooFewInstances, eval_time: 24m }
      - alertname: ConcordTooFewInstances
        eval_time: 26m
        exp_alerts:
          - exp_labels: { severity: warning, job: app }
            exp_annotations:
              summary: 'app has fewer than three instances that can vote: one failure stops all writes'
              runbook: docs/runbook.md#concordtoofewinstances

  - name: the steps of the autopilot fail briefly, and later for long
    interval: 1m
    input_series:
      - series: 'concord_autopilot_blocked{job="app",instance="a"}'
        values: '1x2 0x6 1x20'
    alert_rule_test:
      - { alertname: ConcordAutopilotBlocked, eval_time: 14m }
      - alertname: ConcordAutopilotBlocked
        eval_time: 16m
        exp_alerts:
          - exp_labels: { severity: warning, job: app }
            exp_annotations:
              summary: 'The autopilot of app cannot complete its step'
              runbook: docs/runbook.md#concordautopilotblocked

  - name: one handover has failed
    interval: 1m
    input_series:
      - series: 'concord_autopilot_failed_handovers_total{job="app",instance="a"}'
        values: '0x9 1x20'
    alert_rule_test:
      - { alertname: ConcordHandoverFailed, eval_time: 9m }
      - alertname: ConcordHandoverFailed
        eval_time: 11m
        exp_alerts:
          - exp_labels: { severity: warning, job: app }
            exp_annotations:
              summary: 'An instance of app stopped before it had handed its vote over'
              runbook: docs/runbook.md#concordhandoverfailed
