/**
 * Puts that one node makes a few milliseconds apart, without waiting for each other, so that faults find some of them
 * forwarded.
 *
 * They must apply once and in order. They may fail by their deadline or because of a snapshot, but not because a leader
 * or a connection is lost.
 */
import { ConcordError } from '../../../core/errors.ts'
import { Violation } from '../raft/invariants.ts'
import { valueOf, wrote } from './call.ts'
import { attempt, leaderOf } from './cluster.ts'
import { textOf } from './history.ts'
import type { Action } from './other-writes.ts'

const PUTS = 3
const KEYS = 2
/** Longer than most elections. */
const TIMEOUT_MS = 4000
/** Above the numbers of all operations, so that each put has a value of its own. */
const NUMBER_STEP = 1e6

/** The errors of a lost leader or connection. Only a snapshot may leave a write in doubt before its deadline. */
const isLoss = ({ code, message }: ConcordError): boolean =>
  code === 'LEADERSHIP_LOST' || (code === 'CONNECTION_LOST' && !message.includes('snapshot'))

export const putSeries: Action = async (call, number) => {
  const { cluster, db, member, operation } = call
  const { process } = member.computer
  const key = `k${operation.pick % KEYS}`
  const put = async (at: number): Promise<number | undefined> => {
    // Each put has its own outcome, so the values are not the call's.
    const value = valueOf({ ...call, values: [] }, number + (at + 1) * NUMBER_STEP)
    cluster.history.expectOnce(textOf(value))
    try {
      const { revision } = await db.put(key, value, { timeoutMs: TIMEOUT_MS })
      wrote(call, revision, new Map([[key, textOf(value)]]))
      return revision
    } catch (error) {
      if (!ConcordError.is(error) || member.computer.process !== process) throw error
      if (isLoss(error))
        throw new Violation('a lost leader fails no write', `${error.code}: ${error.message}`)
      if (error.outcome === 'unknown') cluster.counters.unknown++
      else attempt(cluster, () => cluster.history.refuse(textOf(value)))
      return undefined
    }
  }
  // Random resets seldom find a call in flight.
  if ((operation.pick >>> 16) % 4 === 0)
    cluster.simulation.after(cluster.profile.delayMs * (((operation.pick >>> 20) % 8) / 4), () => {
      const leader = leaderOf(cluster)
      if (leader !== undefined && leader !== member) cluster.network.reset(member.name, leader.name)
    })
  const gapMs = (operation.pick >>> 8) % 60
  const puts = Array.from({ length: PUTS }, (_, at) =>
    new Promise<void>((resolve) => cluster.simulation.after(at * gapMs, () => process!.reach(resolve))).then(
      () => put(at),
    ),
  )
  const revisions = (await Promise.all(puts)).filter((revision) => revision !== undefined)
  if (revisions.some((revision, at) => revision <= (revisions[at - 1] ?? 0)))
    throw new Violation('writes keep their order', `the puts of ${number} have ${revisions.join(', ')}`)
}
