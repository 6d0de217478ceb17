/**
 * The promises of locks about time, which hold only under a single fault. In a repaired cluster, the leader's process
 * holds one lock and a follower's another, both with the default TTL; then the leader fails.
 *
 * The leader's lock must pass on within its TTL and 0.5 s.
 */
import type { Lock } from '../../../plugins/coordination/index.ts'
import { Violation } from '../raft/invariants.ts'
import { leaderOf, log, type Member, running, type SimulatedCluster, streamOf } from './cluster.ts'
import { kill, start } from './nodes.ts'
import { passes } from './passing.ts'

const DEFAULT_TTL_MS = 10_000
/** From the end of a holding to the start of the next. */
const HANDOVER_MS = 500
const CALL_MS = 30_000

export async function requireLockFailover(cluster: SimulatedCluster): Promise<void> {
  const { simulation, network } = cluster
  const random = streamOf(cluster, 'lock failover')
  const victim = leaderOf(cluster)
  const others = running(cluster).filter((member) => member !== victim)
  if (victim === undefined || cluster.voters < 3 || cluster.wounded !== undefined) return
  const [keeper, heir] = others as [Member, Member]
  const within = async <R>(forMs: number, invariant: string, work: Promise<R>): Promise<R> => {
    let isSettled = false
    const settle = (): boolean => (isSettled = true)
    work.then(settle, settle)
    if (await passes(cluster, forMs, () => isSettled)) return work
    throw new Violation(invariant, `not within ${forMs} ms`)
  }
  const wait = (ms: number): Promise<void> =>
    within(ms + 1, 'time passes', new Promise<void>((resolve) => simulation.after(ms, resolve)))
  const acquire = (member: Member, name: string): Promise<Lock> => member.node!.lock(name)

  const renewalMs = simulation.now + DEFAULT_TTL_MS / 3
  const holders = Promise.all([acquire(victim, 'inherited'), acquire(keeper, 'kept')])
  const [doomed, kept] = await within(CALL_MS, 'a free lock is granted', holders)
  const [inherited, passedOn] = [acquire(heir, 'inherited'), acquire(heir, 'kept')]
  for (const waiting of [inherited, passedOn]) waiting.catch(() => undefined)
  // Any moment between two renewals, and in half of the runs the last: only then does an election outlast a renewal's first attempt.
  await wait(Math.min(random.between(0, (2 * DEFAULT_TTL_MS) / 3), Math.max(0, renewalMs - simulation.now)))

  const fault = random.pick(['kill', 'pause', 'isolate'] as const)
  log(cluster, `lock failover: ${fault} ${victim.name}`)
  const failedMs = simulation.now
  if (fault === 'kill') kill(cluster, victim)
  else if (fault === 'pause') victim.computer.process!.pause()
  else
    network.partition(
      [victim.name],
      others.map(({ name }) => name),
    )
  const next = await within(DEFAULT_TTL_MS + HANDOVER_MS, 'a dead holder is replaced', inherited)
  if (next.token <= doomed.token) throw new Violation('tokens rise', `${next.token} after ${doomed.token}`)
  if (fault === 'isolate' && !doomed.signal.aborted)
    throw new Violation(
      'at most `permits` holders',
      `${victim.name} is replaced before its signal has aborted`,
    )

  await wait(Math.max(0, failedMs + DEFAULT_TTL_MS - simulation.now))
  if (kept.signal.aborted) throw new Violation('an election costs no lock', String(kept.signal.reason))
  // Much less than the interval of renewals, which would also tell the waiter.
  const [, last] = await within(
    HANDOVER_MS,
    'a release wakes a waiter',
    Promise.all([kept.release(), passedOn]),
  )

  network.heal()
  victim.computer.process?.resume()
  start(cluster, victim)
  await within(
    CALL_MS,
    'a lock is released',
    Promise.all([next.release(), last.release(), fault === 'kill' || doomed.release()]),
  )
  cluster.counters.lockFailovers++
}
