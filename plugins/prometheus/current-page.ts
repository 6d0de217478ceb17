/**
 * Writes the values of Concord's own metrics onto a page, which is the text that Prometheus fetches from `/metrics`.
 * They are called the "current" metrics to tell them from those named after the Elixir library that Concord descends
 * from. current-names.ts declares each metric with its help text.
 *
 * The exporter collects the data in `Sources`, and each function here writes one group of metrics from it.
 * `page.family(…)` begins a metric, and the calls that follow add its samples. For example,
 * `page.family(raft.members).add(3, 'role="voter"')` writes two header lines and then the line
 * `concord_raft_members{role="voter"} 3`. Times in milliseconds are divided by 1000, as Prometheus expects seconds.
 */
import type { NodeFigures } from '../../engine/plugin.ts'
import type { Calls } from './calls.ts'
import type { Clients } from './clients.ts'
import { calls as callNames, disk, members, node, raft, safety, store } from './current-names.ts'
import { ERROR_TYPES } from './error-types.ts'
import { onePerName, type MemberMetrics } from './member-states.ts'
import type { NodeEvents, PluginEvents } from './node-events.ts'
import { labelled, type Page } from './page.ts'
import type { Timings } from './histograms.ts'

/**
 * The data for one page. `calls`, `clients`, `events` and `safety` are live counters, which go on counting while the
 * page is written. The other fields are read once, before the writing begins.
 */
export interface Sources {
  /** The numbers that the node keeps about itself: its Raft state, its log, its keys and its memory. */
  readonly figures: NodeFigures
  /** The durations and failures of calls to the store. */
  readonly calls: Calls
  /** Number of calls in progress, without those of this plugin. */
  readonly inFlight: number
  /** Counts of clients' traffic: request and response sizes, refusals because of limits, and why watches ended. */
  readonly clients: Clients
  /** What was counted from the node's events, such as writes to the log and snapshots. */
  readonly events: NodeEvents
  /** What other plugins reported about backups, certificates and the audit log. */
  readonly safety: PluginEvents
  readonly members: readonly MemberMetrics[]
  /** The delay of the event loop, at several quantiles. */
  readonly eventLoop: readonly (readonly [quantile: number, seconds: number])[]
  /** The state of the watches, which stream changes of keys to their readers. */
  readonly watches: {
    /** The number of open watches. */
    readonly watches: number
    /** How much of the kept history the slowest watch has left, from 1 to 0. At 0, it may miss changes. */
    readonly historyLeft: number
    /** The number of changes that watches have delivered. */
    readonly changes: number
    /** How many revisions the slowest watch is behind this node. */
    readonly lagRevisions: number
  }
  /** Names of the plugins that are on. */
  readonly plugins: readonly string[]
  /** How often the node has failed and started again within its process, by reason. */
  readonly restarts: Readonly<Record<string, number>>
  readonly about: { readonly version: string; readonly nodeId: string; readonly clusterId: string }
}

const flag = (value: boolean): number => (value ? 1 : 0)

/** Writes all groups of metrics. Each `yield` is a point at which the caller may pause to let other work run. */
export function* writeCurrent(page: Page, sources: Sources): Generator<void> {
  yield* writeCalls(page, sources)
  for (const write of [
    writeClients,
    writeRaft,
    writeMembers,
    writeDisk,
    writeStore,
    writeNode,
    writeSafety,
  ]) {
    write(page, sources)
    yield
  }
}

function* writeCalls(page: Page, { calls, figures, inFlight }: Sources): Generator<void> {
  page.family(callNames.duration)
  for (const [labels, timings] of durations(calls)) {
    page.histogram(timings, labels, calls.exemplars)
    yield
  }
  page.family(callNames.errors)
  for (const [code, count] of calls.failures) {
    page.add(count, labelled(['code', 'type'], [code, ERROR_TYPES[code] ?? 'server']))
  }
  page.family(callNames.inFlight).add(inFlight)
  page.family(callNames.batch)
  for (const { operation, sizes } of calls.batches) {
    page.sizes(sizes, labelled(['operation'], [operation]))
  }
  page.family(callNames.txnRetries).add(figures.transactions.reruns)
  page.family(callNames.txnConflicts).add(calls.failures.get('CONFLICT')!)
}

