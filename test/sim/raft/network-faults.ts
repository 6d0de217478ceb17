/** Faults of the network: partitions of every shape, resets, slow links, and old messages that return. */
import { deliverAt } from './packets.ts'
import { cut, linkOf, resetConnection } from './network.ts'
import type { OperationKind, PartitionShape, Target } from './plan.ts'
import { processInput, hand } from './process.ts'
import { find } from './targets.ts'
import { later, type Node, traceLine, type SimulatedCluster } from './cluster.ts'

export function partition(
  cluster: SimulatedCluster,
  shape: PartitionShape,
  target: Target,
  bits: number,
  forMs: number,
): void {
  const victim = find(cluster, target)?.slot ?? 0
  const mend = cut(cluster.network, cutsOf(shape, victim, bits, cluster.slots.length))
  cluster.counters.partition++
  const heal = () => {
    if (cluster.calm) return
    mend()
    traceLine(cluster, () => `${shape} partition heals`)
  }
  later(cluster, forMs, 'heal', heal)
}

/** Cuts the links between two nodes. */
export function separate(cluster: SimulatedCluster, a: Node, b: Node, forMs: number): void {
  const mend = cut(cluster.network, [
    [a.slot, b.slot],
    [b.slot, a.slot],
  ])
  later(cluster, forMs, 'heal', () => {
    if (!cluster.calm) mend()
  })
}

function cutsOf(shape: PartitionShape, victim: number, bits: number, nodes: number): [number, number][] {
  const pairs: [number, number][] = []
  const side = (slot: number): number => (bits >>> slot) & 1
  for (let from = 0; from < nodes; from++) {
    for (let to = 0; to < nodes; to++) {
      if (from !== to && isCut(shape, from, to, victim, side)) pairs.push([from, to])
    }
  }
  return pairs
}

function isCut(
  shape: PartitionShape,
  from: number,
  to: number,
  victim: number,
  side: (slot: number) => number,
): boolean {
  switch (shape) {
    case 'halves':
      return side(from) !== side(to)
    case 'isolate':
      return from === victim || to === victim
    case 'bridge':
      return from !== victim && to !== victim && side(from) !== side(to)
    case 'one-way':
      return side(from) < side(to)
    case 'deaf':
      return to === victim
    case 'mute':
      return from === victim
  }
}

export function reset(cluster: SimulatedCluster, first: Target, slotB: number, deafMs: number): void {
  const a = find(cluster, first)
  const b = cluster.slots[slotB]
  if (!a || !b || a === b) return
  cluster.counters.reset++
  resetConnection(cluster.network, a.slot, slotB)
  if (!cluster.profile.hints) return
  // The connection was reset and the first reconnect refused, although the peer lives.
  processInput(cluster, a, { type: 'peerLost', peer: b.id })
  processInput(cluster, b, { type: 'peerLost', peer: a.id })
  if (deafMs > 0) deafen(cluster, a, deafMs)
}

/**
 * A node that considers itself leader, and receives nothing, gets requests for reads as long as its lease
 * lasts.
 */
export function deafen(cluster: SimulatedCluster, node: Node, forMs: number): void {
  partition(cluster, 'deaf', node.slot, 0, forMs)
  if (node.leadership.role === 'leader') keepAsking(cluster, node, 'lease-read', forMs)
}

export function keepAsking(cluster: SimulatedCluster, node: Node, kind: OperationKind, forMs: number): void {
  for (let i = 1; i <= 20; i++) {
    const operation = { at: 0, kind, pick: 1, anywhere: false, count: 1 }
    const ask = () => {
      if (!cluster.calm) hand(cluster, node, { type: 'operation', operation })
    }
    later(cluster, (forMs * i) / 20, kind, ask, node)
  }
}

export function clog(
  cluster: SimulatedCluster,
  from: number,
  to: number,
  extraMs: number,
  forMs: number,
): void {
  if (from === to) return
  const link = linkOf(cluster.network, from, to)
  cluster.counters.clog++
  link.extraMs += extraMs
  later(cluster, forMs, 'unclog', () => {
    if (!cluster.calm) link.extraMs -= extraMs
  })
}

export function replay(cluster: SimulatedCluster, picks: readonly number[]): void {
  const { archive } = cluster.network
  for (const pick of picks) {
    const delivery = archive[pick % archive.length]
    if (!delivery) continue
    cluster.counters.replayed++
    deliverAt(cluster, delivery.from, delivery.to, delivery.packet, cluster.now + 0.01)
  }
}
