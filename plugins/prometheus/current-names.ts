/**
 * Declares the name, type, help text and labels of Concord's own Prometheus metrics. Prometheus calls such a
 * declaration, together with all its time series, a metric family. In each declaration below, the first argument is the
 * name, the second is the help text, and any others are the names of labels. current-page.ts writes the values.
 *
 * The names in this file are exported if the option `names` is `current` or `both`. "Current" sets them apart from the
 * metric names of the Elixir library that Concord descends from, which the plugin can also export.
 *
 * docs/metrics.md lists the same metrics, and a test compares the two lists.
 */
import { counter, gauge, histogram, summary } from './family.ts'

/** Calls to the store, such as `get` and `put`. */
export const calls = {
  duration: histogram(
    'concord_request_duration_seconds',
    'Duration of calls; for a stream, until its first record.',
    'operation',
    'outcome',
    'consistency',
  ),
  bytes: histogram(
    'concord_request_bytes',
    'Size of requests from other processes, and of their responses; a stream over HTTP counts once, when it ends.',
    'direction',
  ),
  limited: counter(
    'concord_rate_limited_total',
    'Client requests and connections that were refused because of a limit.',
    'reason',
  ),
  errors: counter(
    'concord_request_errors_total',
    'Failed calls by error code; type separates errors of the client from those of the server.',
    'code',
    'type',
  ),
  inFlight: gauge('concord_requests_in_flight', 'Calls in progress, including open streams.'),
  batch: histogram('concord_batch_operations', 'Number of items in a bulk call.', 'operation'),
  txnRetries: counter(
    'concord_txn_retries_total',
    'Retries of transactions and conditional writes, because another write had changed a key that they had read.',
  ),
  txnConflicts: counter(
    'concord_txn_conflicts_total',
    'Transactions and conditional writes that failed because other writes changed the same keys until the deadline.',
  ),
} as const

/**
 * Raft, the protocol by which the nodes agree on a log of writes. One node, the leader, appends entries to the log. An
 * entry is committed once a quorum (a majority of the voting members) has stored it, and each node then applies the
 * entry to its copy of the data. While the leader has a lease, it can answer reads without asking a quorum.
 */
export const raft = {
  hasLeader: gauge('concord_raft_has_leader', '1 while this node knows the leader, else 0.'),
  isReady: gauge('concord_raft_is_ready', '1 while this node is ready, as for /readyz, else 0.'),
  isLeader: gauge('concord_raft_is_leader', '1 while this node is the leader, else 0.'),
  term: gauge('concord_raft_term', 'Current Raft term of this node.'),
  commitIndex: gauge('concord_raft_commit_index', 'Index of the last log entry known to be committed.'),
  appliedIndex: gauge('concord_raft_applied_index', 'Index of the last log entry applied to the state.'),
  members: gauge('concord_raft_members', 'Number of members by role.', 'role'),
  failuresTolerated: gauge(
    'concord_raft_failures_tolerated',
    'Number of reachable voters that may fail before writes stop; below 0 there is no quorum.',
  ),
  leaderChanges: counter('concord_raft_leader_changes_total', 'Leader changes seen by this node.'),
  proposals: counter('concord_raft_proposals_total', 'Writes proposed on this node, by outcome.', 'outcome'),
  pending: gauge(
    'concord_raft_proposals_pending',
    'Writes proposed on this node that are waiting for a result.',
  ),
  commit: histogram(
    'concord_raft_commit_duration_seconds',
    'Time from the append of a log entry until a quorum has it on disk, measured by the leader.',
  ),
  apply: histogram('concord_raft_apply_duration_seconds', 'Time to apply one log entry to the state.'),
  readIndex: histogram(
    'concord_raft_read_index_duration_seconds',
    'Time until the leader had confirmed a read with a quorum, for reads that need it.',
  ),
  leaseExpired: counter(
    'concord_raft_lease_expired_total',
    'Leader leases of this node that expired before they were renewed; until the next lease consistent reads need a quorum.',
  ),
} as const

/** The members of the cluster as this node sees them, with one series for each member. */
export const members = {
  reachable: gauge(
    'concord_member_reachable',
    '1 if the member responded to this node within a second, else 0.',
    'member',
  ),
  lag: gauge(
    'concord_member_lag_entries',
    'Committed log entries that the member has not applied; for a member that does not respond, according to its last response.',
    'member',
  ),
  roundTrip: gauge(
    'concord_member_round_trip_seconds',
    'Round-trip time of the last request to which the member responded.',
    'member',
  ),
  clockSkew: gauge(
    'concord_clock_skew_seconds',
    'Wall clock of the member minus that of this node, accurate to half a round trip.',
    'member',
  ),
} as const

