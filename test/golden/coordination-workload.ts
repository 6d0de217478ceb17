/** The config and the calls with which `coordination/` was written. README.md describes how. */
import { setImmediate } from 'node:timers/promises'
import type { Concord, Config } from '../../runtime/index.ts'

export const COORDINATION = { coordination: true, 'event-stream': true } satisfies Config['plugins']

export const ALGORITHMS = ['fixed-window', 'sliding-window', 'token-bucket'] as const

/** Ten units in 1,000 days: no unit comes back during a test. */
export const LIMIT = { limit: 10, window: 86_400_000 }

const DAY_S = 86_400

/** Resolves when the caller holds the lock or waits for it. It never releases it. */
async function enqueue(db: Concord, name: string, value: string, permits = 1): Promise<void> {
  db.lock(name, { ttl: DAY_S, value, permits }).catch(() => {})
  for (;;) {
    const [lock] = await db.locks.list({ name })
    if (lock && [...lock.holders, ...lock.waiters].some((caller) => caller.value === value)) return
    await setImmediate()
  }
}

/** Up to the snapshot. */
export async function writeFirstPart(db: Concord): Promise<void> {
  await enqueue(db, 'report', 'holder')
  await enqueue(db, 'report', 'first waiter')
  await enqueue(db, 'exports', 'first holder', 2)
  for (const algorithm of ALGORITHMS) {
    await db.limit('both', { ...LIMIT, algorithm, cost: 3 })
    await db.limit('reset', { ...LIMIT, algorithm, cost: 5 })
  }
  await db.limit('snapshot', { ...LIMIT, cost: 10, requestId: 'golden-limit' })
  await db.put('pool-size', 20)
  await db.put('pool-size', 2000, { requestId: 'golden-pool' })
  await db.put('gone', 'soon')
}

/** Only in the log. */
export async function writeSecondPart(db: Concord): Promise<void> {
  await enqueue(db, 'report', 'second waiter')
  await enqueue(db, 'exports', 'second holder', 2)
  await enqueue(db, 'exports', 'waiter', 2)
  for (const algorithm of ALGORITHMS) await db.limit('both', { ...LIMIT, algorithm, cost: 4 })
  await db.resetLimit('reset')
  await db.limit('log', LIMIT)
  await db.put('pool-size', 50)
  await db.delete('gone')
}
