/** Processes one `Ready` of a node's core, and shows each part of it to the checks. */
import {
  type Entry,
  type Membership,
  type Ready,
  type Removal,
  status,
  type TransferEnd,
} from '../../../core/raft/index.ts'
import { answerReads, forgetWritesThrough, refuseReads, settleWrites } from './clients.ts'
import { holds } from './disk.ts'
import { mix } from './hash.ts'
import {
  checkApply,
  checkChange,
  checkClusterTime,
  checkInstall,
  checkMembership,
  checkRemoval,
  checkTransfer,
} from './commit-invariants.ts'
import { chainEnd, checkLeader, checkPersist, checkSend, Violation } from './invariants.ts'
import { sendPacket } from './packets.ts'
import { applyToModel, hashEntry, modelFrom } from './model.ts'
import {
  beginPersist,
  compact,
  readEntries,
  readSnapshot,
  snapshotAt,
  takeSnapshotIfDue,
  writeSnapshot,
} from './store.ts'
import { type Node, traceLine, type SimulatedCluster } from './cluster.ts'

export function carryOut(cluster: SimulatedCluster, node: Node, ready: Ready): void {
  if (node.storageFailed && (ready.send.length > 0 || ready.persist || ready.committed.length > 0)) {
    throw new Violation('a node whose disk failed is silent', `${node.id} ${JSON.stringify(ready)}`)
  }
  const before = node.leadership
  if (ready.leadership) node.leadership = ready.leadership
  const { role, term } = node.leadership
  const stillLeads = role === 'leader' && before.role === 'leader' && before.term === term
  if (ready.persist) {
    checkPersist(cluster.invariants, node, ready.persist, stillLeads ? term : 0)
    checkChange(node, ready.persist, node.leadership)
    beginPersist(cluster, node, ready.persist)
  }
  if (role === 'leader' && !stillLeads) leads(cluster, node)
  for (const envelope of ready.send) {
    checkSend(cluster.invariants, node, envelope)
    const to = cluster.byId.get(envelope.to)
    if (!to) continue
    if (envelope.message.type === 'preVoteResult' && !envelope.message.granted && !isBehind(to, node)) {
      cluster.counters.refusedByStickiness++
    }
    if (envelope.message.type === 'requestVote' && envelope.message.reason === 'transfer') {
      node.transferTerm = envelope.message.term
    }
    sendPacket(cluster, node, to, envelope.message)
  }
  if (ready.installed) install(cluster, node, ready.installed.index)
  if (ready.committed.length > 0) applyCommitted(cluster, node, ready.committed)
  answerReads(cluster, node, ready.reads)
  refuseReads(cluster, node, ready.refusedReads)
  for (const end of ready.transfersEnded) endTransfer(cluster, node, end)
  if (ready.removed) leave(cluster, node, ready.removed)
  if (ready.compact !== undefined) compact(cluster, node, ready.compact)
  for (const read of ready.entryReads) readEntries(cluster, node, read)
  for (const read of ready.snapshotReads) readSnapshot(cluster, node, read)
  for (const write of ready.snapshotWrites) writeSnapshot(cluster, node, write)
  takeSnapshotIfDue(cluster, node)
}

/** Whether a's log is less up to date than b's (3.6.1). */
function isBehind({ chain: a }: Node, { chain: b }: Node): boolean {
  const term = a.terms.at(-1)! - b.terms.at(-1)!
  return term < 0 || (term === 0 && chainEnd(a) < chainEnd(b))
}

function leads(cluster: SimulatedCluster, node: Node): void {
  const { term } = node.leadership
  cluster.counters.leaderChanges++
  if (node.transferTerm === term) cluster.counters.transfersDone++
  cluster.traceHash = mix(mix(cluster.traceHash, term), node.serial)
  traceLine(cluster, () => `${node.id} leads term ${term}`)
  checkLeader(cluster.invariants, node, term, status(node.raft!).lastIndex)
}

function endTransfer(cluster: SimulatedCluster, node: Node, { to, outcome }: TransferEnd): void {
  node.isHandingOver = false
  cluster.counters.transfersEnded++
  traceLine(cluster, () => `${node.id} transfers leadership to ${to}: ${outcome}`)
  if (outcome !== 'done' || to === node.id) return
  checkTransfer(cluster.invariants, node, to)
}

