/**
 * The clients: writes with unique payloads, and reads by lease and by ReadIndex, on the leader or forwarded
 * to it.
 *
 * Every result is checked against real-time order: what was acknowledged or observed before an operation
 * began is at or below `floor`, and the result must reflect it. All nodes agree on the state at each index,
 * so this is strict serializability over the whole store.
 */
import {
  type Entry,
  leaseRead,
  noteUse,
  propose,
  type ReadAnswer,
  type RefusedRead,
  step,
  type Time,
} from '../../../core/raft/index.ts'
import { readClocks } from '../../../runtime/testing/clocks.ts'
import { checkAnswer, checkEffect } from './commit-invariants.ts'
import { Violation } from './invariants.ts'
import { sendPacket } from './packets.ts'
import type { Operation } from './plan.ts'
import type { Packet, Node, PendingRead, SimulatedCluster } from './cluster.ts'

function timeOf(cluster: SimulatedCluster, node: Node): Time {
  return readClocks(node.clocks, cluster.now)
}

/** The node that a client calls: one that considers itself leader, or any node. */
export function chooseNode(cluster: SimulatedCluster, operation: Operation): Node | undefined {
  const up = cluster.slots.filter((node) => node?.raft !== undefined)
  const leading = operation.anywhere ? [] : up.filter((node) => node!.leadership.role === 'leader')
  const choice = leading.length > 0 ? leading : up
  return choice[operation.pick % choice.length]
}

export function runOperation(cluster: SimulatedCluster, node: Node, operation: Operation): void {
  if (operation.kind === 'write') write(cluster, node, operation)
  else read(cluster, node, operation.kind)
}

// ---------------------------------------------------------------------------------------------------- writes

function write(cluster: SimulatedCluster, node: Node, operation: Operation): void {
  const { invariants, counters } = cluster
  const first = invariants.effects.length
  const datas: Uint8Array[] = []
  for (let i = 0; i < operation.count; i++) {
    invariants.effects.push(0)
    datas.push(payload(first + i, cluster.profile.payloadBytes))
  }
  const stale = (operation.pick & 31) === 0
  const ids = stale
    ? propose(node.raft!, timeOf(cluster, node), datas, node.leadership.term - 1)
    : propose(node.raft!, timeOf(cluster, node), datas)
  if (!ids) {
    counters.writesRefused += operation.count
    invariants.effects.fill(-1, first)
    return
  }
  if (stale) throw new Violation('proposals are fenced by term', node.id)
  ids.forEach(({ index, term }, i) => {
    node.pendingWrites.set(index, { term, payload: first + i, floor: invariants.floor })
  })
}

function payload(number: number, sizeBytes: number): Uint8Array {
  const data = new Uint8Array(sizeBytes)
  for (let i = 0; i < 4; i++) data[i] = number >>> (8 * i)
  return data
}

function payloadOf(entry: Entry): number {
  const { data } = entry
  return data[0]! | (data[1]! << 8) | (data[2]! << 16) | (data[3]! << 24)
}

/** The entry is applied on this node, so the write that waits for its index has a result. */
export function settleWrites(cluster: SimulatedCluster, node: Node, entry: Entry): void {
  const { invariants, counters } = cluster
  const number = entry.kind === 'commands' ? payloadOf(entry) : 0
  if (number > 0 && invariants.effects[number] !== entry.index)
    checkEffect(invariants, node.id, entry, number)
  const pending = node.pendingWrites.get(entry.index)
  if (!pending) return
  node.pendingWrites.delete(entry.index)
  if (pending.term !== entry.term) {
    counters.writesLost++
    if (invariants.effects[pending.payload] === 0) invariants.effects[pending.payload] = -1
    return
  }
  if (pending.payload !== number) throw new Violation('an acknowledged write is the one proposed', node.id)
  counters.writesAcked++
  checkAnswer(invariants, 'write', entry.index, pending.floor, true)
}

/** A snapshot has replaced the entries, so this node does not know the outcome of these writes. */
export function forgetWritesThrough(cluster: SimulatedCluster, node: Node, index: number): void {
  for (const pending of node.pendingWrites.keys()) {
    if (pending > index) continue
    node.pendingWrites.delete(pending)
    cluster.counters.writesUnknown++
  }
}

