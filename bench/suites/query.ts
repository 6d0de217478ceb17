/**
 * Queries for a hundred entries of a prefix, and for as many by an index: among few keys, among many, and compared
 * with lmdb's range read. Also a count that decodes every value, which neither can speed up, and how many keys a
 * page through an index reads.
 */
import type { Query } from '../../plugins/query/index.ts'
import { type Case, expect, interleave } from '../measure.ts'
import { spread } from '../spread.ts'
import { lmdbRange } from '../peers/lmdb.ts'
import { compare, type Ratio } from '../ratios.ts'
import { openSubject, type Records, type Subject } from '../subject.ts'
import type { Suite } from '../suite.ts'
import { randomKeys, randomObjects, scatter } from '../values.ts'

const PER_PREFIX = 100
const FEW = 10_000
const MANY = 1_000_000
const MANY_IF_QUICK = 20_000
/** Number of prefixes that are queried, as a power of 2. */
const FEW_BITS = 6
const PAGE = 100
const PAGED = 20_000

export const querySuite: Suite = async ({ plan, quick }, say) => {
  await using stack = new AsyncDisposableStack()
  const small = recordsOf(FEW, FEW_BITS)
  const large = quick ? recordsOf(MANY_IF_QUICK, FEW_BITS) : recordsOf(MANY, FEW_BITS + 7)
  const config = { plugins: { query: true } } as const
  say(`${FEW} and ${large.keys.length} keys are put`)
  const few = await openSubject(stack, 'memory', small, config)
  const many = await openSubject(stack, 'memory', large, config)
  const lmdb = await lmdbRange(stack, large, large.prefixes, PER_PREFIX)
  const ofFew = queries(few, small.prefixes)
  const ofMany = queries(many, large.prefixes)
  const foundInFew = await lookUps(few)
  const foundInMany = await lookUps(many)
  const counted = counts(few)
  const cases = [ofFew, ofMany, foundInFew, foundInMany, counted, ...(lmdb === undefined ? [] : [lmdb])]
  say('queries, 1 caller')
  const measured = await interleave(cases, plan)
  const ratios = compare(measured, [
    { id: 'query of 100: out of many / out of few', of: ofMany.id, against: ofFew.id },
    {
      id: 'time of a query of 100: out of many / out of few',
      of: ofMany.id,
      against: ofFew.id,
      lowerIsBetter: true,
    },
    { id: 'entries by an index: out of many / out of few', of: foundInMany.id, against: foundInFew.id },
    ...(lmdb === undefined ? [] : [{ id: 'query of 100 / lmdb getRange', of: ofMany.id, against: lmdb.id }]),
  ])
  say('pages through an index')
  return { measured, ratios: [...ratios, await keysPerPage(stack)] }
}

/** The most keys that `explain` reports for a page, when half of the keys have the same value in the index. */
async function keysPerPage(stack: AsyncDisposableStack): Promise<Ratio> {
  const keys = Array.from({ length: PAGED }, (_, i) => `order:${String(i).padStart(8, '0')}`)
  const records = { keys, values: [{ state: 'open' }, { state: 'paid' }], valueBytes: 16, kind: 'objects' }
  const { db } = await openSubject(stack, 'memory', records, { plugins: { query: true } })
  await db.indexes.create({ name: 'state', prefix: 'order:', path: 'state', timeoutMs: 600_000 })
  const page = { prefix: 'order:', limit: PAGE }
  const where = { path: 'state', eq: 'open' }
  const firstPages: Query[] = [
    { ...page, where },
    { ...page, where, order: 'descending' },
    { ...page, order: { by: 'state' } },
  ]
  const read: number[] = []
  for (const first of firstPages) {
    const { entries, next } = await db.queryPage(first)
    expect(entries.length === PAGE && next !== undefined, 'queryPage', entries.length)
    for (const query of [first, { ...first, after: next }]) read.push((await db.explain(query)).keys / PAGE)
  }
  const [of, against] = ['keys read for a page through an index', 'the page']
  const { low, high } = spread(read)
  return { id: `${of} / ${against}`, of, against, ratio: high, low, high, lowerIsBetter: true }
}

/** Keys with the same prefix are not adjacent in memory, because the prefixes alternate. */
function recordsOf(count: number, bits: number): Records & { readonly prefixes: readonly string[] } {
  const prefixes = randomKeys(1 << bits, 'user:').map((key) => `${key}:`)
  const keys = Array.from({ length: count }, (_, i) => {
    const place = Math.floor(i / prefixes.length)
    const prefix = place < PER_PREFIX ? prefixes[i % prefixes.length]! : 'other:'
    return `${prefix}${String(i).padStart(8, '0')}`
  })
  // About 100 to 200 keys share a value. The number of values is a power of 2.
  const values = randomObjects(1 << Math.floor(Math.log2(count / PER_PREFIX)))
  return { prefixes, keys, values, valueBytes: 120, kind: 'objects' }
}

function queries({ db, keys }: Subject, prefixes: readonly string[]): Case {
  return {
    id: `query of ${PER_PREFIX} objects out of ${keys.length}, memory`,
    callers: 1,
    conditions: { durable: 'memory', valueBytes: 120 },
    async caller(work) {
      for (let i = work.next(); i >= 0; i = work.next()) {
        const query: Query = { prefix: prefixes[scatter(i, prefixes)]! }
        let found = 0
        for await (const { value } of db.query(query)) if (value !== undefined) found++
        expect(found === PER_PREFIX, 'query', found)
      }
    },
  }
}

/** Looks up a member whose value 100 to 200 entries share. */
async function lookUps({ db, keys, values }: Subject): Promise<Case> {
  await db.indexes.create({ name: 'id', path: 'id', timeoutMs: 600_000 })
  const ids = (values as readonly { readonly id: number }[]).map(({ id }) => id)
  const least = Math.floor(keys.length / ids.length)
  return {
    id: `entries found by an index out of ${keys.length} objects, ${least} at a time, memory`,
    callers: 1,
    perCall: least,
    conditions: { durable: 'memory', valueBytes: 120 },
    async caller(work) {
      for (let i = work.next(); i >= 0; i = work.next()) {
        const query: Query = { where: { path: 'id', eq: ids[scatter(i, ids)]! } }
        let found = 0
        for await (const { value } of db.query(query)) if (value !== undefined) found++
        expect(found === least || found === least + 1, 'query by an index', found)
      }
    },
  }
}

function counts({ db, keys }: Subject): Case {
  return {
    id: `keys looked at by a count with a condition, memory`,
    callers: 1,
    perCall: keys.length,
    conditions: { durable: 'memory', valueBytes: 120 },
    async caller(work) {
      for (let i = work.next(); i >= 0; i = work.next()) {
        const found = await db.count({ where: { path: 'no such member', exists: false } })
        expect(found === keys.length, 'count', found)
      }
    },
  }
}