/**
 * The node is no member any more; half of these nodes stop at once, as they should, and the others continue.
 */
function leave(cluster: SimulatedCluster, node: Node, removal: Removal): void {
  traceLine(
    cluster,
    () => `${node.id} was removed at ${removal.index}, says ${removal.reportedBy ?? 'its log'}`,
  )
  if (removal.reportedBy === null) cluster.counters.leftByOwnLog++
  else cluster.counters.leftWhenTold++
  checkRemoval(cluster.invariants, node, removal, status(node.raft!).commitIndex)
  if (node.stream.chance(0.5)) node.retired = true
}

function applyCommitted(cluster: SimulatedCluster, node: Node, entries: readonly Entry[]): void {
  const isHolder = (id: string, entry: Entry) => holdsEntry(cluster, id, entry)
  for (const entry of entries) {
    const { applied } = node.model
    if (entry.index !== applied.index + 1) {
      throw new Violation('entries are applied in order', `${node.id} ${entry.index} after ${applied.index}`)
    }
    const hash = hashEntry(entry)
    applyToModel(node.model, entry, hash)
    const first = entry.index === cluster.invariants.states.length
    const memberships = () => electorates(cluster, applied.membership, entry.index)
    checkApply(cluster.invariants, node, entry, hash, node.leadership.term, memberships, isHolder)
    if (first) cluster.invariants.committedAtMs.push(cluster.now)
    settleWrites(cluster, node, entry)
    if (first) checkClusterTime(cluster.invariants, entry, mostTimePassed(cluster))
    if (first && entry.membership)
      checkMembership(cluster.invariants, node, applied.membership, entry.membership)
  }
  const last = node.model.applied.index
  cluster.traceHash = mix(cluster.traceHash, node.model.hash)
  traceLine(cluster, () => `${node.id} applies through ${last}`)
}

/**
 * The time that wall clocks may have added over a restart of all electors, if they were set while their nodes
 * could not record it. Which nodes these are is only known while no membership changes.
 */
function mostTimePassed({ now, profile, noRestarts, wallAheadMs }: SimulatedCluster): number {
  const quorum = profile.membershipChanges ? 1 : Math.floor(profile.nodes / 2) + 1
  return now * (1 + profile.drift) + (noRestarts ? 0 : wallAheadMs / quorum)
}

/**
 * Whether the entry is on the disk of that node, or was before a power loss with relaxed fsync: an earlier
 * acknowledgement may still count, and the node grants no vote until it has the entry again.
 */
function holdsEntry(cluster: SimulatedCluster, id: string, entry: Entry): boolean {
  const node = cluster.byId.get(id)
  return node !== undefined && (node.hasLostTail || holds(node.disk, entry.index, entry.term))
}

/**
 * The memberships by which the entry may have been committed: the one applied before it, later ones in any
 * log, or one that a leader has appended and not yet written. The leader may have crashed before the write,
 * so once a joint membership is committed, the final one may be in force without being on any disk.
 */
function electorates(cluster: SimulatedCluster, applied: Membership, index: number): readonly Membership[] {
  const { invariants } = cluster
  const found = [applied, finalOf(applied)]
  for (const written of invariants.memberships) {
    if (written.index < index) continue
    found.push(written.membership)
    if (written.index <= invariants.commitIndex) found.push(finalOf(written.membership))
  }
  for (const node of cluster.slots) {
    if (node?.raft && node.leadership.role === 'leader') found.push(status(node.raft).membership)
  }
  return found
}

const finalOf = (membership: Membership): Membership => ({ ...membership, outgoing: [] })

function install(cluster: SimulatedCluster, node: Node, index: number): void {
  const snapshot = snapshotAt(node, index)
  const model = snapshot && modelFrom(snapshot)
  checkInstall(cluster.invariants, node, model)
  node.model = model
  cluster.counters.snapshotsInstalled++
  traceLine(cluster, () => `${node.id} installs snapshot ${index}`)
  forgetWritesThrough(cluster, node, index)
}
