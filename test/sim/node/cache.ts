/** Applications that read, fill and invalidate two caches, in the process of every node. No read may be stale. */
import { ConcordError } from '../../../core/errors.ts'
import { addHandleMethods } from '../../../engine/calls/store/special-methods.ts'
import { builtins } from '../../../plugins/index.ts'
import type { OpenNode } from '../../../runtime/lifecycle/embedded-node.ts'
import type { Stream } from '../../../runtime/testing/prng.ts'
import type { CacheChecker } from './cache-checker.ts'
import { fail, log, type Member, type SimulatedCluster, streamOf } from './cluster.ts'
import type { Counters } from './counters.ts'

type Value = readonly [id: number, padding: string]

interface Application {
  readonly db: OpenNode
  readonly checker: CacheChecker
  readonly counters: Counters
  readonly random: Stream
  readonly sleep: (ms: number) => Promise<void>
  readonly tell: (line: string) => void
}

/** How often each call is made, relative to the others. */
const WEIGHTS = { get: 16, getOrSet: 16, lookup: 4, set: 3, crawl: 4, delete: 3, invalidate: 2, clear: 1 }
type Kind = keyof typeof WEIGHTS
const KINDS = Object.entries(WEIGHTS).flatMap(([kind, length]) => Array.from({ length }, () => kind as Kind))
const NAMES = ['a', 'a', 'a', 'b']
const TAGS_BY_KEY: Readonly<Record<string, string[]>> = { k0: [], k1: ['t1'], k2: ['t1', 't2'] }
/** No item is stored with the last one. */
const TAGS = ['t1', 't2', 't3']
/** They make an item wide, and are never invalidated. */
const FILLER_TAGS = Array.from({ length: 257 }, (_, at) => at.toString(36))
const MEAN_PAUSE_MS = 30
/** Longer than an election. */
const LONGEST_LOAD_MS = 3000

// For `db.cache`: the simulator resolves its configs without the built-in plugins.
addHandleMethods(builtins)

/** The application is paused and killed with the process of its node. */
export function startCache(cluster: SimulatedCluster, member: Member, db: OpenNode): void {
  const { cache: checker, counters } = cluster
  const { process } = member.computer
  if (checker === undefined || process === undefined) return
  const random = streamOf(cluster, `cache:${member.name}.${counters.restarts}`)
  const sleep = (ms: number): Promise<void> => new Promise((resolve) => void process.clock.after(ms, resolve))
  const call = async (number: number): Promise<void> => {
    const kind = random.pick(KINDS)
    const tell = (line: string): void => log(cluster, `cache ${member.name}#${number} ${kind}: ${line}`)
    try {
      await drawCalls({ db, checker, counters, random, sleep, tell })[kind]()
      tell('resolved')
    } catch (error) {
      if (ConcordError.is(error) && !['INVALID_ARGUMENT', 'INTERNAL', 'PLUGIN_FAILED'].includes(error.code))
        tell(`${error.code}, ${error.outcome}`)
      else if (process.isAlive) fail(cluster, error)
    }
  }
  const keepCalling = async (): Promise<void> => {
    for (let number = 1; !cluster.isHealed; await sleep(random.exponential(MEAN_PAUSE_MS)))
      void call(number++)
  }
  void keepCalling()
}

/** Draws a cache, a key and a tag, and returns the calls on them. */
function drawCalls({
  db,
  checker,
  counters,
  random,
  sleep,
  tell,
}: Application): Record<Kind, () => Promise<unknown>> {
  const [name, key, tag] = [random.pick(NAMES), random.pick(Object.keys(TAGS_BY_KEY)), random.pick(TAGS)]
  let hasFailed = false
  const cache = db.cache(name, random.chance(0.3) ? { onError: () => (hasFailed = true) } : {})
  const scopeOf = (keyOrTag: string): string => `${name}/${keyOrTag}`
  const deadline = { timeoutMs: random.chance(0.2) ? 300 : 5000 }
  const options = {
    ...deadline,
    tags: [...(random.chance(0.1) ? FILLER_TAGS : []), ...TAGS_BY_KEY[key]!],
    ...(random.chance(0.2) && { ttl: 1 }),
  }
  const scopes = [name, ...[key, ...TAGS_BY_KEY[key]!].map(scopeOf)]
  const padded = (id: number): Value => [id, 'x'.repeat(random.below(1000))]
  let loaded: number | undefined
  tell(`called with ${scopeOf(key)} or ${scopeOf(tag)}`)

  const load = async (): Promise<Value> => {
    checker.date((loaded = checker.create(scopeOf(key), scopes)))
    counters.cacheLoads++
    tell(`loads ${loaded}`)
    await sleep(random.scaled(1, LONGEST_LOAD_MS))
    return padded(loaded)
  }
  const beginRead = (tags: readonly string[] = []): ((value: Value | undefined) => void) => {
    const check = checker.beginRead(db, scopeOf(key), tags.map(scopeOf))
    return (value) => {
      if (value === undefined) return
      tell(`returns ${value[0]}`)
      if (value[0] !== loaded) counters.cacheHits++
      check(value[0])
    }
  }
  const invalidate = async (scope: string, call: () => Promise<unknown>): Promise<void> => {
    const end = checker.beginInvalidation(db, scope)
    try {
      await call()
    } catch (error) {
      hasFailed = true
      throw error
    } finally {
      end(hasFailed)
      counters[hasFailed ? 'cacheFailedInvalidations' : 'cacheInvalidations']++
    }
  }
  return {
    async get() {
      const tags = random.chance(0.3) ? [tag] : []
      const check = beginRead(tags)
      check(await cache.get<Value>(key, { ...deadline, tags }))
    },
    async getOrSet() {
      const check = beginRead()
      check(await cache.getOrSet(key, load, options))
    },
    async lookup() {
      const check = beginRead()
      const { value, ticket } = await cache.lookup<Value>(key, deadline)
      check(value)
      if (value === undefined) await cache.set(key, await load(), { ...options, ticket })
    },
    async set() {
      // Whether or not it stores its value, those of earlier plain sets are gone.
      const overwrite = `${scopeOf(key)} by a set`
      const id = checker.create(scopeOf(key), [...scopes, overwrite])
      tell(`stores ${id}`)
      await invalidate(overwrite, () => cache.set(key, padded(id), options))
      // A set that has failed may still be applied.
      if (!hasFailed) checker.date(id)
    },
    /** Causes evictions. */
    crawl: () => cache.set(`crawled/${random.uint32()}`, padded(-1), deadline),
    delete: () => invalidate(scopeOf(key), () => cache.delete(key, deadline)),
    invalidate: () => invalidate(scopeOf(tag), () => cache.invalidate({ ...deadline, tags: [tag] })),
    clear: () => invalidate(name, () => cache.clear(deadline)),
  }
}
