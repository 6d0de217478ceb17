/**
 * Runs the coordination workload (test/support/coordination) in the process of every node, and checks it at the end.
 *
 * The TTL is so short that faults cost locks, and holders keep writing after a loss. Each guarded write must come from
 * a current holder, and the tokens of a mutex must rise. No limit may admit too many calls, and a mirror must equal the
 * store at its revision. After the faults, every waiter must get its turn.
 *
 * Every process also has one schedule with a period of a second. No planned time may start twice. Unless a wall clock
 * was set, each planned time must start if it has passed on the clock of a process that reached a quorum afterwards.
 * One time may be missing for each process that has ended, because that process may have claimed a run without calling
 * the job.
 */
import { ConcordError } from '../../../core/errors.ts'
import { THIS_PROCESS } from '../../../plugins/coordination/locks/process.ts'
import type { OpenNode } from '../../../runtime/lifecycle/embedded-node.ts'
import { ScheduleWorkload } from '../../support/coordination/schedule-workload.ts'
import { CoordinationWorkload, type Environment } from '../../support/coordination/workload.ts'
import { Violation } from '../raft/invariants.ts'
import { fail, type Member, running, type SimulatedCluster, streamOf } from './cluster.ts'
import { passes } from './passing.ts'

/** In seconds: as long as an election or a typical pause, so that faults cost locks. */
const TTL = 1
/** The time limit for each step at the end. */
const END_MS = 60_000
/** Errors of a node that a fault has ended. They are not marked as retryable. */
const ENDED: ReadonlySet<string> = new Set([
  'STOPPED',
  'TIMEOUT',
  'STORAGE_FAILED',
  'STORAGE_FULL',
  'NODE_REMOVED',
])

/** The application is paused and killed with the process of its node. */
export function startWorkload(cluster: SimulatedCluster, member: Member, node: OpenNode): void {
  const { simulation, counters, coordination } = cluster
  const { process } = member.computer
  if (coordination === undefined || process === undefined) return
  const name = `${member.name}.${counters.restarts}`
  const env: Environment = {
    name,
    random: streamOf(cluster, `coordination:${name}`),
    ttl: TTL,
    nowMs: () => simulation.now,
    sleep: (ms) => new Promise((resolve) => void process.clock.after(ms, resolve)),
    observe: (observation) => process.isAlive && coordination.observe(observation),
    count: (what) => counters[what]++,
    onError(error) {
      const isExplained =
        ConcordError.is(error) && (error.retryable || error.outcome === 'unknown' || ENDED.has(error.code))
      if (!isExplained && process.isAlive) fail(cluster, error)
    },
  }
  if (!cluster.isHealed) member.workload = new CoordinationWorkload(node, env)
  // Also after the repair: some process must start the planned times that still wait.
  if (cluster.isScheduleOver) return
  member.scheduled = new ScheduleWorkload(node, {
    ...env,
    random: streamOf(cluster, `schedule:${name}`),
    wallMs: () => process.clock.wallMs(),
    observe: (observation) => process.isAlive && cluster.schedule.observe(observation),
    count: (what) => counters[what]++,
  })
  if (cluster.isHealed) member.scheduled.stop()
}

/**
 * Tickets and runs contain the host and the process id, and their length changes the sizes of messages and files. Returns a
 * function that restores the real ones.
 */
export function useFixedProcess(): () => void {
  const real = { ...THIS_PROCESS }
  Object.assign(THIS_PROCESS, { host: 'simulated', pid: 1 })
  return () => void Object.assign(THIS_PROCESS, real)
}

/** In a repaired cluster, the planned times that are owed start. */
async function requireOwedRuns(cluster: SimulatedCluster): Promise<void> {
  const { schedule, counters } = cluster
  const alive = (): string[] => running(cluster).flatMap(({ scheduled }) => scheduled?.name ?? [])
  const findMissed = (): Violation | undefined => schedule.findMissed(alive())
  if (counters['wall-step'] > 0) return
  if (!(await passes(cluster, END_MS, () => findMissed() === undefined))) throw findMissed()!
  counters.schedulesCompleted++
}

/** In a repaired cluster, every waiter gets its turn, every mirror catches up, and no ticket stays. */
export async function endWorkloads(cluster: SimulatedCluster): Promise<void> {
  if (cluster.coordination === undefined) return
  const requireOfAll = async (
    invariant: string,
    step: (member: Member) => Promise<void> | undefined,
  ): Promise<void> => {
    const pending = new Map(running(cluster).map((member) => [member.node, member]))
    const run = async (member: Member): Promise<void> => {
      const { node } = member
      try {
        await step(member)
        pending.delete(node)
      } catch (error) {
        // A stop or an election that a fault has begun may still be under way.
        if (!ConcordError.is(error)) return fail(cluster, error)
        cluster.simulation.after(100, () => member.node === node && void run(member))
      }
    }
    for (const member of running(cluster)) void run(member)
    const left = (): string[] =>
      [...pending].flatMap(([node, member]) => (member.node === node ? [member.name] : []))
    if (!(await passes(cluster, END_MS, () => left().length === 0)))
      throw new Violation(invariant, `still pending at ${left().join(', ')}`)
  }
  for (const { scheduled } of running(cluster)) scheduled?.stop()
  await requireOfAll('no waiter is forgotten', ({ workload }) => workload?.stop())
  await requireOwedRuns(cluster)
  cluster.isScheduleOver = true
  await requireOfAll('a schedule closes', ({ scheduled }) => scheduled?.close())
  await requireOfAll('a mirror catches up', ({ workload }) => workload?.closeMirror())
  await requireOfAll('no ticket outlives its caller', async ({ node }) => {
    if ((await node!.locks.list()).length > 0) throw new ConcordError('LOCK_HELD', 'a ticket is left')
  })
}

export function checkCoordination({ coordination, schedule, counters }: SimulatedCluster): void {
  const hasSoundClocks = counters.suspend + counters['wall-step'] === 0
  coordination?.check(hasSoundClocks)
  schedule.check(hasSoundClocks)
}
