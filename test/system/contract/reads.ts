/** Every way to read stored values. */
import assert from 'node:assert/strict'
import type { Store, WatchedChange, WatchOptions } from '../../../runtime/index.ts'
import type { Subject, Surface } from './surfaces.ts'

/** Keys with one prefix, in ascending order. One revision has written them, and the next has written them again. */
export interface Written {
  readonly prefix: string
  readonly keys: readonly string[]
  /** The second of these revisions. */
  readonly revision: number
}

export interface Read {
  readonly name: string
  /** Plain HTTP has no such call. */
  readonly isFullOnly?: true
  /** The values of the keys. */
  run(db: Store, written: Written): Promise<readonly unknown[]>
}

const valuesOf = (found: readonly { readonly value?: unknown }[]): unknown[] =>
  found.map(({ value }) => value)

export async function listOf<T>(records: AsyncIterable<T>): Promise<T[]> {
  const found: T[] = []
  for await (const record of records) found.push(record)
  return found
}

/** The first `count` changes of a watch. */
export async function changesOf(db: Store, options: WatchOptions, count: number): Promise<WatchedChange[]> {
  const found: WatchedChange[] = []
  for await (const { changes } of db.watch(options)) {
    found.push(...changes)
    if (found.length >= count) return found
  }
  return assert.fail('the watch ended by itself')
}

async function inTurn<T>(keys: readonly string[], read: (key: string) => Promise<T>): Promise<T[]> {
  const found: T[] = []
  for (const key of keys) found.push(await read(key))
  return found
}

const READS: readonly Read[] = [
  { name: 'get', run: (db, { keys }) => inTurn(keys, (key) => db.get(key)) },
  {
    name: 'getEntry',
    isFullOnly: true,
    run: (db, { keys }) => inTurn(keys, async (key) => (await db.getEntry(key))?.value),
  },
  { name: 'getMany', run: (db, { keys }) => db.getMany(keys) },
  {
    name: 'txn as data',
    run: async (db, { keys }) => {
      const { results } = await db.txn({
        compare: [],
        success: keys.map((key) => ({ op: 'get', key }) as const),
      })
      return results.map((result) => ('entry' in result ? result.entry?.value : undefined))
    },
  },
  { name: 'txn as a function', isFullOnly: true, run: (db, { keys }) => db.txn((tx) => tx.getMany(keys)) },
  {
    name: 'a refused putIf',
    isFullOnly: true,
    run: (db, { keys }) =>
      inTurn(keys, async (key) => {
        const result = await db.putIf(key, 0, { ifAbsent: true })
        return result.ok ? undefined : result.current?.value
      }),
  },
  { name: 'entries', run: async (db, { prefix }) => valuesOf(await listOf(db.entries({ prefix }))) },
  { name: 'query', run: async (db, { prefix }) => valuesOf(await listOf(db.query({ prefix }))) },
  {
    name: 'queryPage',
    run: async (db, { prefix }) => {
      const values: unknown[] = []
      let after: string | undefined
      do {
        const page = await db.queryPage({ prefix, after })
        values.push(...valuesOf(page.entries))
        after = page.next
      } while (after !== undefined)
      return values
    },
  },
  {
    name: 'watch',
    run: async (db, { prefix, keys, revision }) =>
      valuesOf(await changesOf(db, { prefix, after: revision - 1 }, keys.length)),
  },
  {
    name: 'the previous values of a watch',
    run: async (db, { prefix, keys, revision }) => {
      const options = { prefix, after: revision - 1, previous: true, maxBatchBytes: 64 * 2 ** 20 }
      return (await changesOf(db, options, keys.length)).map(({ previous }) => previous)
    },
  },
  {
    name: 'the snapshot of a watch',
    run: async (db, { prefix, keys }) =>
      valuesOf(await changesOf(db, { prefix, snapshot: true }, keys.length)),
  },
]

export const readsOn = ({ api }: Surface): readonly Read[] =>
  READS.filter(({ isFullOnly }) => api === 'full' || isFullOnly !== true)

/** Writes the values through the surface, and once more beside it, so that each has a previous value. */
export async function write(
  { db, direct }: Subject,
  prefix: string,
  values: readonly unknown[],
  keyOf = (n: number): string => `${prefix}${String(n).padStart(5, '0')}`,
): Promise<Written> {
  const items = values.map((value, n) => ({ key: keyOf(n), value: value as {} }))
  await db.putMany(items)
  const [first] = await direct.putMany(items)
  return { prefix, keys: items.map(({ key }) => key), revision: first!.revision }
}
