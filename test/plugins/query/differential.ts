/**
 * A node with random writes and random queries, each compared with a naive evaluation, over restarts and
 * snapshots. The preparation of the node is a parameter, because the results are the same with and without
 * indexes.
 */
import assert from 'node:assert/strict'
import type { TestContext } from 'node:test'
import { inspect } from 'node:util'
import { deepEqualValues } from '../../../engine/plugin.ts'
import type { Query } from '../../../plugins/query/index.ts'
import type { Concord } from '../../../runtime/index.ts'
import { temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { pick, type RandomInteger, seededIntegers } from '../../support/seeds.ts'
import { type Known, anyEntry, anyKey, anyQuery, anySelection } from './naive.ts'

/** Opens the node in `dir`, which is empty the first time, and again after each restart. */
export type Prepare = (t: TestContext, dir: string) => Promise<Concord>

const ROUNDS = 8
const WRITES = 60
const QUERIES = 60

export interface Agreement {
  /** The number of entries that all queries have found. */
  readonly matches: number
  /** The indexes that the queries have used. */
  readonly indexes: ReadonlySet<string | null>
}

export async function agrees(t: TestContext, seed: number, prepare: Prepare): Promise<Agreement> {
  const chance = seededIntegers(seed)
  const dir = await temporary(t)
  const known = new Map<string, Known>()
  const indexes = new Set<string | null>()
  let db = await prepare(t, dir)
  let matches = 0
  for (let round = 0; round < ROUNDS; round++) {
    for (let n = 0; n < WRITES; n++) await write(db, known, chance)
    for (let n = 0; n < QUERIES; n++) {
      const { query, matching } = anyQuery(chance)
      const expected = matching([...known.values()])
      const about = `SEED=${seed}, round ${round}: ${inspect(query, { depth: null, compact: true })}`
      const found: string[] = []
      for await (const { key, value } of db.query(query)) {
        found.push(key)
        assert.ok(deepEqualValues(value, known.get(key)?.value), about)
      }
      assert.deepEqual(found, expected.slice(0, query.limit), about)
      matches += found.length
      if (n % 3 === 0) assert.deepEqual(await inPages(db, query, chance), expected, `in pages, ${about}`)
      if (n % 4 === 0) indexes.add((await db.explain(query)).index)
    }
    const { query, matching } = anySelection(chance)
    assert.equal(await db.count(query), matching([...known.values()]).length)
    if (chance(2) === 0) await db.cluster.snapshot()
    if (chance(2) === 0) {
      await db.close()
      db = await prepare(t, dir)
    }
  }
  return { matches, indexes }
}

/** The keys of all pages. Each continues after the one before, in any order. */
async function inPages(db: Concord, query: Query, chance: RandomInteger): Promise<string[]> {
  const found: string[] = []
  const options = { limit: 1 + chance(30), values: chance(2) === 0 }
  let page = await db.queryPage({ ...query, ...options })
  for (;;) {
    found.push(...page.entries.map(({ key }) => key))
    assert.equal(page.next !== undefined, page.more)
    if (page.next === undefined) return found
    page = await db.queryPage({ ...query, ...options, after: page.next })
  }
}

/** One change, by any of the write operations. */
async function write(db: Concord, known: Map<string, Known>, chance: RandomInteger): Promise<void> {
  const there = [...known.keys()]
  const key = there.length > 0 && chance(2) === 0 ? pick(chance, there) : anyKey(chance)
  const entry = anyEntry(chance, key)
  const put = (each: Known): void => void known.set(each.key, each)
  switch (chance(9)) {
    case 0:
    case 1: {
      await db.delete(key)
      known.delete(key)
      return
    }
    case 2: {
      const keys = new Set([key, anyKey(chance), anyKey(chance)])
      const entries = [...keys].map((one) => anyEntry(chance, one))
      await db.putMany(entries.map((each) => ({ key: each.key, value: each.value as never })))
      entries.forEach(put)
      return
    }
    case 3: {
      const other = anyKey(chance)
      await db.txn((tx) => {
        tx.put(key, entry.value as never)
        if (other !== key) tx.delete(other)
      })
      put(entry)
      if (other !== key) known.delete(other)
      return
    }
    case 4: {
      await db.put(key, entry.value as never, { ttl: 0.001 })
      known.delete(key)
      await until('the key expires', () => db.local.get(key) === undefined)
      return
    }
    case 5: {
      const { query, matching } = anySelection(chance)
      const limit = chance(5)
      const gone = matching([...known.values()]).slice(0, limit)
      const isOfSome = ['prefix', 'suffix', 'contains', 'pattern', 'range'].some((name) => name in query)
      const { deleted } = await db.deleteWhere({ ...query, ...(isOfSome ? {} : { all: true }), limit })
      assert.equal(deleted, gone.length)
      for (const one of gone) known.delete(one)
      return
    }
    default:
      await db.put(key, entry.value as never)
      put(entry)
  }
}
