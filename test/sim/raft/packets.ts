/** Sends messages: the network decides when they arrive, and which are archived to return much later. */
import { freeze } from './freeze.ts'
import { archive, linkOf, schedule } from './network.ts'
import type { Packet, Node, SimulatedCluster } from './cluster.ts'

const arrivals: number[] = []

export function sendPacket(cluster: SimulatedCluster, from: Node, to: Node, packet: Packet): void {
  if (to.retired) return
  if (cluster.profile.frozen) freeze(packet)
  archive(cluster.network, cluster.chance, () => ({ from, to, packet }))
  schedule(cluster.network, from.slot, to.slot, cluster.now, arrivals)
  if (arrivals.length === 0) cluster.counters.lost++
  else if (arrivals.length === 2) cluster.counters.duplicated++
  for (const at of arrivals) deliverAt(cluster, from, to, packet, at)
}

export function deliverAt(cluster: SimulatedCluster, from: Node, to: Node, packet: Packet, at: number): void {
  cluster.eventQueue.add({
    at,
    sequence: 0,
    kind: 'packet',
    node: to,
    life: 0,
    from,
    connection: linkOf(cluster.network, from.slot, to.slot).connection,
    packet,
    run: undefined,
    label: packet.type,
  })
}
