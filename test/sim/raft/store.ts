/**
 * The disk of a node: writing log batches, taking, receiving and sending snapshots, and compacting. Every
 * step takes time, and a crash may happen in each.
 */
import {
  type Entry,
  type EntryRead,
  type HardState,
  type Input,
  type Persist,
  snapshotMeta,
  type SnapshotMeta,
  type SnapshotRead,
  type SnapshotWrite,
} from '../../../core/raft/index.ts'
import { compactLog, lastIndex, resetLog, type StoredSnapshot, syncLog, writeBatch } from './disk.ts'
import { chainOf, Violation } from './invariants.ts'
import { modelFrom, snapshotOf } from './model.ts'
import { later, type Node, traceLine, type SimulatedCluster } from './cluster.ts'

/** The approximate size of an entry in addition to its data. */
const ENTRY_BYTES = 60

/**
 * Limits one step of a disk that is not stalled, so that everything that began before the end of the faults
 * completes.
 */
const mostMs = 1000

function latency(cluster: SimulatedCluster, node: Node): number {
  if (cluster.calm) return 0.1 + node.stream.float()
  const { profile } = cluster
  const slow = profile.diskTailRate > 0 && node.stream.chance(profile.diskTailRate) ? 20 : 1
  const usual = profile.diskMs * slow * (0.2 + node.stream.exponential(0.8))
  return Math.max(0, node.diskStalledUntil - cluster.now) + Math.min(usual, mostMs)
}

// ------------------------------------------------------------------------------------------------------- log

export function beginPersist(cluster: SimulatedCluster, node: Node, persist: Persist): void {
  if (node.persisting) {
    throw new Violation(
      'one write at a time',
      `${node.id} ${persist.sequence} while ${node.persisting.sequence}`,
    )
  }
  node.persisting = persist
  node.markingMs = node.wallSetMs
  later(cluster, latency(cluster, node), 'persisted', () => persisted(cluster, node, persist), node)
}

function persisted(cluster: SimulatedCluster, node: Node, persist: Persist): Input {
  if (node.failsForMs !== undefined) {
    cluster.counters['fsync-failure']++
    traceLine(cluster, () => `${node.id} fails to write`)
    return { type: 'storageFailed' }
  }
  if (!fits(node, persist)) return refused(cluster, node, persist)
  finishPersist(node, persist)
  syncIfDue(cluster, node, persist)
  node.persisting = undefined
  traceLine(cluster, () => `${node.id} has persisted ${describePersist(persist)}`)
  return { type: 'persisted', sequence: persist.sequence }
}

/** Like the driver: the log is reset in a step of its own, for which there is space. */
function refused(cluster: SimulatedCluster, node: Node, { sequence, reset }: Persist): Input {
  cluster.counters.persistsRefused++
  node.seesRoomFrom = 0
  traceLine(cluster, () => `${node.id} has no room for what it was to persist`)
  if (reset) resetForPersist(node, reset)
  node.chain = chainOf(cluster.invariants, node.disk)
  node.persisting = undefined
  return { type: 'persistRefused', sequence }
}

/** Whether the disk accepts the batch: all of it, or nothing. */
export function fits(node: Node, { batch }: Persist): boolean {
  return batch.entries.length === 0 || bytesOf(batch.entries) <= node.roomBytes
}

const bytesOf = (entries: readonly Entry[]): number =>
  entries.reduce((sum, { data }) => sum + ENTRY_BYTES + data.length, 0)

/** Data that is not fsynced at once is fsynced within the interval. */
function syncIfDue(cluster: SimulatedCluster, node: Node, persist: Persist): void {
  const { fsyncEveryMs } = cluster.profile
  if (fsyncEveryMs === 0 || persist.batch.mustSync || persist.reset) syncLog(node.disk)
  else later(cluster, fsyncEveryMs * node.stream.float(), 'interval fsync', () => syncLog(node.disk), node)
}

export function resetForPersist(node: Node, reset: NonNullable<Persist['reset']>): void {
  resetLog(node.disk, reset.meta)
  writeHardState(node, reset.hardState)
}

export function finishPersist(node: Node, persist: Persist): void {
  if (persist.reset) resetForPersist(node, persist.reset)
  if (persist.batch.hardState) writeHardState(node, persist.batch.hardState)
  node.roomBytes -= bytesOf(persist.batch.entries)
  const fault = writeBatch(node.disk, persist.batch)
  if (fault) throw new Violation('a batch fits the log on disk', `${node.id}: ${fault}`)
}

