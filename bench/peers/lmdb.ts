/** lmdb as a peer, and its reads of objects. */
import { join } from 'node:path'
import type { RootDatabase } from 'lmdb'
import { type Case, expect } from '../measure.ts'
import { temporaryDirectory } from '../stores.ts'
import type { Records } from '../subject.ts'
import { pick, type Profile, scatter } from '../values.ts'
import { importIfPresent, type Peer } from './peer.ts'

export async function lmdbPeer(stack: AsyncDisposableStack): Promise<Peer | undefined> {
  const store = await openLmdb<string>(stack, 'string')
  if (store === undefined) return undefined
  return {
    name: 'lmdb',
    put: (key, value) => store.put(key, value),
    putMany: (items) =>
      store.batch(() => {
        for (const { key, value } of items) void store.put(key, value)
      }),
    get: (key) => store.get(key),
  }
}

/** The counterpart of Concord's `get` of objects. */
export async function lmdbGetObjects(
  stack: AsyncDisposableStack,
  records: Records,
  { id, callers, conditions }: Case,
): Promise<Case | undefined> {
  const store = await openWithObjects(stack, records)
  if (store === undefined) return undefined
  const { keys } = records
  const values = records.values as readonly Profile[]
  const get = (key: string): unknown => store.get(key)
  return {
    id: `lmdb: ${id}`,
    callers,
    conditions,
    async caller(work) {
      for (let i = work.next(); i >= 0; i = work.next()) {
        const at = scatter(i, keys)
        const found = (await get(keys[at]!)) as Profile | undefined
        expect(found?.email === pick(values, at).email, 'lmdb get', found)
      }
    },
  }
}

/** Reads all records with a prefix, one prefix after another. */
export async function lmdbRange(
  stack: AsyncDisposableStack,
  records: Records,
  prefixes: readonly string[],
  perPrefix: number,
): Promise<Case | undefined> {
  const store = await openWithObjects(stack, records)
  if (store === undefined) return undefined
  const { keys, valueBytes, kind } = records
  return {
    id: `lmdb: range of ${perPrefix} ${kind} out of ${keys.length}`,
    callers: 1,
    conditions: { durable: 'fsync', valueBytes },
    caller(work) {
      for (let i = work.next(); i >= 0; i = work.next()) {
        const start = prefixes[scatter(i, prefixes)]!
        let found = 0
        for (const { value } of store.getRange({ start, end: `${start}\uffff` })) {
          if (value !== undefined) found++
        }
        expect(found === perPrefix, 'lmdb getRange', found)
      }
    },
  }
}

async function openWithObjects(
  stack: AsyncDisposableStack,
  { keys, values }: Records,
): Promise<RootDatabase<unknown, string> | undefined> {
  const store = await openLmdb<unknown>(stack, 'msgpack')
  await store?.transaction(() => {
    for (const [i, key] of keys.entries()) void store.put(key, pick(values, i))
  })
  return store
}

async function openLmdb<V>(
  stack: AsyncDisposableStack,
  encoding: 'string' | 'msgpack',
): Promise<RootDatabase<V, string> | undefined> {
  const lmdb = await importIfPresent('lmdb', () => import('lmdb'))
  if (lmdb === undefined) return undefined
  const { dir } = stack.use(await temporaryDirectory())
  // With `overlappingSync` a put returns before it is flushed.
  const store = lmdb.open<V, string>({ path: join(dir, 'lmdb'), encoding, overlappingSync: false })
  return stack.adopt(store, () => store.close())
}
