/**
 * One run: founds the cluster, executes the plan, then repairs everything and checks that the cluster
 * recovers, and then checks the contents of the disks. The outcome is a record, always the same for one seed.
 */
import { loadCronParser } from '../../../engine/helpers/timetable.ts'
import { readDirectory } from '../../../runtime/storage/file/check.ts'
import { DIRECTORY } from '../../../runtime/testing/computer.ts'
import { mix } from '../raft/hash.ts'
import { Violation } from '../raft/invariants.ts'
import type { Failure, Outcome } from '../raft/simulator.ts'
import { placeCall } from './clients.ts'
import { checkCoordination, endWorkloads, useFixedProcess } from './coordination.ts'
import type { Counters } from './counters.ts'
import { applyFault, repair } from './faults.ts'
import { requireAnswers, requireProgress } from './liveness.ts'
import { requireLockFailover } from './lock-failover.ts'
import { endMessages } from './messages.ts'
import { hasOlderCopy, requireOlderCopyNoticed } from './older-copy.ts'
import { passes, step } from './passing.ts'
import type { Plan } from './plan.ts'
import { kill, prepareConfigs, start } from './nodes.ts'
import { placeWatchers } from './watchers.ts'
import { createCluster, leaderOf, type SimulatedCluster } from './cluster.ts'

const MAX_NODES = 7
/** Long enough for five nodes to reach each other while one message in ten is lost. */
const FOUNDING_MS = 600_000

export const run = (plan: Plan, trace?: (line: string) => void): Promise<Outcome<Counters>> =>
  runWith(plan, play, trace)

/** @param disturb the phase between the founding and the repair. */
export async function runWith(
  plan: Plan,
  disturb: (cluster: SimulatedCluster) => Promise<void>,
  trace?: (line: string) => void,
): Promise<Outcome<Counters>> {
  await prepareConfigs(MAX_NODES, plan.profile.nodes)
  // An import during the run would end at a simulated time that differs from run to run.
  await loadCronParser()
  const cluster = createCluster(plan, trace)
  const { simulation } = cluster
  const restoreProcess = useFixedProcess()
  let failure: Failure | undefined
  try {
    await found(cluster)
    await disturb(cluster)
    repair(cluster)
    checkCoordination(cluster)
    await endWorkloads(cluster)
    await requireProgress(cluster)
    await requireAnswers(cluster)
    await endMessages(cluster)
    checkCoordination(cluster)
    if (plan.profile.hasLockFailover) await requireLockFailover(cluster)
    await look(cluster)
    if (hasOlderCopy(plan.options)) await requireOlderCopyNoticed(cluster)
  } catch (error) {
    const at = { atEvent: simulation.events, atMs: simulation.now }
    const isViolation = error instanceof Violation
    const message =
      error instanceof Error ? (isViolation ? error.message : (error.stack ?? '')) : String(error)
    failure = { invariant: isViolation ? error.invariant : 'no crash', message, ...at }
  }
  restoreProcess()
  for (const stream of cluster.streams) void stream.return?.()
  cluster.counters.revisions = cluster.history.top
  cluster.counters.unanswered = cluster.calls.size
  return {
    seed: plan.options.seed,
    events: simulation.events,
    simulatedMs: simulation.now,
    traceHash: mix(cluster.traceHash, simulation.events),
    counters: cluster.counters,
    failure,
  }
}

async function found(cluster: SimulatedCluster): Promise<void> {
  for (const member of cluster.members) start(cluster, member)
  if (!(await passes(cluster, FOUNDING_MS, () => leaderOf(cluster) !== undefined)))
    throw new Violation('life', 'no cluster was founded')
}

async function play(cluster: SimulatedCluster): Promise<void> {
  const { plan, simulation } = cluster
  const began = simulation.now
  const firstEvent = simulation.events
  plan.operations.forEach((operation, at) => {
    simulation.after(operation.at, () => {
      if (isPlaying()) placeCall(cluster, operation, at + 1)
    })
  })
  for (const fault of plan.faults) {
    simulation.after(fault.at, () => {
      if (isPlaying()) applyFault(cluster, fault)
    })
  }
  placeWatchers(cluster)
  const isPlaying = (): boolean =>
    simulation.events - firstEvent < plan.options.events && simulation.now - began < plan.horizonMs
  while (isPlaying()) await step(cluster)
}

/** After all processes have ended at once, the contents of the disks must be intact. */
async function look(cluster: SimulatedCluster): Promise<void> {
  for (const member of cluster.members) {
    if (member.isGone || member.log.isRotten) continue
    kill(cluster, member)
    const { disk } = member.computer
    const check = readDirectory(DIRECTORY, disk)
    let isDone = false
    void check.then(() => (isDone = true))
    while (!isDone) if (!(await cluster.simulation.step())) await check
    const [problem] = (await check).problems
    if (problem !== undefined)
      throw new Violation('the disks are whole', `${member.name}: ${problem.message}`)
  }
}
