/**
 * Keeps the writes of a large batch, such as keyv's `setMany`, in order with later calls.
 *
 * A batch starts only some of its writes at a time, so that they meet their deadlines. The others are "queued". If a
 * library does not await the batch, and deletes its last key, the queued write would bring that key back.
 *
 * So every call first starts the queued writes of its key, and then follows them like any write in progress. Waiting
 * for the whole batch instead could take longer than the call's deadline.
 */
import { copyArgument } from '../../core/codec/copy-argument.ts'
import type { StoreSource } from './arguments.ts'

/** An item of a batch. `key` is the name that the library uses. */
export type Keyed = { readonly key: string }

/** Starts a write. Further calls return the same promise. */
type Start = () => Promise<unknown>

const queuesByStore = new WeakMap<StoreSource, Map<string, Set<Start>>>()

export const queuedKeys = (db: StoreSource): Iterable<string> => queuesByStore.get(db)?.keys() ?? []

/** Starts the queued writes to `key` in their order: all of them, or those up to `last`. */
export function startQueued(db: StoreSource, key: string, last?: Start): void {
  const queues = queuesByStore.get(db)
  const queue = queues?.get(key)
  if (queues === undefined || queue === undefined) return
  // Hide the queue, because each write calls this function too, and must not start the writes behind it.
  queues.delete(key)
  for (const start of queue) {
    if (last !== undefined && !queue.has(last)) break
    queue.delete(start)
    // The write's batch reports the error.
    start().catch(() => undefined)
  }
  if (queue.size > 0) queues.set(key, queue)
}

/**
 * Queues one write for each item, and lets `map` start them at its own pace. If `map` fails, the writes that have not
 * started are dropped.
 */
export async function writeInOrder<Item extends Keyed, R>(
  db: StoreSource,
  items: readonly Item[],
  keyOf: (name: string) => string,
  write: (item: Item) => Promise<R>,
  map: <T, U>(all: readonly T[], run: (each: T) => Promise<U>) => Promise<U[]>,
): Promise<R[]> {
  const queues = queuesByStore.getOrInsertComputed(db, () => new Map<string, Set<Start>>())
  const writes = copyArgument(items).map((item) => {
    let result: Promise<R> | undefined
    return { key: keyOf(item.key), start: () => (result ??= write(item)) }
  })
  for (const { key, start } of writes) queues.set(key, (queues.get(key) ?? new Set<Start>()).add(start))
  try {
    return await map(writes, ({ key, start }) => {
      startQueued(db, key, start)
      return start()
    })
  } finally {
    for (const { key, start } of writes) {
      const queue = queues.get(key)
      if (queue?.delete(start) === true && queue.size === 0) queues.delete(key)
    }
  }
}
