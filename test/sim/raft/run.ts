/**
 * One run: founds the cluster, executes the plan, then repairs everything and checks that the cluster
 * recovers. The outcome is a record, always the same for one seed.
 */
import { createCounters, type Counters } from './counters.ts'
import { chooseNode } from './clients.ts'
import { describePacket } from './describe.ts'
import { applyFault } from './faults.ts'
import { mix } from './hash.ts'
import { checkEnd } from './commit-invariants.ts'
import { Violation } from './invariants.ts'
import { requireProgress } from './liveness.ts'
import type { Plan } from './plan.ts'
import type { Failure, Outcome } from './simulator.ts'
import { processInput, hand, start, timerFires, wake } from './process.ts'
import { linkOf } from './network.ts'
import {
  addNode,
  createCluster,
  diskOf,
  type SimulationEvent,
  noteTrace,
  traceLine,
  type SimulatedCluster,
} from './cluster.ts'

export function run(plan: Plan, trace?: (line: string) => void): Outcome<Counters> {
  const cluster = createCluster(plan, trace)
  let failure: Failure | undefined
  try {
    found(cluster)
    play(cluster)
    requireProgress(cluster, advance)
    checkEnd(cluster.invariants, cluster.slots, (id) => diskOf(cluster, id))
  } catch (error) {
    failure = describe(cluster, error)
  }
  return {
    seed: plan.options.seed,
    events: cluster.events,
    simulatedMs: cluster.now,
    traceHash: mix(cluster.traceHash, cluster.events),
    counters: cluster.counters ?? createCounters(),
    failure,
  }
}

function describe(cluster: SimulatedCluster, error: unknown): Failure {
  const at = { atEvent: cluster.events, atMs: cluster.now }
  if (error instanceof Violation) return { invariant: error.invariant, message: error.message, ...at }
  const text = error instanceof Error ? (error.stack ?? error.message) : String(error)
  return { invariant: `thrown: ${firstLine(text)}`, message: text, ...at }
}

/** The first line of an assertion, without the parts that differ between runs. */
function firstLine(text: string): string {
  return text.split('\n')[0]!.replaceAll(/\d+/g, '#')
}

function found(cluster: SimulatedCluster): void {
  const { plan } = cluster
  for (let slot = 0; slot < cluster.profile.nodes; slot++) start(cluster, addNode(cluster, slot))
  for (const fault of plan.faults) schedule(cluster, fault.at, fault.kind, () => applyFault(cluster, fault))
  for (const operation of plan.operations) {
    schedule(cluster, operation.at, operation.kind, () => {
      const node = cluster.calm ? undefined : chooseNode(cluster, operation)
      if (node) hand(cluster, node, { type: 'operation', operation })
    })
  }
}

function schedule(cluster: SimulatedCluster, at: number, label: string, task: () => void): void {
  cluster.eventQueue.add({
    at,
    sequence: 0,
    kind: 'task',
    node: undefined,
    life: 0,
    from: undefined,
    connection: 0,
    packet: undefined,
    run: task,
    label,
  })
}

function play(cluster: SimulatedCluster): void {
  const { events } = cluster.plan.options
  const { horizonMs } = cluster.plan
  while (cluster.events < events && cluster.now < horizonMs && advance(cluster));
}

/** Processes the next event; returns false when there is none. */
export function advance(cluster: SimulatedCluster): boolean {
  const next = cluster.eventQueue.next()
  if (!next) return false
  cluster.now = next.at
  if (next.node && next.kind !== 'packet' && next.node.life !== next.life) return true
  cluster.events++
  noteTrace(cluster, next.label, next.node?.slot ?? 0)
  happen(cluster, next)
  return true
}

function happen(
  cluster: SimulatedCluster,
  { kind, node, from, packet, connection, run: task }: SimulationEvent,
): void {
  switch (kind) {
    case 'packet':
      if (!node!.raft || linkOf(cluster.network, from!.slot, node!.slot).connection !== connection) break
      traceLine(cluster, () => `${from!.id} > ${node!.id}  ${describePacket(packet!)}`)
      hand(cluster, node!, { type: 'packet', from: from!, packet: packet! })
      break
    case 'timer':
      timerFires(cluster, node!)
      break
    case 'turn':
      wake(cluster, node!)
      break
    case 'task': {
      const input = task!()
      if (input && node) processInput(cluster, node, input)
      break
    }
  }
}
