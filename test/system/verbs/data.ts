/** The keys that every verb works on: so many that it needs several batches, yields to the event loop, and fills a pipe. */
import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import type { Store, Value } from '../../../runtime/index.ts'
import { rounds } from '../../support/repeats.ts'

/**
 * More than a page of a scan (4,096). Half of it is more than a step of the cache (2,048), and than the keys after which the
 * verification of a backup pauses (1,024). The checks need a multiple of 200, and at most 20,000.
 */
export const COUNT = rounds(4200, 20_000)
const HALF = COUNT / 2
const BATCH = 500

export interface Pair {
  readonly key: string
  readonly value: Value
}

const sha256 = (text: string): string => createHash('sha256').update(text).digest('hex')

/** One half counts from `user/00000`, the other from `user/10000`. The hashes keep a compressed backup large. */
export const USERS = Array.from({ length: COUNT }, (_, id) => ({
  key: `user/${Math.floor(id / HALF)}${String(id % HALF).padStart(4, '0')}`,
  value: { id, team: id % 4, hash: sha256(String(id)) },
}))
export const LAST_KEY = USERS.at(-1)!.key

export async function inBatches<T>(
  items: readonly T[],
  write: (batch: T[]) => Promise<unknown>,
): Promise<void> {
  for (let at = 0; at < items.length; at += BATCH) await write(items.slice(at, at + BATCH))
}

export const fill = (db: Store): Promise<void> => inBatches(USERS, (batch) => db.putMany(batch))

const summaryOf = (pairs: readonly Pair[]): object => ({
  count: pairs.length,
  checksum: sha256(JSON.stringify(pairs.map(({ key, value }) => [key, value]))),
})
const USERS_SUMMARY = summaryOf(USERS)

/** Compares by count and checksum, in order, so that a failure does not print thousands of keys. */
export function assertPairs(found: readonly Pair[], expected: readonly Pair[]): void {
  assert.deepEqual(summaryOf(found), expected === USERS ? USERS_SUMMARY : summaryOf(expected))
}

/** The store has these keys and no others. */
export async function assertStore(db: Store, expected: readonly Pair[] = USERS): Promise<void> {
  assertPairs(await db.entries<Value>().toArray(), expected)
}
