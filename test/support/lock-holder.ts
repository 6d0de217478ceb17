// A transaction that keeps the lock of a key.

import type { Store } from '../../runtime/index.ts'

/**
 * Adds 1 to `key`, and holds its lock until `end` is called. Only a second run holds locks, so the first one sets the key
 * to 0 from outside, and fails.
 */
export async function holder(db: Store, key: string): Promise<{ end: () => void; done: Promise<unknown> }> {
  const [has, gate] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  let runs = 0
  const done = db.txn(async (tx) => {
    await tx.increment(key)
    if (runs++ === 0) return db.put(key, 0)
    has.resolve()
    return gate.promise
  })
  await has.promise
  return { end: gate.resolve, done }
}