/** The process has ended, and its callers get no more responses. */
export function dropPending(cluster: SimulatedCluster, node: Node): void {
  cluster.counters.writesUnknown += node.pendingWrites.size
  cluster.counters.readsUnknown += node.coreReads.size + node.remoteReads.size + node.waitingReads.length
  node.pendingWrites.clear()
  node.coreReads.clear()
  node.remoteReads.clear()
  node.waitingReads = []
}

// ----------------------------------------------------------------------------------------------------- reads

function read(cluster: SimulatedCluster, node: Node, kind: 'read' | 'lease-read'): void {
  const { floor } = cluster.invariants
  if (node.leadership.role === 'leader') {
    readHere(cluster, node, { floor, kind }, kind === 'lease-read')
    return
  }
  const leader = node.leadership.leader === null ? undefined : cluster.byId.get(node.leadership.leader)
  if (!leader || leader === node) {
    readHere(cluster, node, { floor, kind }, kind === 'lease-read')
    return
  }
  const id = cluster.nextReadId++
  node.remoteReads.set(id, { floor, kind: 'forwarded read' })
  sendPacket(cluster, node, leader, { type: 'readIndex', id, lease: kind === 'lease-read' })
}

/** Reads on this node: at once by its lease, or after a round of heartbeats. */
function readHere(cluster: SimulatedCluster, node: Node, pending: PendingRead, byLease: boolean): void {
  const time = timeOf(cluster, node)
  noteUse(node.raft!)
  const index = byLease ? leaseRead(node.raft!, time) : undefined
  if (index !== undefined) {
    resolveRead(cluster, node, pending, index)
    return
  }
  const id = cluster.nextReadId++
  node.coreReads.set(id, pending.kind === 'lease-read' ? { ...pending, kind: 'read' } : pending)
  step(node.raft!, time, { type: 'read', id })
}

function resolveRead(cluster: SimulatedCluster, node: Node, pending: PendingRead, index: number): void {
  const { askedBy } = pending
  if (askedBy) sendPacket(cluster, node, askedBy.node, { type: 'readIndexResult', id: askedBy.id, index })
  else if (node.model.applied.index >= index) answer(cluster, node, pending)
  else node.waitingReads.push({ index, read: pending })
}

function answer(cluster: SimulatedCluster, node: Node, { kind, floor }: PendingRead): void {
  checkAnswer(cluster.invariants, kind, node.model.applied.index, floor, false)
  if (kind === 'lease-read') cluster.counters.leaseReads++
  else if (kind === 'read') cluster.counters.reads++
  else cluster.counters.forwardedReads++
}

/** Processes the results of the core, and the reads that waited for the entries applied now. */
export function answerReads(cluster: SimulatedCluster, node: Node, answers: readonly ReadAnswer[]): void {
  for (const { id, index } of answers) resolveRead(cluster, node, takeRead(node, id), index)
  if (node.waitingReads.length === 0) return
  const waiting = node.waitingReads
  node.waitingReads = waiting.filter(({ index }) => index > node.model.applied.index)
  for (const { index, read: pending } of waiting) {
    if (index <= node.model.applied.index) answer(cluster, node, pending)
  }
}

export function refuseReads(cluster: SimulatedCluster, node: Node, refused: readonly RefusedRead[]): void {
  for (const { id } of refused) {
    const { askedBy } = takeRead(node, id)
    if (askedBy)
      sendPacket(cluster, node, askedBy.node, { type: 'readIndexResult', id: askedBy.id, index: null })
    else cluster.counters.readsRefused++
  }
}

function takeRead(node: Node, id: number): PendingRead {
  const pending = node.coreReads.get(id)
  if (!pending) throw new Violation('a read is answered once', `${node.id} read ${id}`)
  node.coreReads.delete(id)
  return pending
}

/** A message for the core, or one that drivers exchange for forwarded reads. */
export function receivePacket(cluster: SimulatedCluster, node: Node, from: Node, packet: Packet): void {
  if (packet.type === 'readIndex') {
    const askedBy = { node: from, id: packet.id }
    readHere(cluster, node, { floor: 0, kind: 'forwarded read', askedBy }, packet.lease)
  } else if (packet.type === 'readIndexResult') {
    const pending = node.remoteReads.get(packet.id)
    if (!pending) return
    node.remoteReads.delete(packet.id)
    if (packet.index === null) cluster.counters.readsRefused++
    else resolveRead(cluster, node, pending, packet.index)
  } else {
    step(node.raft!, timeOf(cluster, node), { type: 'message', from: from.id, message: packet })
  }
}
