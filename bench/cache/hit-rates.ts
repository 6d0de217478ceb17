/**
 * The hit rate of `getOrSet` on a Zipf trace, beside an exact LRU that holds as many items as the cache did at most.
 * The trace has a fixed seed and one caller, so the figures do not depend on the machine.
 */
import { Stream } from '../../runtime/testing/prng.ts'
import { expect } from '../measure.ts'
import { absolute } from '../ratios.ts'
import { openStore } from '../stores.ts'
import type { Suite } from '../suite.ts'
import { pick, randomStrings } from '../values.ts'

const KEYS = 10_000
/** That of YCSB. */
const EXPONENT = 0.99
/** The first half fills the cache, and is not counted. */
const REQUESTS = 20_000
const QUICK_REQUESTS = 4000
const BUDGETS_MIB = [0.25, 1.5]
const REQUESTS_PER_COUNT = 500

export const hitRates: Suite = async ({ quick }, say) => {
  say('a Zipf trace')
  const trace = zipfTrace(quick ? QUICK_REQUESTS : REQUESTS)
  const facts: Record<string, number> = {}
  const gaps: number[] = []
  for (const budget of BUDGETS_MIB) {
    const { hits, items } = await throughCache(trace, budget * 2 ** 20)
    const [ours, exact] = [percentOf(hits), percentOf(throughLru(trace, items))]
    const size = `${items.toLocaleString('en-US')} items`
    facts[`${size}: hits, %`] = ours
    facts[`${size}: hits of an exact LRU, %`] = exact
    gaps.push(exact - ours)
  }
  return { measured: [], ratios: [absolute('cache: hits below an LRU, points', [Math.max(...gaps)])], facts }
}

/** The ranks of the requested keys, from 0. */
function zipfTrace(length: number): number[] {
  let total = 0
  const sums = Array.from({ length: KEYS }, (_, rank) => (total += (rank + 1) ** -EXPONENT))
  const random = new Stream(1, 'zipf')
  return Array.from({ length }, () => {
    const drawn = random.between(0, total)
    let [low, high] = [0, KEYS - 1]
    while (low < high) {
      const middle = (low + high) >> 1
      if (sums[middle]! < drawn) low = middle + 1
      else high = middle
    }
    return low
  })
}

async function throughCache(
  trace: readonly number[],
  maxBytes: number,
): Promise<{ readonly hits: boolean[]; readonly items: number }> {
  await using store = await openStore('memory', { plugins: { cache: { maxBytes } } })
  const cache = store.db.cache('pages')
  const values = randomStrings(1024)
  const hits = trace.map(() => true)
  let items = 0
  for (const [at, rank] of trace.entries()) {
    const value = await cache.getOrSet(`page/${KEYS + rank}`, () => {
      hits[at] = false
      return pick(values, rank)
    })
    expect(value === pick(values, rank), 'getOrSet', rank)
    if ((at + 1) % REQUESTS_PER_COUNT === 0)
      items = Math.max(items, (await store.db.caches.list()).caches[0]!.items)
  }
  return { hits, items }
}

function throughLru(trace: readonly number[], items: number): boolean[] {
  const kept = new Set<number>()
  return trace.map((rank) => {
    const isHit = kept.delete(rank)
    if (kept.add(rank).size > items) kept.delete(kept.values().next().value!)
    return isHit
  })
}

function percentOf(hits: readonly boolean[]): number {
  const counted = hits.slice(hits.length / 2)
  return (100 * counted.filter(Boolean).length) / counted.length
}