function writeHardState(node: Node, next: HardState): void {
  const { disk } = node
  const old = disk.hardState
  const keepsVote = next.term > old.term || old.votedFor === null || next.votedFor === old.votedFor
  if (next.term < old.term || !keepsVote) {
    throw new Violation(
      'term and vote never go back',
      `${node.id} ${JSON.stringify(old)} to ${JSON.stringify(next)}`,
    )
  }
  if (next.wallMark !== disk.hardState.wallMark) {
    node.wallSetMs -= node.markingMs
    node.markingMs = 0
  }
  disk.hardState = next
}

function describePersist(persist: Persist): string {
  const { batch, reset } = persist
  const parts = [
    reset && `reset to ${reset.meta.index}`,
    batch.truncateFrom !== undefined && `cut from ${batch.truncateFrom}`,
    batch.entries.length > 0 && `${batch.entries[0]!.index}..${batch.entries.at(-1)!.index}`,
    batch.hardState && `term ${batch.hardState.term} vote ${batch.hardState.votedFor}`,
  ]
  return parts.filter(Boolean).join(', ') || 'nothing'
}

/** Answers with what is on the disk when the read ends: all of it, a part, or nothing. */
export function readEntries(cluster: SimulatedCluster, node: Node, { to, from, through }: EntryRead): void {
  const { counters, profile } = cluster
  const { term } = node.leadership
  // A log that is about to be reset may lack entries that only the snapshot has made durable.
  if (through > Math.max(lastIndex(node.disk), node.disk.snapshot.meta.index)) {
    throw new Violation('released entries are on disk', `${node.id} reads through ${through}`)
  }
  const answer = (): Input => {
    const { base, entries } = node.disk
    const fails = !cluster.calm && node.stream.chance(0.05)
    const last = node.stream.chance(0.8) ? through : from + node.stream.below(through - from + 1)
    const found = fails || from <= base ? [] : entries.slice(from - base - 1, last - base)
    counters[found.length > 0 ? 'entryReads' : 'entryReadsFailed']++
    if (node.leadership.role !== 'leader' || node.leadership.term !== term) counters.entryReadsOutlived++
    traceLine(cluster, () => `${node.id} has read ${found.length} entries from ${from} for ${to}`)
    return { type: 'entriesRead', to, from, entries: found }
  }
  const slowMs = !cluster.calm && node.stream.chance(0.05) ? 2 * profile.electionTimeoutMs : 0
  later(cluster, latency(cluster, node) + slowMs * node.stream.float(), 'entries read', answer, node)
}

export function compact(cluster: SimulatedCluster, node: Node, index: number): void {
  if (index > node.disk.snapshot.meta.index) {
    throw new Violation('the log is compacted behind a durable snapshot', `${node.id} at ${index}`)
  }
  node.compacting = index
  cluster.counters.compactions++
  finishCompaction(cluster, node, index)
}

/** The log store processes one call at a time, so a pending write comes first. */
function finishCompaction(cluster: SimulatedCluster, node: Node, index: number): void {
  const run = () => {
    if (node.persisting) {
      finishCompaction(cluster, node, index)
      return
    }
    compactLog(node.disk, index)
    if (node.compacting === index) node.compacting = 0
  }
  later(cluster, latency(cluster, node), 'compacted', run, node)
}

// ----------------------------------------------------------------------------------------------- own snapshot

export function takeSnapshotIfDue(cluster: SimulatedCluster, node: Node): void {
  const { snapshotEvery } = cluster.profile
  const done = node.disk.snapshot.meta.index
  if (snapshotEvery > 0 && node.model.applied.index - done >= snapshotEvery) takeSnapshot(cluster, node)
}

