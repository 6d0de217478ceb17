/** Panels about the state of the cluster, which operators look at first. */
import type { Panel } from './grafana.ts'
import { eachMember, eachNode, fact, of, quantile, times } from './queries.ts'

/** Whether members respond, according to the nodes for which `condition` holds. */
const reachableFrom = (condition: string): string =>
  `max by (member) (${of('concord_member_reachable')} and on (instance) ${condition})`

export const isItUp: readonly Panel[] = [
  {
    title: 'Leader Status',
    description: 'Without a leader, writes fail, and so do all reads except eventual ones.',
    queries: { leader: fact('concord_raft_has_leader') },
    as: 'number',
    colours: { red: 0, green: 1 },
    words: { 0: 'no leader', 1: 'has a leader' },
  },
  {
    title: 'Cluster Members',
    description: 'Number of voters and learners.',
    queries: { '{{role}}': fact('concord_raft_members', 'role') },
    as: 'number',
  },
  {
    title: 'Voters to spare',
    description:
      'Number of voters that may still fail. At 0 the next failure stops all writes; below 0 they have stopped.',
    queries: { voters: fact('concord_raft_failures_tolerated') },
    as: 'number',
    colours: { red: -1, orange: 0, green: 1 },
  },
  {
    title: 'Nodes scraped',
    description: 'Targets of this job that Prometheus can scrape.',
    queries: { nodes: `sum(${of('up')})` },
    as: 'number',
  },
  {
    title: 'Versions',
    description: 'Number of nodes by version. Several versions are normal only during an upgrade.',
    queries: { 'nodes with {{version}}': `count by (version) (${of('concord_build_info')})` },
    as: 'number',
  },
  {
    title: 'Time since the last start',
    description: 'Uptime of the node that was started last.',
    queries: { time: `time() - max(${of('process_start_time_seconds')})` },
    as: 'number',
    unit: 's',
  },
  {
    title: 'Leader',
    description:
      '1 for the leader. Two nodes can show 1 for a moment, until the old leader learns of the new one.',
    queries: {
      '{{node_id}}': `max by (node_id) (${of('concord_raft_is_leader')} * on (instance) group_left (node_id) max by (instance, node_id) (${of('concord_build_info')}))`,
    },
  },
  {
    title: 'Reachable members',
    description:
      '1 while the member responds to the leader, 0 while it is down or cut off. Without the metrics of a leader, the nodes that reach a majority decide; if there is none, all members are at 0.',
    // Every node reaches itself, so a maximum over all nodes would be 1 for a member that is cut off.
    queries: {
      '{{member}}': [
        reachableFrom(`${of('concord_raft_is_leader')} == 1`),
        reachableFrom(`${of('concord_raft_failures_tolerated')} >= 0`),
        `0 * ${fact('concord_member_reachable', 'member')}`,
      ].join(' or '),
    },
    words: { 0: 'down or cut off', 1: 'reachable' },
  },
  {
    title: 'Changes of leader',
    description:
      'Writes wait until there is a new leader. Repeated changes are a sign of a slow disk, network or event loop.',
    queries: {
      changes: `max(increase(${of('concord_raft_leader_changes_total')}[$__rate_interval]))`,
      'expired leases': times('concord_raft_lease_expired_total'),
    },
  },
  {
    title: 'Steps of the autopilot',
    description:
      'Votes and leadership that the plugin `autopilot` has moved, and members that it has removed. Normal during a deploy. Empty without the plugin.',
    queries: {
      '{{kind}}: {{result}}': `sum by (kind, result) (increase(${of('concord_autopilot_steps_total')}[$__rate_interval]))`,
      'failed handovers': `sum(increase(${of('concord_autopilot_failed_handovers_total')}[$__rate_interval]))`,
    },
  },
]

