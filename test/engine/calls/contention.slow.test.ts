// Concurrent callers that change the same keys: each runs about twice, none starves, and no lock is left
// behind.

import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { KEY_LOCKS } from '../../../engine/calls/store/internal.ts'
import {
  AbortError,
  type Concord,
  ConcordError,
  type Store,
  type Transaction,
} from '../../../runtime/index.ts'
import type { OpenNode } from '../../../runtime/lifecycle/embedded-node.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { memoryNode } from '../../support/node.ts'
import { seededIntegers } from '../../support/seeds.ts'
import { holder } from '../../support/lock-holder.ts'
import { rejection } from '../../support/outcome.ts'

const add = async (tx: Transaction, key: string): Promise<void> =>
  tx.put(key, ((await tx.get<number>(key)) ?? 0) + 1)

/** Keys for which a transaction has the lock. */
const held = (db: Concord): number => (db as OpenNode)[KEY_LOCKS].size

test('500 transactions on one key run at most twice each', async (t) => {
  const db = await memoryNode(t, { timeoutMs: 60_000 })
  let runs = 0
  await Promise.all(Array.from({ length: 500 }, () => db.txn((tx) => (runs++, add(tx, 'n')))))
  assert.equal(await db.get('n'), 500)
  assert.ok(runs < 1000, `${runs} runs`)
  assert.equal(held(db), 0)
})

test('the condition of each of 200 callers is evaluated about once', async (t) => {
  const db = await memoryNode(t, { timeoutMs: 60_000 })
  await db.put('n', 0)
  let checks = 0
  const condition = (): boolean => checks++ >= 0
  const results = await Promise.all(Array.from({ length: 200 }, (_, n) => db.putIf('n', n, { condition })))
  assert.ok(results.every(({ ok }) => ok))
  assert.ok(checks <= 220, `${checks} times`)
  assert.ok((await db.deleteIf('n', { condition })).ok)
  assert.equal(held(db), 0)
})

test('two transactions that read two keys in opposite order both complete, after three runs at most', async (t) => {
  const db = await memoryNode(t)
  const both = [Promise.withResolvers<void>(), Promise.withResolvers<void>()] as const
  let runs = 0
  const run = (mine: 0 | 1, keys: readonly string[]): Promise<void> =>
    db.txn(async (tx) => {
      runs++
      await tx.increment(keys[0]!)
      both[mine].resolve()
      await both[1 - mine]!.promise
      await tx.increment(keys[1]!)
    })
  await Promise.all([run(0, ['a', 'b']), run(1, ['b', 'a'])])
  assert.deepEqual(await db.getMany(['a', 'b']), [2, 2])
  assert.ok(runs <= 3, `${runs} runs`)
  assert.equal(held(db), 0)
})

test('a call that waits for its lock until the deadline rejects with CONFLICT, and names the key', async (t) => {
  // With simulated time, or the holder could lose its lock before the others have given up.
  const cluster = await testCluster({ nodes: 1 })
  t.after(() => cluster.close())
  const { db } = cluster.node('n1')
  const { end, done } = await holder(db, 'n')
  const condition = (): boolean => true
  const late = [
    db.putIf('n', 9, { condition, timeoutMs: 30 }),
    db.putIf('n', 9, { expected: 1, timeoutMs: 30 }),
    db.txn((tx) => tx.increment('n'), { timeoutMs: 30 }),
  ]
  for (const error of await Promise.all(late.map(rejection))) {
    assert.ok(ConcordError.is(error), String(error))
    assert.deepEqual([error.code, error.outcome, error.retryable], ['CONFLICT', 'not-applied', true])
    assert.deepEqual(error.details, { key: 'n' })
    assert.match(error.message, /"n"/)
  }
  const controller = new AbortController()
  const aborted = rejection(db.txn((tx) => tx.increment('n'), { signal: controller.signal }))
  controller.abort()
  assert.ok((await aborted) instanceof AbortError)
  end()
  await done
  assert.equal(await db.get('n'), 1)
  assert.equal(held(db), 0)
})

test('reads, plain writes and read-only transactions do not wait for a lock', async (t) => {
  const db = await memoryNode(t)
  const { end, done } = await holder(db, 'n')
  let isOver = false
  void done.then(() => (isOver = true))
  assert.equal(await db.txn((tx) => tx.get('n')), 0)
  await Promise.all(Array.from({ length: 20 }, () => db.txn((tx) => tx.get('n'))))
  await db.put('n', 5)
  assert.equal(await db.get('n'), 5)
  assert.equal(isOver, false)
  end()
  await done
  assert.equal(await db.get('n'), 6, 'it ran again')
})

