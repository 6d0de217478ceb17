/** Faults of one process, its disk and its clock. */
import { stepWall } from '../../../runtime/testing/clocks.ts'
import { loseTail } from './disk.ts'
import type { Fault, Target } from './plan.ts'
import { crash, processInput, pause, start, stopCleanly } from './process.ts'
import { takeSnapshot } from './store.ts'
import { later, type Node, traceLine, type SimulatedCluster } from './cluster.ts'

export type NodeFault = Extract<Fault, { target: Target }>

export function applyNodeFault(
  cluster: SimulatedCluster,
  node: Node,
  fault: Exclude<NodeFault, { kind: 'partition' }>,
): void {
  const { counters } = cluster
  if (fault.kind !== 'snapshot' && fault.kind !== 'tail-loss')
    counters[fault.kind === 'fsync-failure' ? 'fsync-failures-armed' : fault.kind]++
  switch (fault.kind) {
    case 'crash':
      crashFor(cluster, node, fault.downMs)
      break
    case 'stop':
      stop(cluster, node, fault.downMs)
      break
    case 'pause':
    case 'suspend':
      pause(cluster, node, fault.forMs, fault.kind === 'suspend')
      break
    case 'wall-step':
      stepWall(node.clocks, fault.byMs)
      if (node.raft) node.wallSetMs += fault.byMs
      else cluster.wallAheadMs += Math.max(0, fault.byMs)
      break
    case 'disk-stall':
      node.diskStalledUntil = cluster.now + fault.forMs
      break
    case 'disk-full':
      for (const each of fault.all ? cluster.slots : [node]) if (each) fillDisk(cluster, each, fault)
      break
    case 'fsync-failure':
      node.failsForMs = fault.downMs
      break
    case 'tail-loss':
      losePower(cluster, node, fault.downMs)
      break
    case 'snapshot':
      if (node.pausedUntil <= cluster.now) takeSnapshot(cluster, node)
      break
  }
}

export function crashFor(cluster: SimulatedCluster, node: Node | undefined, downMs: number): void {
  if (!node?.raft) return
  crash(cluster, node)
  later(cluster, downMs, 'restart', () => start(cluster, node))
}

/** One machine at a time: if two lose their last entries, acknowledged ones may be lost. */
export function losePower(cluster: SimulatedCluster, node: Node, downMs: number): void {
  if (cluster.slots.some((other) => other?.inDoubt)) return
  cluster.counters['tail-loss']++
  crashFor(cluster, node, downMs)
  const lost = loseTail(node.disk)
  cluster.counters.entriesLost += lost
  node.inDoubt = true
  node.hasLostTail = true
  traceLine(cluster, () => `${node.id} has lost power, and ${lost} entries`)
}

/** Until there is space again, or another fault has filled the disk. */
function fillDisk(cluster: SimulatedCluster, node: Node, fault: Extract<Fault, { kind: 'disk-full' }>): void {
  const { roomBytes, blindMs, forMs } = fault
  traceLine(cluster, () => `the disk of ${node.id} takes ${roomBytes} bytes more`)
  const until = cluster.now + forMs
  node.roomBytes = roomBytes
  node.fullUntil = until
  node.seesRoomFrom = cluster.now + blindMs
  later(cluster, forMs, 'room', () => {
    if (node.fullUntil === until) node.roomBytes = Infinity
  })
}

/** A clean stop transfers leadership first, waits a little, and ends. */
function stop(cluster: SimulatedCluster, node: Node, downMs: number): void {
  if (node.leadership.role === 'leader') processInput(cluster, node, { type: 'transfer' })
  const end = () => {
    stopCleanly(cluster, node)
    later(cluster, downMs, 'restart', () => start(cluster, node))
  }
  later(cluster, node.stream.between(1, 100), 'stop', end, node)
}
