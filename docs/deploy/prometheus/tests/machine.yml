# See availability.yml.

rule_files: [../alerts.yml, ../recording.yml]
evaluation_interval: 1m

tests:
  - name: one disk of two is slow
    interval: 1m
    input_series:
      - series: 'concord_wal_fsync_duration_seconds_bucket{job="app",instance="a",le="0.1"}'
        values: '0x20'
      - series: 'concord_wal_fsync_duration_seconds_bucket{job="app",instance="a",le="0.2"}'
        values: '0+60x20'
      - series: 'concord_wal_fsync_duration_seconds_bucket{job="app",instance="a",le="+Inf"}'
        values: '0+60x20'
      - series: 'concord_wal_fsync_duration_seconds_bucket{job="app",instance="b",le="0.1"}'
        values: '0+60x20'
      - series: 'concord_wal_fsync_duration_seconds_bucket{job="app",instance="b",le="0.2"}'
        values: '0+60x20'
      - series: 'concord_wal_fsync_duration_seconds_bucket{job="app",instance="b",le="+Inf"}'
        values: '0+60x20'
    alert_rule_test:
      - { alertname: ConcordSlowFsync, eval_time: 9m }
      - alertname: ConcordSlowFsync
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning, job: app, instance: a }
            exp_annotations:
              summary: One of a hundred writes to the disk of a takes 199ms or longer
              runbook: docs/runbook.md#concordslowfsync

  - name: the event loop was blocked once, and that of another node for a moment
    interval: 1m
    input_series:
      - series: 'concord_event_loop_delay_seconds{job="app",instance="a",quantile="0.5"}'
        values: '0x30'
      - series: 'concord_event_loop_delay_seconds{job="app",instance="a",quantile="1.0"}'
        values: '0x9 1.5x1 0x20'
      - series: 'concord_event_loop_delay_seconds{job="app",instance="b",quantile="1.0"}'
        values: '0x9 0.4x1 0x20'
    alert_rule_test:
      - { alertname: ConcordEventLoopBlocked, eval_time: 9m }
      - alertname: ConcordEventLoopBlocked
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, job: app, instance: a }
            exp_annotations:
              summary: The event loop of a was blocked for 1.5s
              runbook: docs/runbook.md#concordeventloopblocked
      - { alertname: ConcordEventLoopBlocked, eval_time: 17m }

  - name: three members that hold the same 2 GiB raise one alert
    interval: 1m
    input_series:
      - series: 'concord_store_memory_bytes{job="app",instance="a"}'
        values: '2147483648x20'
      - series: 'concord_store_memory_bytes{job="app",instance="b"}'
        values: '2147483648x20'
      - series: 'concord_store_memory_bytes{job="app",instance="c"}'
        values: '2147483648x20'
    alert_rule_test:
      - { alertname: ConcordHighMemory, eval_time: 9m }
      - alertname: ConcordHighMemory
        eval_time: 11m
        exp_alerts:
          - exp_labels: { severity: warning, job: app }
            exp_annotations:
              summary: The store of app uses 2GiB of memory on each node
              runbook: docs/runbook.md#concordhighmemory

  - name: the heap fills up first, on two members at once
    interval: 1m
    input_series:
      - series: 'concord_memory_used_bytes{job="app",instance="a",quota="data"}'
        values: '100x20'
      - series: 'concord_memory_quota_bytes{job="app",instance="a",quota="data"}'
        values: '1000x20'
      - series: 'concord_memory_used_bytes{job="app",instance="a",quota="heap"}'
        values: '79x4 85x4 100x10'
      - series: 'concord_memory_quota_bytes{job="app",instance="a",quota="heap"}'
        values: '100x20'
      - series: 'concord_memory_used_bytes{job="app",instance="b",quota="heap"}'
        values: '79x4 85x4 100x10'
      - series: 'concord_memory_quota_bytes{job="app",instance="b",quota="heap"}'
        values: '100x20'
    alert_rule_test:
      - { alertname: ConcordMemoryFillingUp, eval_time: 4m }
      - alertname: ConcordMemoryFillingUp
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: warning, job: app }
            exp_annotations:
              summary: The store of app uses 85% of its memory quota
              runbook: docs/runbook.md#concordmemoryfillingup
      - { alertname: ConcordMemoryFull, eval_time: 9m }
      - alertname: ConcordMemoryFull
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: critical, job: app }
            exp_annotations:
              summary: 'app refuses writes that add data: its memory quota is reached'
              runbook: docs/runbook.md#concordmemoryfull

  - name: one volume is at 5 %, one loses 1 % in 4 minutes, one is well, and one node has none
    interval: 1m
    input_series:
      - series: 'concord_disk_size_bytes{job="app",instance="a"}'
        values: '1000x80'
      - series: 'concord_disk_free_bytes{job="app",instance="a"}'
        values: '50x80'
      - series: 'concord_disk_size_bytes{job="app",instance="b"}'
        values: '1000x80'
      - series: 'concord_disk_free_bytes{job="app",instance="b"}'
        values: '400-2.5x80'
      - series: 'concord_disk_size_bytes{job="app",instance="c"}'
        values: '1000x80'
      - series: 'concord_disk_free_bytes{job="app",instance="c"}'
        values: '300x80'
      - series: 'concord_disk_size_bytes{job="app",instance="d"}'
        values: '0x80'
      - series: 'concord_disk_free_bytes{job="app",instance="d"}'
        values: '0x80'
    alert_rule_test:
      - alertname: ConcordDiskFillingUp
        eval_time: 40m
        exp_alerts:
          - exp_labels: { severity: warning, job: app, instance: a }
            exp_annotations:
              summary: The volume of a is nearly full, or will be within four hours
              runbook: docs/runbook.md#concorddiskfillingup
          - exp_labels: { severity: warning, job: app, instance: b }
            exp_annotations:
              summary: The volume of b is nearly full, or will be within four hours
              runbook: docs/runbook.md#concorddiskfillingup

  - name: a node refuses writes for want of space
    interval: 1m
    input_series:
      - series: 'concord_storage_full{job="app",instance="a"}'
        values: '0x4 1x9'
    alert_rule_test:
      - { alertname: ConcordStorageFull, eval_time: 4m }
      - alertname: ConcordStorageFull
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: critical, job: app, instance: a }
            exp_annotations:
              summary: 'a refuses writes: its volume is full'
              runbook: docs/runbook.md#concordstoragefull

  - name: a clock is slow
    interval: 1m
    input_series:
      - series: 'concord_clock_skew_seconds{job="app",instance="a",member="n1"}'
        values: '0x20'
      - series: 'concord_clock_skew_seconds{job="app",instance="a",member="n2"}'
        values: '-3x20'
    alert_rule_test:
      - { alertname: ConcordClockSkew, eval_time: 4m }
      - alertname: ConcordClockSkew
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, job: app, member: n2 }
            exp_annotations:
              summary: The clock of n2 is 3s away from that of another member
              runbook: docs/runbook.md#concordclockskew