test('a transaction function that never returns loses its lock after a quarter of a second', async () => {
  const t = await testCluster({ nodes: 1, seed: 2 })
  try {
    const { db } = t.node('n1')
    const from = t.now
    const first = db.txn((tx) => tx.increment('n', { by: 0 }))
    let runs = 0
    const stuck = rejection(
      db.txn(async (tx) => {
        await tx.increment('n')
        if (runs++ > 0) await new Promise(() => {})
      }),
    )
    await first
    await t.advance(1)
    await Promise.all(Array.from({ length: 50 }, () => db.txn((tx) => tx.increment('n'))))
    assert.ok(t.now - from < 500, `${t.now - from} ms`)
    assert.equal((await stuck).code, 'TIMEOUT')
    assert.equal(await db.get('n'), 50)
  } finally {
    await t.close()
  }
})

test('transactions from three nodes average at most three runs', async () => {
  const t = await testCluster({ seed: 5 })
  try {
    const leader = (await t.leader()).name
    const ended = new Map<string, number>()
    let runs = 0
    const calls = t.nodes.flatMap(({ name, db }) =>
      Array.from({ length: 60 }, async () => {
        await db.txn((tx) => (runs++, add(tx, 'n')))
        if (!ended.has(name)) ended.set(name, t.now)
        if (name === leader) ended.set('last of the leader', t.now)
      }),
    )
    await t.settle(Promise.all(calls))
    assert.equal(await t.node('n1').db.get('n'), 180)
    assert.ok(runs <= 180 * 3, `${runs} runs`)
    const last = ended.get('last of the leader')!
    for (const { name } of t.nodes) assert.ok(ended.get(name)! < last, `${name} waited for all of ${leader}`)
  } finally {
    await t.close()
  }
})

test('on three nodes, transactions that read ten keys and change one are about as fast as those on one key', async (t) => {
  const cluster = await testCluster({ seed: 1 })
  t.after(() => cluster.close())
  await cluster.leader()
  const timeWith = async (length: number): Promise<number> => {
    const keys = Array.from({ length }, (_, n) => `key ${n}`)
    const call = (_: unknown, n: number): Promise<void> =>
      cluster.nodes[n % 3]!.db.txn(async (tx) => {
        await tx.getMany(keys)
        tx.put(keys[n % length]!, n)
      })
    const from = cluster.now
    await cluster.settle(Promise.all(Array.from({ length: 100 }, call)))
    return cluster.now - from
  }
  const [tenMs, oneMs] = [await timeWith(10), await timeWith(1)]
  assert.ok(tenMs < 2 * oneMs, `${tenMs} ms, and ${oneMs} ms on one key`)
})

test('with one caller on each node no transaction takes longer than half a second', async () => {
  const t = await testCluster({ seed: 11 })
  try {
    const from = t.now
    const longest = async ({ db }: { readonly db: Store }): Promise<number> => {
      let ms = 0
      for (let began = from; began - from < 2000; began = t.now) {
        await db.txn((tx) => add(tx, 'n'))
        ms = Math.max(ms, t.now - began)
      }
      return ms
    }
    for (const ms of await t.settle(Promise.all(t.nodes.map(longest)))) assert.ok(ms < 500, `${ms} ms`)
  } finally {
    await t.close()
  }
})

test('transactions that take longer than a lock is held run about three times each', async (t) => {
  const clock = stopSystemClock(t)
  const db = await memoryNode(t, { timeoutMs: 60_000 })
  let runs = 0
  let done = 0
  const call = (): Promise<void> =>
    db.txn(async (tx) => {
      runs++
      await add(tx, 'n')
      await new Promise<void>((resolve) => clock.after(300, resolve))
    })
  const calls = Promise.all(Array.from({ length: 10 }, () => call().finally(() => done++)))
  while (done < 10) await clock.advance(10)
  await calls
  assert.equal(await db.get('n'), 10)
  assert.ok(runs <= 30, `${runs} runs`)
})

test('a call that waits for its lock while there is no leader rejects with NO_LEADER', async () => {
  const t = await testCluster({ seed: 4 })
  try {
    t.crash('n2')
    t.crash('n3')
    const db = t.node('n1').db.with({ timeoutMs: 500 })
    await t.advance(3000)
    const calls = Array.from({ length: 20 }, () => rejection(db.txn((tx) => add(tx, 'n'))))
    const codes = new Set((await t.settle(Promise.all(calls))).map(({ code }) => code))
    assert.deepEqual([...codes], ['NO_LEADER'])
  } finally {
    await t.close()
  }
})

