/** The commands, wakeups and CPU time that a lock costs. */
import type { Concord } from '../../runtime/index.ts'
import { type Case, expect, interleave } from '../measure.ts'
import type { Ratio } from '../ratios.ts'
import type { Suite } from '../suite.ts'
import { caseOf, costOf, openCoordination } from './cases.ts'

const WAITERS = 1000
const TICKETS_PER_STREAM = 250
/** In seconds: no renewal falls into a measurement. */
const ttl = 3600

export const lockCosts: Suite = async ({ plan }, say) => {
  say('locks')
  await using store = await openCoordination()
  const { db } = store
  const counted = [await commandsPerLock(db), await wakeupsPerRelease(db)]
  const lock = (callers: number): Case => {
    let last = 0
    const section = ({ token }: { readonly token: number }): void => {
      expect(token > last, 'the token of a lock', token)
      last = token
    }
    return caseOf('lock', callers, () => db.lock('contended', { ttl }, section))
  }
  const [alone, pair, crowd] = [lock(1), lock(2), lock(WAITERS + 1)]
  const plain = caseOf('put with TTL and delete', 1, async () => {
    await db.put('plain', 1, { ttl })
    expect((await db.delete('plain')).deleted, 'delete', false)
  })
  const measured = await interleave([plain, alone, pair, crowd], plan)
  const ratios = [
    costOf('uncontended lock / put and delete', measured, alone, plain),
    costOf(`lock with ${WAITERS} waiters / with one`, measured, crowd, pair),
  ]
  return { measured, ratios: [...counted, ...ratios] }
}

/** With one caller, each entry of the log has one command. */
async function commandsPerLock(db: Concord): Promise<Ratio> {
  const times = 100
  const before = (await db.status()).lastIndex
  for (let n = 0; n < times; n++) await db.lock('free', { ttl }, () => {})
  return countOf('commands per uncontended lock', ((await db.status()).lastIndex - before) / times)
}

/** Every waiter listens at the node, as if each had its own process: `db.lock` lets only the first of a process listen. */
async function wakeupsPerRelease(db: Concord): Promise<Ratio> {
  const name = 'queue'
  const releases = 100
  const fencingTokens: number[] = []
  for (let n = 0; n <= WAITERS; n++)
    fencingTokens.push((await db.locks.enqueue({ name, id: `${n}`, ttl })).token)
  const keys = fencingTokens.map((_, n) => `locks/${name}/${n}`)
  const stop = new AbortController()
  const woken: string[] = []
  const listen = async (from: number): Promise<void> => {
    const some = <T>(all: T[]): T[] => all.slice(from, from + TICKETS_PER_STREAM)
    const stream = db.locks.wait({
      keys: some(keys),
      fencingTokens: some(fencingTokens),
      signal: stop.signal,
    })
    for await (const turns of stream) woken.push(...turns.map(({ key }) => key))
  }
  const streams = Promise.allSettled(
    Array.from({ length: WAITERS / TICKETS_PER_STREAM }, (_, n) => listen(1 + n * TICKETS_PER_STREAM)),
  )
  for (let n = 0; n < releases; n++) {
    await db.locks.release({ name, id: `${n}` })
    const deadlineMs = performance.now() + 30_000
    while (!woken.includes(keys[n + 1]!)) {
      expect(performance.now() < deadlineMs, 'the wakeups', woken)
      await new Promise((resolve) => setImmediate(resolve))
    }
  }
  stop.abort()
  await streams
  return countOf(`wakeups per release, ${WAITERS} waiters`, woken.length / releases)
}

const countOf = (id: string, ratio: number): Ratio => ({
  id,
  of: id,
  against: 'one',
  ratio,
  low: ratio,
  high: ratio,
  lowerIsBetter: true,
})
