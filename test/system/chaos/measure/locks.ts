/**
 * The promises of locks about time, with the default TTL, on real processes. A member fails while an application that
 * reaches only this member holds one lock, and an application at another member holds a second one.
 */
import { ConcordError } from '../../../../core/errors.ts'
import { Stream } from '../../../../runtime/testing/prng.ts'
import { pause } from '../node-cluster.ts'
import type { Measured, Measurement } from './measure.ts'
import { figuresOf, type MeasuredCluster, round, withCluster } from './measured-cluster.ts'

const DEFAULT_TTL_MS = 10_000
const HANDOVER_MS = 500
const FAULTS = ['kill leader', 'pause leader', 'isolate leader', 'kill follower'] as const

interface Outcome {
  /** From the fault until the waiter has the lock of the dead holder. */
  readonly replacedMs: number
  readonly hasElection: boolean
  readonly failed: readonly string[]
}

export const locks: Measurement = (tries = 20) =>
  withCluster(
    async (lab): Promise<Measured> => {
      const random = new Stream(1, 'locks')
      const outcomes: Outcome[] = []
      for (let at = 0; at < tries; at++) {
        // A fault right after a renewal is the worst case; the later rounds have it anywhere between two renewals.
        const delayMs = at < FAULTS.length ? 0 : random.between(0, DEFAULT_TTL_MS / 3)
        outcomes.push(await failOnce(lab, FAULTS[at % FAULTS.length]!, delayMs))
      }
      const elections = outcomes.filter(({ hasElection }) => hasElection).length
      const failed = outcomes.flatMap((outcome) => outcome.failed)
      if (elections === 0) failed.push('no fault caused an election')
      return { result: { ...figuresOf(outcomes.map(({ replacedMs }) => replacedMs)), elections }, failed }
    },
    { config: { plugins: { coordination: true } } },
  )

async function failOnce(
  { cluster, names, ready, connect }: MeasuredCluster,
  fault: (typeof FAULTS)[number],
  delayMs: number,
): Promise<Outcome> {
  const { leader, others } = await ready()
  const victim = fault === 'kill follower' ? others[0]! : leader
  const survivors = names.filter((name) => name !== victim)
  const clients = await Promise.all([connect(victim), connect(survivors[0]!), connect(survivors[1]!)])
  const [atVictim, keeper, heir] = clients
  const { term } = await heir.status()
  const kept = await keeper.lock('kept')
  const doomed = await atVictim.lock('inherited')
  const waiting = heir.lock('inherited', { waitMs: 3 * DEFAULT_TTL_MS })
  await pause(delayMs)

  const failedMs = performance.now()
  if (fault === 'pause leader') cluster.node(victim).pause()
  else if (fault === 'isolate leader') {
    for (const other of survivors) {
      cluster.net.silence(victim, other)
      cluster.net.silence(other, victim)
    }
  } else await cluster.node(victim).kill()
  const next = await waiting
  const replacedMs = performance.now() - failedMs

  const failed: string[] = []
  const expect = (isSo: boolean, otherwise: string): void =>
    void (isSo || failed.push(`${fault}: ${otherwise}`))
  expect(replacedMs <= DEFAULT_TTL_MS + HANDOVER_MS, `the holder was replaced after ${round(replacedMs)} ms`)
  expect(doomed.signal.aborted, 'the holder was replaced before its signal had aborted')
  expect(next.token > doomed.token, `token ${next.token} follows ${doomed.token}`)
  // From here on, `kept` exists only if it was renewed after the fault.
  await pause(Math.max(0, DEFAULT_TTL_MS + HANDOVER_MS - replacedMs))
  expect(!kept.signal.aborted, `the fault has cost a lock: ${String(kept.signal.reason)}`)
  expect(await isAccepted(keeper.put('fenced', 1, { guard: kept.guard })), 'the kept guard was refused')
  expect(!(await isAccepted(heir.put('fenced', 2, { guard: doomed.guard }))), 'the lost guard was accepted')
  const hasElection = (await heir.status()).term > term

  await cluster.net.heal()
  cluster.node(victim).resume()
  await cluster.node(victim).start()
  await Promise.all([kept.release(), next.release()])
  await Promise.all(clients.map((client) => client.close()))
  return { replacedMs, hasElection, failed }
}

const isAccepted = (write: Promise<unknown>): Promise<boolean> =>
  write.then(
    () => true,
    (error: unknown) => {
      if (ConcordError.is(error) && error.code === 'GUARD_FAILED') return false
      throw error
    },
  )