test('transactions that share a read run side by side, also after it has changed', async (t) => {
  const cluster = await testCluster({ seed: 1 })
  t.after(() => cluster.close())
  const { db } = await cluster.leader()
  const timeOf = async (run: (tx: Transaction, n: number) => Promise<unknown>): Promise<number> => {
    const from = cluster.now
    await cluster.settle(Promise.all(Array.from({ length: 100 }, (_, n) => db.txn((tx) => run(tx, n)))))
    return cluster.now - from
  }
  const inTurnMs = await timeOf((tx) => add(tx, 'n'))
  for (const keys of [100, 10]) {
    const ms = await timeOf(async (tx, n) => {
      await tx.get('config')
      await add(tx, n === 0 ? 'config' : `key ${n % keys}`)
    })
    assert.ok(ms < inTurnMs / 4, `${keys} keys: ${ms} ms, and ${inTurnMs} ms on one key`)
  }
  assert.equal(held(db), 0)
})

test('a slow reader of keys that others keep changing completes in its first run', async (t) => {
  const cluster = await testCluster({ seed: 1 })
  t.after(() => cluster.close())
  const { db } = await cluster.leader()
  const reader = { runs: 0, isDone: false }
  const writers = KEYS.map(async (key) => {
    while (!reader.isDone) await db.txn((tx) => add(tx, key))
  })
  const report = db.txn(async (tx) => {
    reader.runs++
    for (const key of KEYS) {
      await tx.get(key)
      for (let n = 0; n < 3; n++) await db.put('passes time', n)
    }
  })
  await cluster.settle(Promise.all([report.finally(() => (reader.isDone = true)), ...writers]))
  assert.equal(reader.runs, 1)
})

const KEYS = ['a', 'b', 'c', 'd', 'e']

const totalIn = async (tx: Transaction): Promise<number> =>
  (await tx.getMany<number>(KEYS)).reduce<number>((sum, balance) => sum + balance!, 0)

/** Many callers that move amounts between a few keys, in any order; some throw, abort, or never end. */
async function muddle(t: TestContext, seed: number): Promise<void> {
  const db = await memoryNode(t, { timeoutMs: 60_000 })
  await db.putMany(KEYS.map((key) => ({ key, value: 100 })))
  const below = seededIntegers(seed)
  const moved = new Map(KEYS.map((key) => [key, 100]))
  let runs = 0
  const call = async (): Promise<void> => {
    const [from, to, how, amount] = [KEYS[below(5)]!, KEYS[below(5)]!, below(12), below(10)]
    const controller = new AbortController()
    const never = how === 2 ? { timeoutMs: 1 + below(20) } : {}
    const options = { ...never, ...(how === 1 ? { signal: controller.signal } : {}) }
    const txn = db.txn(async (tx) => {
      runs++
      await tx.increment(from, { by: -amount })
      if (how === 0) throw new Error('intended failure')
      if (how === 1) controller.abort()
      if (how <= 2) await new Promise(() => {})
      // A helper reads all accounts, and is awaited only after other transactions have had time to commit.
      const total = totalIn(tx)
      await setImmediate()
      await tx.increment(to, { by: amount })
      await setImmediate()
      assert.equal(await total, 100 * KEYS.length - amount)
    }, options)
    if (how <= 2) {
      const error = await rejection(txn)
      if (how === 0) assert.equal(error.message, 'intended failure')
      else if (how === 1) assert.equal(error.name, 'AbortError')
      else assert.ok(error.code === 'TIMEOUT' || error.code === 'CONFLICT', error.message)
      return
    }
    await txn
    moved.set(from, moved.get(from)! - amount)
    moved.set(to, moved.get(to)! + amount)
  }
  await Promise.all(Array.from({ length: 200 }, call))
  assert.deepEqual(await db.getMany(KEYS), [...moved.values()], `seed ${seed}`)
  assert.ok(runs <= 200 * 3, `seed ${seed}: ${runs} runs`)
  assert.equal(held(db), 0, `seed ${seed}: a lock was left behind`)
}

test('transfers of which some throw, abort or never end keep the totals, and no caller starves', async (t) => {
  for (let seed = 1; seed <= 8; seed++) await muddle(t, seed)
})
