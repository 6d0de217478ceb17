/** Publishers and subscribers for the tests of failures. */
import assert from 'node:assert/strict'
import type { Store, SubscribeOptions } from '../../../runtime/index.ts'
import { until } from '../../support/until.ts'

const LANES = 8
/** Before the fault, and again after it. */
const MESSAGES = 100

export const count = (length: number): number[] => Array.from({ length }, (_, at) => at)

/** A subscription that ends with its store. `seen` has the messages, `missed` for each notice, and errors. */
export async function listen(db: Store, channel: string, options: SubscribeOptions = {}) {
  const [seen, revisions]: [unknown[], number[]] = [[], []]
  const subscription = await db.subscribe(
    channel,
    (message, { revision }) => (seen.push(message), revisions.push(revision)),
    {
      onMissed: () => seen.push('missed'),
      onError: (error) => seen.push(error),
      ...options,
    },
  )
  return { subscription, seen, revisions }
}

/** Every store publishes and subscribes while the fault happens. No call may fail, and all must get all messages in one order. */
export async function publishThrough(stores: readonly Store[], fault: () => Promise<unknown>): Promise<void> {
  const listeners = await Promise.all(stores.map((db) => listen(db, 'traffic')))
  const committed: { readonly message: [store: number, number: number]; readonly revision: number }[] = []
  let end = Infinity
  const lanes = stores.flatMap((db, store) => {
    let next = 0
    return count(LANES).map(async () => {
      while (committed.length < end) {
        const message: [number, number] = [store, next++]
        committed.push({ message, ...(await db.publish('traffic', message, { timeoutMs: 60_000 })) })
      }
    })
  })
  const faulting = until('messages flow', () => committed.length >= MESSAGES)
    .then(fault)
    .finally(() => (end = committed.length + MESSAGES))
  await Promise.all([faulting, ...lanes])
  committed.sort((a, b) => a.revision - b.revision)
  const messages = committed.map(({ message }) => message)
  for (const store of stores.keys()) {
    const numbers = messages.filter(([from]) => from === store).map(([, number]) => number)
    assert.deepEqual(numbers, count(numbers.length))
  }
  for (const { seen, revisions } of listeners) {
    await until('all messages have arrived', () => seen.length >= messages.length)
    assert.deepEqual(seen, messages)
    assert.deepEqual(
      revisions,
      committed.map(({ revision }) => revision),
    )
  }
}