function writeClients(page: Page, { clients }: Sources): void {
  page.family(callNames.bytes).sizes(clients.received, 'direction="received"')
  page.sizes(clients.sent, 'direction="sent"')
  page.family(callNames.limited)
  for (const [reason, count] of clients.limited) page.add(count, labelled(['reason'], [reason]))
}

/**
 * Groups the durations of calls by their labels. Puts with and without a TTL are measured separately, but this page has
 * no label for that, so both go into one histogram.
 */
function durations(calls: Calls): ReadonlyMap<string, readonly Timings[]> {
  const series = new Map<string, Timings[]>()
  for (const { operation, consistency, ok, error } of calls.all) {
    for (const [outcome, timings] of [
      ['ok', ok],
      ['error', error],
    ] as const) {
      const labels =
        consistency === undefined
          ? labelled(['operation', 'outcome'], [operation, outcome])
          : labelled(['operation', 'outcome', 'consistency'], [operation, outcome, consistency])
      series.getOrInsert(labels, []).push(timings)
    }
  }
  return series
}

function writeRaft(page: Page, { figures, events, members: all }: Sources): void {
  const { role, leader, term, commitIndex, appliedIndex, leaderChanges, pendingCommands, proposals } =
    figures.raft
  const voters = all.filter((member) => member.role === 'voter')
  const reachable = new Set(voters.filter(({ isReachable }) => isReachable).map(({ id }) => id))
  const processes = figures.members.filter((member) => member.role === 'process').length
  page.family(raft.hasLeader).add(flag(leader !== null))
  page.family(raft.isReady).add(flag(figures.raft.isReady))
  page.family(raft.isLeader).add(flag(role === 'leader'))
  page.family(raft.term).add(term)
  page.family(raft.commitIndex).add(commitIndex)
  page.family(raft.appliedIndex).add(appliedIndex)
  page.family(raft.members).add(voters.length, 'role="voter"')
  page.add(all.length - voters.length, 'role="learner"')
  if (processes > 0) page.add(processes, 'role="process"')
  page.family(raft.failuresTolerated)
  // Writes need a majority of the voters. If 4 of 5 are reachable, the quorum is 3, so one more may fail. While the
  // voters change, writes need a majority of both the old and the new ones, so the smaller margin counts. A store that
  // keeps its log in PostgreSQL gets no value here, because its members do not vote.
  const margins = figures.raft.voterSets.map((ids) => {
    const quorum = Math.floor(ids.length / 2) + 1
    return ids.filter((id) => reachable.has(id)).length - quorum
  })
  if (margins.length > 0) page.add(Math.min(...margins))
  page.family(raft.leaderChanges).add(leaderChanges)
  page.family(raft.proposals).add(proposals.applied, 'outcome="applied"')
  page.add(proposals.notApplied, 'outcome="not-applied"').add(proposals.unknown, 'outcome="unknown"')
  page.family(raft.pending).add(pendingCommands)
  page.family(raft.commit).histogram([events.commit])
  page.family(raft.apply).histogram([events.apply])
  page.family(raft.readIndex).histogram([events.readIndex])
  page.family(raft.leaseExpired).add(figures.raft.leaseLapses)
}

function writeMembers(page: Page, { members: memberMetrics }: Sources): void {
  const all = onePerName(memberMetrics)
  const addPerMember = (valueOf: (member: MemberMetrics) => number): void => {
    for (const member of all) page.add(valueOf(member), labelled(['member'], [member.name]))
  }
  page.family(members.reachable)
  addPerMember(({ isReachable }) => flag(isReachable))
  page.family(members.lag)
  addPerMember(({ lagEntries }) => lagEntries)
  page.family(members.roundTrip)
  addPerMember(({ roundTripMs }) => roundTripMs / 1000)
  page.family(members.clockSkew)
  addPerMember(({ clockSkewMs }) => clockSkewMs / 1000)
}

