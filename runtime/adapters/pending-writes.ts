/**
 * Keeps a read from overtaking a write that its library has not awaited.
 *
 * express-session sends the headers of a response while it is still saving the session, and cache-manager in its non-blocking
 * mode awaits no write. With Redis that is safe, because one connection runs its commands in order. Concord answers a read at
 * once, but applies a write only after it has reached the disk, so the read would return the value from before the write.
 *
 * Therefore the adapters record their writes here, and a read first waits for the earlier writes to its key. All adapters
 * that were given the same `db` share this record. A whole batch is recorded as a write to its adapter's prefix, so that
 * `clear` can wait for it.
 *
 * A listing does not wait for writes. There is no limit on how many reads can wait.
 */
import type { Store } from '../../engine/api/store.ts'
import { limitsOf } from '../../engine/private-interfaces/call-limits.ts'
import { withDeadline } from '../../core/base/time.ts'
import { ConcordError } from '../../core/errors.ts'
import { systemPorts } from '../system/system-ports.ts'
import type { StoreSource } from './arguments.ts'
import { queuedKeys, startQueued } from './queued-writes.ts'

const endsByStore = new WeakMap<StoreSource, Map<string, Promise<true>>>()

/** Resolves when all writes to `key` that are now queued or in progress have ended. Undefined if there are none. */
export function endOfWrites(db: StoreSource, key: string): Promise<true> | undefined {
  startQueued(db, key)
  return endsByStore.get(db)?.get(key)
}

/** Waits for the writes that are now queued or in progress below `prefix`, and resolves with their keys. */
export async function endOfWritesBelow(db: StoreSource, prefix: string): Promise<string[]> {
  const ends = endsByStore.get(db) ?? new Map<string, Promise<true>>()
  const keys = [...ends.keys(), ...queuedKeys(db)].filter((key) => key.startsWith(prefix))
  await Promise.all(keys.flatMap((key) => ends.get(key) ?? []))
  return keys
}

/** Makes later reads of `key` wait for `write`, and returns `write`. */
export function trackWrite<R>(db: StoreSource, key: string, write: Promise<R>): Promise<R> {
  const ends = endsByStore.getOrInsertComputed(db, () => new Map())
  // The latest write can end before an earlier one, for example if its value is refused as too large.
  const end: Promise<true> = Promise.allSettled([ends.get(key), write]).then(() => {
    if (ends.get(key) === end) ends.delete(key)
    return true
  })
  ends.set(key, end)
  return write
}

/** Calls `read` once the earlier writes to `key` have ended. The wait and the read together have one deadline of the store. */
export async function readAfterWrites<R>(
  db: StoreSource,
  key: string,
  read: (store: Store) => Promise<R>,
): Promise<R> {
  const end = endOfWrites(db, key)
  const store = await db
  if (end === undefined) return read(store)
  const { clock } = systemPorts
  const startedMs = clock.monotonicMs()
  // A lazy client learns its deadline from its first node. This extra read waits for that node, or fails in time.
  if (limitsOf(store).isProvisional === true) await read(store)
  const { timeoutMs, signal } = limitsOf(store)
  const leftMs = (): number => Math.max(1, Math.floor(startedMs + timeoutMs - clock.monotonicMs()))
  const late = (): never => {
    const text = `the read has waited ${timeoutMs} ms for an earlier write to the same key`
    throw new ConcordError('TIMEOUT', text, { outcome: 'not-applied' })
  }
  await withDeadline(clock, leftMs(), end, late, { signal, keepAlive: true })
  return read(store.with({ timeoutMs: leftMs() }))
}
