/**
 * 64 callers make nine reads for each write, with values of 1 KiB and a TTL. Every read is a hit. Redis is called through
 * auto-pipelined ioredis by a Unix socket: once with `appendfsync always`, and once without a log.
 */
import type { Config, Store } from '../../runtime/index.ts'
import { type Case, expect, interleave, interleaveSettled, settledId } from '../measure.ts'
import { startRedis } from '../peers/redis.ts'
import { compare } from '../ratios.ts'
import { build, startNode } from '../single/nodes.ts'
import { type Durable, openStore } from '../stores.ts'
import { QUICK_KEYS, type Records, strings } from '../subject.ts'
import type { Suite } from '../suite.ts'
import { pick, scatter } from '../values.ts'

interface Contender {
  readonly id: string
  readonly durable: Durable
  readonly get: (key: string) => Promise<unknown>
  /** Resolves with a truthy value if it has stored the item. */
  readonly set: (key: string, value: string) => Promise<unknown>
}

const CALLERS = 64
const KEYS = 16_384
const TTL = 3600
const WARM_CALLS = 40_000
const CONFIG: Config = { plugins: { cache: true } }

export const ratesBesideRedis: Suite = async ({ plan, quick }, say) => {
  await using stack = new AsyncDisposableStack()
  say('building')
  build()
  const ours = [
    contenderOf('cache in the process', stack.use(await openStore('fsync', CONFIG)).db),
    contenderOf('cache by socket', (await startNode(stack, CONFIG)).db),
  ]
  const theirs: Contender[] = []
  for (const hasLog of [true, false]) {
    const redis = await (await startRedis(stack, 'socket', { hasLog }))?.connect({ pipelined: true })
    if (redis === undefined) break
    theirs.push({
      id: hasLog ? 'Redis' : 'Redis without a log',
      durable: hasLog ? 'fsync' : 'memory',
      get: (key) => redis.get(key),
      set: (key, value) => redis.set(key, value, 'EX', TTL),
    })
  }
  say('nine reads for each write')
  const records = strings(1024, quick ? QUICK_KEYS : KEYS)
  const cases: Case[] = []
  for (const each of [...ours, ...theirs])
    cases.push({ ...(await filledCase(each, records)), warmCalls: quick ? undefined : WARM_CALLS })
  const measured = [...(await interleave(cases, plan)), ...(await interleaveSettled(cases, plan))]
  const comparisons = ours.flatMap(({ id: of }) =>
    theirs.flatMap(({ id: against }) => [
      { id: `${of} / ${against}`, of, against },
      { id: `${settledId(of)} / ${against}`, of: settledId(of), against: settledId(against) },
    ]),
  )
  return { measured, ratios: compare(measured, comparisons) }
}

function contenderOf(id: string, db: Store): Contender {
  const cache = db.cache('pages')
  return {
    id,
    durable: 'fsync',
    get: (key) => cache.get(key),
    set: (key, value) => cache.set(key, value, { ttl: TTL }),
  }
}

async function filledCase(
  { id, durable, get, set }: Contender,
  { keys, values, valueBytes }: Records,
): Promise<Case> {
  const store = (at: number): Promise<unknown> => set(keys[at]!, pick(values, at) as string)
  for (let from = 0; from < keys.length; from += CALLERS)
    await Promise.all(Array.from({ length: CALLERS }, (_, at) => store(from + at)))
  return {
    id,
    callers: CALLERS,
    conditions: { durable, valueBytes },
    async caller(work) {
      for (let n = work.next(); n >= 0; n = work.next()) {
        const at = scatter(n, keys)
        if (n % 10 === 0) expect(Boolean(await store(at)), 'set', at)
        else expect((await get(keys[at]!)) === pick(values, at), 'get', at)
      }
    },
  }
}
