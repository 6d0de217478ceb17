/** Shared functions of the tests of watches. */
import assert from 'node:assert/strict'
import type { Config, Store, WatchBatch, WatchOptions } from '../../../runtime/index.ts'

/** A node on files, with the plugin. */
export const config = (dir: string, options: object | true = true): Config => ({
  storage: { dir },
  plugins: { 'event-stream': options },
  log: { level: 'silent' },
})

/** Reads until the key `end` is put. */
export async function untilEnd(db: Store, options?: WatchOptions): Promise<WatchBatch[]> {
  const batches: WatchBatch[] = []
  for await (const batch of db.watch(options)) {
    batches.push(batch)
    if (batch.changes.some(({ key }) => key === 'end')) return batches
  }
  return assert.fail('the watch ended by itself')
}

/** `3 put key` for each change. */
export const short = (batches: readonly WatchBatch[]): string[] =>
  batches.flatMap(({ revision, changes }) => changes.map(({ type, key }) => `${revision} ${type} ${key}`))