export const isItFast: readonly Panel[] = [
  {
    title: 'API Operation Latency',
    description: '99th percentile: one call in a hundred takes longer.',
    queries: { '{{operation}}': quantile(0.99, 'concord_request_duration_seconds', 'operation') },
    unit: 's',
    colours: { green: 0, red: 0.08 },
  },
  {
    title: 'Median latency',
    description: 'Half of the calls are faster than this.',
    queries: { '{{operation}}': quantile(0.5, 'concord_request_duration_seconds', 'operation') },
    unit: 's',
  },
  {
    title: 'Latency of all calls',
    description: 'Percentiles over all operations.',
    queries: {
      p50: quantile(0.5, 'concord_request_duration_seconds'),
      p95: quantile(0.95, 'concord_request_duration_seconds'),
      p99: quantile(0.99, 'concord_request_duration_seconds'),
    },
    unit: 's',
  },
  {
    title: 'Latency of reads by consistency',
    description: '99th percentile. Strong reads need a round trip to a majority.',
    queries: {
      '{{consistency}}': quantile(0.99, 'concord_request_duration_seconds', 'consistency', 'consistency!=""'),
    },
    unit: 's',
  },
  {
    title: 'Reads that need a quorum',
    description:
      '99th percentile of the time until the leader has confirmed a read. Without a lease, the leader has to confirm every read.',
    queries: { '{{instance}}': quantile(0.99, 'concord_raft_read_index_duration_seconds', 'instance') },
    unit: 's',
  },
  {
    title: 'Commit',
    description: 'Time from the append at the leader until a majority has the entry on disk.',
    queries: {
      p99: quantile(0.99, 'concord_raft_commit_duration_seconds'),
      median: quantile(0.5, 'concord_raft_commit_duration_seconds'),
    },
    unit: 's',
  },
  {
    title: 'Writes to the log',
    description:
      '99th percentile of the time until an entry is on disk. Values above the heartbeat interval can cause elections.',
    queries: { '{{instance}}': quantile(0.99, 'concord_wal_fsync_duration_seconds', 'instance') },
    unit: 's',
    colours: { green: 0, red: 0.05 },
  },
  {
    title: 'Longest delay of the event loop',
    description:
      'Maximum over the last one to two minutes. To the other members, a node with a blocked event loop seems to have failed.',
    queries: { '{{instance}}': `max by (instance) (${of('concord_event_loop_delay_seconds')})` },
    unit: 's',
    colours: { green: 0, red: 0.3 },
  },
  {
    title: 'CPU',
    description:
      'CPU time of the whole application that contains the node; 100 % is one core, which is all that its event loop can use.',
    queries: { '{{instance}}': `rate(${of('process_cpu_seconds_total')}[$__rate_interval])` },
    unit: 'percentunit',
  },
]

export const isItKeepingUp: readonly Panel[] = [
  {
    title: 'Raft Commit Index',
    description: 'Log entries that a majority has on disk. Constant while nothing is written.',
    queries: { committed: fact('concord_raft_commit_index'), applied: fact('concord_raft_applied_index') },
  },
  {
    title: 'Entries behind',
    description: 'Committed entries that the member has not applied yet.',
    queries: eachMember('concord_member_lag_entries'),
  },
  {
    title: 'Writes in progress',
    description: 'Proposed writes that have no result yet.',
    queries: eachNode('concord_raft_proposals_pending'),
  },
  {
    title: 'Writes without a result',
    description:
      'Not applied: refused, or never in a log. Unknown: the writes may have been applied, which their callers have to check.',
    queries: {
      '{{outcome}}': times('concord_raft_proposals_total', 'outcome', 'outcome!="applied"'),
    },
  },
  {
    title: 'Lag of the slowest watch',
    description: 'In revisions. A high value means that the reader is too slow, or has stopped reading.',
    queries: eachNode('concord_watch_lag_revisions'),
  },
  {
    title: 'History left for the slowest watch',
    description:
      'Share of the kept changes that it has left. At 0 it misses changes, and has to start again.',
    queries: eachNode('concord_watch_history_left_ratio'),
    unit: 'percentunit',
  },
  {
    title: 'Round trip to members',
    description: 'Longest round trip that any member has measured.',
    queries: eachMember('concord_member_round_trip_seconds'),
    unit: 's',
  },
  {
    title: 'Difference between clocks',
    description:
      'TTLs do not depend on it. Timestamps in logs and backups do, and so does the validity of certificates.',
    queries: { '{{member}}': `max by (member) (abs(${of('concord_clock_skew_seconds')}))` },
    unit: 's',
    colours: { green: 0, red: 1 },
  },
]