export function takeSnapshot(cluster: SimulatedCluster, node: Node): void {
  const { raft, model } = node
  if (!raft || node.snapshotting || node.storageFailed) return
  if (model.applied.index <= node.disk.snapshot.meta.index) return
  const meta = snapshotMeta(raft, model.applied.index)
  if (!sameMeta(meta, model.applied)) {
    throw new Violation('a snapshot carries the facts of its index', `${node.id} ${JSON.stringify(meta)}`)
  }
  node.snapshotting = true
  const snapshot = { meta, data: snapshotOf(model, cluster.profile.snapshotBytes, node.serial).data }
  const run = () => {
    node.snapshotting = false
    storeSnapshot(node, snapshot)
    cluster.counters.snapshotsTaken++
    traceLine(cluster, () => `${node.id} has taken a snapshot at ${meta.index}`)
    const roomBytes = 16 * cluster.profile.retainBytes
    return {
      type: 'snapshotTaken',
      meta,
      catchUpRoom: { logBytes: roomBytes, memoryBytes: roomBytes },
    } as const
  }
  later(cluster, 2 * latency(cluster, node), 'snapshot taken', run, node)
}

function sameMeta(a: SnapshotMeta, b: SnapshotMeta): boolean {
  const words = ({ index, term, clusterTime, wallTime, membership: m }: SnapshotMeta) =>
    [index, term, clusterTime, wallTime, m.voters, m.outgoing, m.learners, m.removed].join(';')
  return words(a) === words(b)
}

/** The newest snapshot counts, whatever the order in which they became durable. */
export function storeSnapshot(node: Node, snapshot: StoredSnapshot): void {
  if (snapshot.meta.index <= node.disk.snapshot.meta.index) return
  node.previousSnapshot = node.disk.snapshot
  node.disk.snapshot = snapshot
}

export function snapshotAt(node: Node, index: number): StoredSnapshot | undefined {
  if (node.disk.snapshot.meta.index === index) return node.disk.snapshot
  return node.previousSnapshot?.meta.index === index ? node.previousSnapshot : undefined
}

// ------------------------------------------------------------------------------------------------- transfer

export function readSnapshot(cluster: SimulatedCluster, node: Node, read: SnapshotRead): void {
  const { to, offset } = read
  const { index } = read.meta
  const answer = (): Input => {
    const data = snapshotAt(node, index)?.data
    if (!data || offset > data.length || (!cluster.calm && node.stream.chance(0.01))) {
      cluster.counters.snapshotReadsFailed++
      return { type: 'snapshotReadFailed', to, index }
    }
    const end = Math.min(data.length, offset + Math.min(read.maxBytes, cluster.profile.chunkBytes))
    const done = end === data.length
    return { type: 'snapshotChunkRead', to, index, offset, data: data.slice(offset, end), done }
  }
  later(cluster, latency(cluster, node), 'snapshot read', answer, node)
}

export function writeSnapshot(cluster: SimulatedCluster, node: Node, write: SnapshotWrite): void {
  if (write.kind === 'abort') {
    node.receiving = undefined
    return
  }
  const { term } = node.leadership
  if (write.offset === 0) node.receiving = { meta: write.meta, term, bytes: [] }
  const { receiving } = node
  if (!receiving || receiving.bytes.length !== write.offset || receiving.meta.index !== write.meta.index) {
    throw new Violation('chunks are written in order', `${node.id} at ${write.offset} of ${write.meta.index}`)
  }
  for (const byte of write.data) receiving.bytes.push(byte)
  const { index } = write.meta
  if (write.done) {
    node.receiving = undefined
    if (receiving.term < term) cluster.counters.snapshotsResumed++
    commitReceived(cluster, node, { meta: write.meta, data: Uint8Array.from(receiving.bytes) })
    return
  }
  const offset = receiving.bytes.length
  const written = (): Input => ({ type: 'snapshotChunkWritten', index, offset })
  later(cluster, latency(cluster, node), 'snapshot chunk written', written, node)
}

function commitReceived(cluster: SimulatedCluster, node: Node, snapshot: StoredSnapshot): void {
  const { index } = snapshot.meta
  if (!modelFrom(snapshot)) throw new Violation('a received snapshot is whole', `${node.id} at ${index}`)
  node.committing = snapshot
  cluster.whenInstalling?.(node)
  const commit = (): Input => {
    node.committing = undefined
    if (!cluster.calm && node.stream.chance(0.02)) {
      cluster.counters.snapshotsRejected++
      return { type: 'snapshotRejected', index }
    }
    storeSnapshot(node, snapshot)
    traceLine(cluster, () => `${node.id} has received snapshot ${index}`)
    return { type: 'snapshotReceived', index }
  }
  later(cluster, 2 * latency(cluster, node), 'snapshot received', commit, node)
}