/** The data directory. "WAL" (write-ahead log) is the Raft log on disk, and a snapshot is a copy of all the data. */
export const disk = {
  fsync: histogram(
    'concord_wal_fsync_duration_seconds',
    'Time until a write to the log is as durable as storage.fsync requires.',
  ),
  written: counter('concord_wal_bytes_total', 'Bytes of entries written to the log.'),
  used: gauge('concord_store_disk_bytes', 'Size of the files in the data directory by kind.', 'kind'),
  free: gauge(
    'concord_disk_free_bytes',
    'Free space on the volume of the data directory; 0 without one, or if it reports no sizes.',
  ),
  size: gauge(
    'concord_disk_size_bytes',
    'Size of the volume of the data directory; 0 without one, or if it reports no sizes.',
  ),
  isFull: gauge('concord_storage_full', '1 while writes are refused because the volume is full, else 0.'),
  snapshotCreated: gauge(
    'concord_snapshot_created_bytes',
    'Size of the last snapshot that this node has written; 0 if there was none since its start.',
  ),
  snapshotInstalled: gauge(
    'concord_snapshot_installed_bytes',
    'Size of the last snapshot installed from a leader; 0 if there was none since the start.',
  ),
  snapshotTime: gauge(
    'concord_snapshot_last_created_timestamp_seconds',
    'When this node last wrote a snapshot, in Unix time; 0 if there was none since its start.',
  ),
} as const

/**
 * The data and its watches. The revision is a number that grows with each change. A watch streams changes to a reader,
 * and can resume from an earlier revision as long as the node's history still has those changes.
 */
export const store = {
  keys: gauge('concord_keys', 'Number of user keys on this node, without those of plugins.'),
  revision: gauge('concord_revision', 'Revision of the last change applied on this node.'),
  memory: gauge('concord_store_memory_bytes', 'Memory used by the values and the table of keys.'),
  memoryUsed: gauge(
    'concord_memory_used_bytes',
    'Estimated memory of keys, values and indexes (`data`), and the part of it on the heap (`heap`).',
    'quota',
  ),
  memoryQuota: gauge(
    'concord_memory_quota_bytes',
    'The quota of the smallest member. Writes that would exceed it are refused.',
    'quota',
  ),
  expired: counter(
    'concord_ttl_expired_total',
    'Keys that this node, as the leader, removed because their TTL had ended.',
  ),
  oldest: gauge(
    'concord_history_oldest_revision',
    'Oldest revision from which a watch can resume; the current revision if no changes are kept.',
  ),
  watches: gauge('concord_watch_streams', 'Open watches on this node.'),
  watchEvents: counter('concord_watch_events_total', 'Changes that watches on this node have delivered.'),
  watchLag: gauge(
    'concord_watch_lag_revisions',
    'Number of revisions by which the slowest watch is behind the state of this node.',
  ),
  watchClosed: counter('concord_watch_closed_total', 'Watches that ended on this node, by reason.', 'reason'),
  historyLeft: gauge(
    'concord_watch_history_left_ratio',
    'Share of the kept history that the slowest watch has left, from 1 to 0; at 0 its next changes may be dropped.',
  ),
} as const

/** The health of this node. A "slice" is the part of a plugin that applies its commands on every node. */
export const node = {
  eventLoop: summary(
    'concord_event_loop_delay_seconds',
    'Delay of the event loop over one to two minutes, sampled every 200 ms; quantile 1 is the longest.',
  ),
  stalls: counter(
    'concord_event_loop_stalls_total',
    'How often the event loop was blocked for more than 200 ms.',
  ),
  divergences: counter(
    'concord_state_divergences_total',
    'State comparisons in which not all voters had the same state at the same index.',
  ),
  restarts: counter(
    'concord_node_restarts_total',
    'How often the node has failed and started again within its process.',
    'reason',
  ),
  pluginFailures: counter(
    'concord_plugin_failures_total',
    'Errors thrown by the slice, hooks, listeners and lifecycle steps of a plugin.',
    'plugin',
  ),
  build: gauge(
    'concord_build_info',
    'Always 1; the labels name the version, the node and its cluster.',
    'version',
    'node_id',
    'cluster_id',
  ),
} as const

/** Backups, TLS certificates and the audit log. Other plugins report these values. */
export const safety = {
  backupTime: gauge(
    'concord_backup_last_success_timestamp_seconds',
    'When the last successful backup to this target was completed, in Unix time.',
    'target',
  ),
  backupFirstDue: gauge(
    'concord_backup_first_due_timestamp_seconds',
    'When the first scheduled backup since the start of this node was or is due, in Unix time.',
    'target',
  ),
  backupFailures: counter('concord_backup_failures_total', 'Backups that failed on this node.'),
  backupVerified: gauge(
    'concord_backup_verified',
    '1 if the last backup that was verified on this node is intact, else 0.',
    'target',
  ),
  certificateEnd: gauge(
    'concord_tls_not_after_timestamp_seconds',
    'When the certificate in use expires, in Unix time.',
    'cert',
  ),
  auditDropped: counter('concord_audit_dropped_total', 'Audit entries that this node has lost.'),
  isAuditSpaceLow: gauge('concord_audit_space_low', '1 while the audit log is running out of space, else 0.'),
  isAuditBlocked: gauge(
    'concord_audit_blocked',
    '1 while the audit log cannot be written and entries wait in memory, else 0.',
  ),
} as const