function writeDisk(page: Page, { figures: { log, changes }, events }: Sources): void {
  const { createdBytes, installedBytes, createdAtMs } = events.snapshot
  page.family(disk.fsync).histogram([events.fsync])
  page.family(disk.written).add(events.writtenBytes)
  page.family(disk.used).add(log.diskBytes ?? 0, 'kind="log"')
  page.add(log.snapshotBytes ?? 0, 'kind="snapshot"')
  // `diskBytes` is null if the node has no data directory. Its history of changes then takes no disk space either.
  page.add(log.diskBytes === null ? 0 : (changes?.bytes ?? 0), 'kind="changes"')
  page.family(disk.free).add(log.volumeFreeBytes ?? 0)
  page.family(disk.size).add(log.volumeBytes ?? 0)
  page.family(disk.isFull).add(flag(events.isFull))
  page.family(disk.snapshotCreated).add(createdBytes)
  page.family(disk.snapshotInstalled).add(installedBytes)
  page.family(disk.snapshotTime).add(createdAtMs / 1000)
}

function writeStore(page: Page, { figures, events, watches, clients }: Sources): void {
  const { keys, revision, memoryBytes } = figures.store
  page.family(store.keys).add(keys)
  page.family(store.revision).add(revision)
  page.family(store.memory).add(memoryBytes)
  const { usedBytes, heapUsedBytes, quotaBytes, heapQuotaBytes } = figures.memory
  page.family(store.memoryUsed).add(usedBytes, 'quota="data"')
  page.add(heapUsedBytes, 'quota="heap"')
  page.family(store.memoryQuota).add(quotaBytes, 'quota="data"')
  page.add(heapQuotaBytes, 'quota="heap"')
  page.family(store.expired).add(events.expiredKeys)
  page.family(store.oldest).add(figures.changes?.oldest ?? revision)
  page.family(store.watches).add(watches.watches)
  page.family(store.watchEvents).add(watches.changes)
  page.family(store.watchLag).add(watches.lagRevisions)
  page.family(store.watchClosed)
  for (const [reason, count] of clients.watchesEnded) page.add(count, labelled(['reason'], [reason]))
  page.family(store.historyLeft).add(watches.historyLeft)
}

function writeNode(page: Page, { eventLoop, events, plugins, restarts, about }: Sources): void {
  page.family(node.eventLoop).quantiles(eventLoop)
  page.family(node.stalls).add(events.stalls)
  page.family(node.divergences).add(events.divergences)
  page.family(node.restarts)
  for (const [reason, count] of Object.entries(restarts)) page.add(count, labelled(['reason'], [reason]))
  page.family(node.pluginFailures)
  for (const plugin of plugins) {
    page.add(events.pluginFailures.get(plugin) ?? 0, labelled(['plugin'], [plugin]))
  }
  const { version, nodeId, clusterId } = about
  page.family(node.build).add(1, labelled(['version', 'node_id', 'cluster_id'], [version, nodeId, clusterId]))
}

function writeSafety(page: Page, { safety: safetyMetrics }: Sources): void {
  page.family(safety.backupTime)
  for (const [target, atMs] of safetyMetrics.backups) page.add(atMs / 1000, labelled(['target'], [target]))
  page.family(safety.backupFirstDue)
  for (const [target, atMs] of safetyMetrics.firstDue) page.add(atMs / 1000, labelled(['target'], [target]))
  page.family(safety.backupFailures).add(safetyMetrics.backupFailures)
  page.family(safety.backupVerified)
  for (const [target, isValid] of safetyMetrics.verified)
    page.add(flag(isValid), labelled(['target'], [target]))
  page.family(safety.certificateEnd)
  for (const [use, endsAtMs] of safetyMetrics.certificates)
    page.add(endsAtMs / 1000, labelled(['cert'], [use]))
  page.family(safety.auditDropped).add(safetyMetrics.auditDropped)
  page.family(safety.isAuditSpaceLow).add(flag(safetyMetrics.isAuditSpaceLow))
  page.family(safety.isAuditBlocked).add(flag(safetyMetrics.isAuditBlocked))
}
