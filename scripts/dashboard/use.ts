/** Panels about the use and growth of the cluster, and about recovery after a disaster. */
import type { Panel } from './grafana.ts'
import { eachNode, fact, of, rate, times } from './queries.ts'

export const isItGrowing: readonly Panel[] = [
  {
    title: 'Total Keys',
    description: 'Number of user keys, without those of plugins.',
    queries: { keys: fact('concord_keys') },
    as: 'number',
  },
  {
    title: 'Memory Usage',
    description: 'Memory of the store, on the node with the highest value.',
    queries: { memory: fact('concord_store_memory_bytes') },
    as: 'number',
    unit: 'bytes',
  },
  {
    title: 'Revision',
    description: 'Revision of the last change.',
    queries: { revision: fact('concord_revision') },
    as: 'number',
  },
  {
    title: 'Free disk space',
    description: 'On the fullest volume. Writes are refused before it is full.',
    queries: { free: `min(${of('concord_disk_free_bytes')} / (${of('concord_disk_size_bytes')} > 0))` },
    as: 'number',
    unit: 'percentunit',
    colours: { red: 0, green: 0.1 },
  },
  {
    title: 'Last snapshot',
    description: 'Size of the last snapshot, which new members and restarted nodes load.',
    // Unlike the size of the last one that was created, this is known after a restart.
    queries: { size: `max(${of('concord_store_disk_bytes', 'kind="snapshot"')})` },
    as: 'number',
    unit: 'bytes',
  },
  {
    title: 'Age of the last snapshot',
    description:
      'Empty until a node has taken one since its start. A high age is not a problem: a snapshot is taken when the log has grown.',
    queries: { age: `time() - max(${of('concord_snapshot_last_created_timestamp_seconds')} > 0)` },
    as: 'number',
    unit: 's',
  },
  { title: 'Keys', description: 'Number of user keys.', queries: { keys: fact('concord_keys') } },
  {
    title: 'Memory quota',
    description:
      'The share of the quota of the smallest member that is used. At 100 %, writes that add data are refused.',
    queries: {
      '{{quota}}': `max by (quota) (${of('concord_memory_used_bytes')} / ${of('concord_memory_quota_bytes')})`,
    },
    unit: 'percentunit',
  },
  {
    title: 'Memory of the process',
    description: 'Memory of the whole application that contains the node.',
    queries: eachNode('process_resident_memory_bytes'),
    unit: 'bytes',
  },
  {
    title: 'Data directory',
    description: 'Size of the files by kind, on the node with the highest value.',
    queries: { '{{kind}}': fact('concord_store_disk_bytes', 'kind') },
    unit: 'bytes',
  },
]

