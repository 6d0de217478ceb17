/**
 * Mixed traffic: the latency of a durable put beside operations on other keys, relative to that of a put alone. All calls
 * use the store of one follower of three members, and start at a fixed rate, as the requests of a server do.
 *
 * The follower starts 200 puts a second: alone, and beside 200 other calls a second. A round is the median of 400 puts,
 * each timed from its call.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Store } from '../../runtime/index.ts'
import { openCluster } from '../cluster/index.ts'
import { inMs, micros, newHistogram } from '../latencies.ts'
import { expect } from '../measure.ts'
import { spread } from '../spread.ts'
import type { Suite } from '../suite.ts'
import { pick, randomKeys, randomStrings } from '../values.ts'

/** `key` holds 1, and no other call uses it. */
type Operation = (db: Store, key: string) => Promise<void>

const ALONE = 'put alone'
const BESIDE = 'put beside operations'
/** Puts per second; as many operations run between them. */
const RATE = 200
const CALLS = 400
const QUICK_CALLS = 20
const WARM_UP_ROUNDS = 2

const OPERATIONS: readonly Operation[] = [
  async (db, prefix) => {
    const done = await db.deleteWhere({ prefix })
    expect(done.deleted === 1, 'deleteWhere', done)
  },
  async (db, name) => {
    const done = await db.tokens.create({ name })
    expect(done.name === name, 'tokens.create', done.name)
  },
  async (db, key) => {
    const found = await db.txn(async (tx) => {
      const value = await tx.get(key)
      tx.put(key, 2)
      return value
    })
    expect(found === 1, 'txn', found)
  },
  async (db, key) => {
    const done = await db.limit(key, { limit: 10, window: 60 })
    expect(done.used === 1, 'limit', done)
  },
  async (db, name) => {
    const token = await db.lock(name, (lock) => lock.token)
    expect(token > 0, 'lock', token)
  },
]

export const neighboursSuite: Suite = async ({ plan, quick }, say) => {
  await using stack = new AsyncDisposableStack()
  say('starting the nodes')
  const cluster = await openCluster(stack, 3, {
    plugins: { auth: { embedded: 'trusted' }, coordination: true, query: true },
  })
  const calls = quick ? QUICK_CALLS : CALLS
  const runOf = (operations: readonly Operation[]) => ({
    operations,
    medians: [] as number[],
    histogram: newHistogram(),
  })
  const [alone, beside] = [runOf([]), runOf(OPERATIONS)]
  await cluster.become('follower')
  for (let round = 0; round < WARM_UP_ROUNDS; round++) await timePuts(cluster.db, calls, OPERATIONS)
  for (let round = 0; round < plan.rounds; round++) {
    say(`round ${round + 1} of ${plan.rounds}`)
    for (const { operations, medians, histogram } of round % 2 === 0 ? [alone, beside] : [beside, alone]) {
      await cluster.become('follower')
      const times = await timePuts(cluster.db, calls, operations)
      medians.push(spread(times).median)
      for (const ms of times) histogram.recordValue(micros(ms))
    }
  }
  const { median: ratio, low, high } = spread(beside.medians.map((ms, round) => ms / alone.medians[round]!))
  return {
    measured: [],
    ratios: [
      {
        id: `${BESIDE}: latency / ${ALONE}`,
        of: BESIDE,
        against: ALONE,
        ratio,
        low,
        high,
        lowerIsBetter: true,
      },
    ],
    latencies: {
      [ALONE]: { ...inMs(alone.histogram), rate: RATE },
      [BESIDE]: { ...inMs(beside.histogram), rate: RATE },
    },
  }
}

/**
 * Milliseconds of each put, of a new key. All are read back afterwards. It sleeps between calls, because the polling of
 * `latenciesAtRate` would take a core from the other members.
 */
async function timePuts(db: Store, calls: number, operations: readonly Operation[]): Promise<number[]> {
  const [keys, values] = [randomKeys(calls), randomStrings(100)]
  const otherKeys = keys.map(() => crypto.randomUUID())
  await db.putMany(otherKeys.map((key) => ({ key, value: 1 })))
  const intervalMs = 1000 / RATE
  const puts = keys.map(async (key, i) => {
    await sleep((i + 0.5) * intervalMs)
    const from = performance.now()
    await db.put(key, pick(values, i))
    return performance.now() - from
  })
  const others = otherKeys.map(async (key, i) => {
    await sleep(i * intervalMs)
    if (operations.length > 0) await operations[i % operations.length]!(db, key)
  })
  const [times] = await Promise.all([Promise.all(puts), Promise.all(others)])
  for (const [i, found] of (await db.getMany(keys)).entries()) expect(found === pick(values, i), 'get', found)
  return times
}
