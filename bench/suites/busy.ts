/**
 * The latency of a durable put in a busy application, beside a Redis SET from the same process. The process of every
 * member blocks for 5 to 15 ms in each pass of its event loop. There is one caller, and a round is the median of 40 calls.
 */
import { setBusy } from '../busy-loop.ts'
import { type Member, type OpenCluster, openCluster, type Role } from '../cluster/index.ts'
import { inMs, micros, newHistogram } from '../latencies.ts'
import { expect } from '../measure.ts'
import { spread } from '../spread.ts'
import { startRedis } from '../peers/redis.ts'
import type { Ratio } from '../ratios.ts'
import type { Suite } from '../suite.ts'
import { pick, randomKeys, randomStrings } from '../values.ts'

interface Writer {
  readonly id: string
  /** The other members of its cluster. */
  readonly others: readonly Member[]
  /** Resolves with a function that tells whether the role has been the same since. */
  takeRole(): Promise<() => Promise<boolean>>
  put(key: string, value: string): Promise<void>
  get(key: string): Promise<unknown>
}

const CALLS = 40
const QUICK_CALLS = 10
const WARM_UP_CALLS = 200
/** An election during a measurement makes it one of another role. */
const ATTEMPTS = 3

export const busySuite: Suite = async ({ plan, quick }, say) => {
  await using stack = new AsyncDisposableStack()
  say('starting the nodes')
  const ours = [...(await concordWriters(stack, false)), ...(await concordWriters(stack, true))]
  const redis = await redisWriter(stack)
  const runs = [...ours, ...(redis === undefined ? [] : [redis])].map((writer) => ({
    writer,
    medians: [] as number[],
    histogram: newHistogram(),
  }))
  const facts: Record<string, number> = {}
  for (const { writer } of runs) {
    await writer.takeRole()
    const times = await timePuts(writer, quick ? QUICK_CALLS : WARM_UP_CALLS)
    facts[`${writer.id}: median without the blocking, ms`] = spread(times).median
  }
  for (let round = 0; round < plan.rounds; round++) {
    say(`round ${round + 1} of ${plan.rounds}`)
    for (let turn = 0; turn < runs.length; turn++) {
      const { writer, medians, histogram } = runs[(round + turn) % runs.length]!
      const times = await timeInRole(writer, quick ? QUICK_CALLS : CALLS)
      medians.push(spread(times).median)
      for (const ms of times) histogram.recordValue(micros(ms))
    }
  }
  const reference = runs.find(({ writer }) => writer === redis)
  const ratios = runs.flatMap(({ writer: { id }, medians }): Ratio[] => {
    if (reference === undefined || id === reference.writer.id) return []
    const { median: ratio, low, high } = spread(medians.map((ms, round) => ms / reference.medians[round]!))
    return [
      { id: `${id} / Redis`, of: id, against: reference.writer.id, ratio, low, high, lowerIsBetter: true },
    ]
  })
  const latencies = Object.fromEntries(runs.map(({ writer, histogram }) => [writer.id, inMs(histogram)]))
  return { measured: [], ratios, latencies, facts }
}

async function concordWriters(stack: AsyncDisposableStack, thread: boolean): Promise<Writer[]> {
  const alone = await openCluster(stack, 1, { thread })
  const three = await openCluster(stack, 3, { thread })
  const writerOf = (name: string, cluster: OpenCluster, role: Role): Writer => {
    const { db, others } = cluster
    return {
      id: `busy host: put, ${name}${thread ? ', thread' : ''}, fsync`,
      others,
      async takeRole() {
        await cluster.become(role)
        const { term } = await db.status()
        return async () => (await db.status()).term === term
      },
      async put(key, value) {
        const done = await db.put(key, value)
        expect(done.revision > 0, 'put', done)
      },
      get: (key) => db.get(key),
    }
  }
  return [
    writerOf('one node', alone, 'leader'),
    writerOf('leader', three, 'leader'),
    writerOf('follower', three, 'follower'),
  ]
}

async function redisWriter(stack: AsyncDisposableStack): Promise<Writer | undefined> {
  const client = await (await startRedis(stack, 'tcp'))?.connect({ pipelined: false })
  if (client === undefined) return undefined
  return {
    id: 'Redis: busy host: put, fsync',
    others: [],
    takeRole: async () => async () => true,
    async put(key, value) {
      const done = await client.set(key, value)
      expect(done === 'OK', 'Redis SET', done)
    },
    get: (key) => client.get(key),
  }
}

async function timeInRole(writer: Writer, calls: number): Promise<number[]> {
  for (let attempt = 0; attempt < ATTEMPTS; attempt++) {
    const hasKeptRole = await writer.takeRole()
    const times = await timePuts(writer, calls, (isBusy) => setAllBusy(writer.others, isBusy))
    if (await hasKeptRole()) return times
  }
  throw new Error(`${writer.id}: an election in each of ${ATTEMPTS} attempts`)
}

/** Milliseconds of each put, of a new key. All are read back afterwards. */
async function timePuts(
  writer: Writer,
  calls: number,
  switchLoad?: (isBusy: boolean) => Promise<void>,
): Promise<number[]> {
  const [keys, values] = [randomKeys(calls), randomStrings(100)]
  const times: number[] = []
  try {
    await switchLoad?.(true)
    for (const [i, key] of keys.entries()) {
      const from = performance.now()
      await writer.put(key, pick(values, i))
      times.push(performance.now() - from)
    }
  } finally {
    await switchLoad?.(false)
  }
  for (const [i, key] of keys.entries()) {
    const found = await writer.get(key)
    expect(found === pick(values, i), `${writer.id}: get`, found)
  }
  return times
}

async function setAllBusy(others: readonly Member[], isBusy: boolean): Promise<void> {
  setBusy(isBusy)
  await Promise.all(others.map((member) => member.setBusy(isBusy)))
}