export const whoIsUsingIt: readonly Panel[] = [
  {
    title: 'API Operations Per Second',
    description: 'Calls on all nodes, by operation.',
    queries: { '{{operation}}': rate('concord_request_duration_seconds_count', 'operation') },
    unit: 'ops',
  },
  {
    title: 'Calls by node',
    description: 'Shows which nodes receive the calls.',
    queries: { '{{instance}}': rate('concord_request_duration_seconds_count', 'instance') },
    unit: 'ops',
  },
  {
    title: 'Calls that failed',
    description: 'By error code, including refused calls. Empty when none fail.',
    queries: { '{{code}}': rate('concord_request_errors_total', 'code') },
    unit: 'ops',
  },
  {
    title: 'Refused clients',
    description:
      'Refused because of a limit, or for lack of a token or a permission. Many at once are a sign of a retry loop or an attack.',
    queries: {
      'limit: {{reason}}': times('concord_rate_limited_total', 'reason'),
      '{{code}}': times('concord_request_errors_total', 'code', 'code=~"UNAUTHORIZED|FORBIDDEN"'),
    },
  },
  {
    title: 'Traffic of clients',
    description:
      'Requests from other processes, and the responses. Calls within the application process are not included.',
    queries: { '{{direction}}': rate('concord_request_bytes_sum', 'direction') },
    unit: 'Bps',
  },
  {
    title: 'Calls in progress',
    description: 'Including open streams.',
    queries: eachNode('concord_requests_in_flight'),
  },
  {
    title: 'Open watches',
    description: 'Number of watches on each node.',
    queries: eachNode('concord_watch_streams'),
  },
  {
    title: 'Changes delivered to watches',
    description: 'Over all nodes.',
    queries: { changes: rate('concord_watch_events_total') },
    unit: 'ops',
  },
  {
    title: 'Watches that ended',
    description: 'Compacted: the reader was so slow that its next changes had been dropped.',
    queries: { '{{reason}}': times('concord_watch_closed_total', 'reason') },
  },
  {
    title: 'Transaction conflicts',
    description:
      'Transaction functions that ran again because a key had changed, and transactions that failed for that reason.',
    queries: {
      retries: times('concord_txn_retries_total'),
      failed: times('concord_txn_conflicts_total'),
    },
  },
  {
    title: 'Cache reads',
    description: 'Hits and misses on all nodes, by cache. Empty without the plugin `cache`.',
    queries: {
      'hits: {{cache}}': rate('concord_cache_hits_total', 'cache'),
      'misses: {{cache}}': rate('concord_cache_misses_total', 'cache'),
    },
    unit: 'ops',
  },
  {
    title: 'Cache size',
    description: 'All caches together. The budget shrinks when other data needs the memory.',
    queries: { size: fact('concord_cache_size_bytes'), budget: fact('concord_cache_budget_bytes') },
    unit: 'bytes',
  },
  {
    title: 'Cache evictions',
    description: 'Items that were removed to make room. If misses rise with them, raise `maxBytes`.',
    queries: { evictions: rate('concord_cache_evictions_total') },
    unit: 'ops',
  },
]

const lastBackup = `max_over_time(${of('concord_backup_last_success_timestamp_seconds')}[7d])`
const firstBackupDue = `min_over_time(${of('concord_backup_first_due_timestamp_seconds')}[7d])`

export const canWeRecover: readonly Panel[] = [
  {
    title: 'Age of the last backup',
    description:
      'By target. Red after 26 hours, like the alert ConcordBackupStale. Never: scheduled backups are an hour overdue, and none has succeeded. Empty without the plugin `backup`, and before its first backup is due.',
    queries: {
      '{{target}}': `time() - max by (target) (${lastBackup} or 0 * (${firstBackupDue} < time() - 3600))`,
    },
    as: 'number',
    unit: 's',
    colours: { green: 0, red: 26 * 3600 },
    // Without a success, the query has the time since 1970.
    wordFrom: [1e9, 'never'],
  },
  {
    title: 'Backups that failed',
    description: 'Within the last day.',
    queries: { failed: `sum(increase(${of('concord_backup_failures_total')}[1d]))` },
    as: 'number',
    colours: { green: 0, red: 0.5 },
  },
  {
    title: 'Certificates',
    description: 'Time until the first certificate of each kind expires. Empty without certificates.',
    queries: { '{{cert}}': `min by (cert) (${of('concord_tls_not_after_timestamp_seconds')}) - time()` },
    as: 'number',
    unit: 's',
    colours: { red: 0, orange: 3 * 86_400, green: 14 * 86_400 },
  },
  {
    title: 'State divergences',
    description:
      'Comparisons within the last day in which not all voters had the same state. Must always be 0.',
    queries: { differ: `max(increase(${of('concord_state_divergences_total')}[1d]))` },
    as: 'number',
    colours: { green: 0, red: 0.5 },
  },
  {
    title: 'Audit entries lost',
    description: 'Within the last day.',
    queries: { lost: `sum(increase(${of('concord_audit_dropped_total')}[1d]))` },
    as: 'number',
    colours: { green: 0, red: 0.5 },
  },
]
