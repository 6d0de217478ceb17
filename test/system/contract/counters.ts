/** `tx.add` and `tx.getEntry`, and what a transaction function is told about a conflict or a request id. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { rejection } from '../../support/outcome.ts'
import { until } from '../../support/until.ts'
import type { Subject } from './surfaces.ts'

export function counterTests(subject: Subject): void {
  test('tx.add does not make a function run again, although others change the counter', async () => {
    const { db, direct } = subject
    let runs = 0
    const buy = (_: unknown, seat: number): Promise<void> =>
      db.txn(async (tx) => {
        runs++
        await tx.get(`add/seats/${seat}`)
        tx.put(`add/seats/${seat}`, true)
        assert.equal(tx.add('add/sold', 1), undefined)
        await direct.increment('add/sold', { by: 100 })
      })
    await Promise.all(Array.from({ length: 20 }, buy))
    assert.deepEqual([runs, await db.get('add/sold')], [20, 2020])
  })

  test('tx.add takes its place among the reads and writes of its key', async () => {
    const { db } = subject
    const key = 'add/order'
    await db.put(key, 10)
    const seen = await db.txn((tx) => {
      const reads: Promise<unknown>[] = []
      tx.add(key, 1)
      tx.add(key, 2)
      reads.push(tx.get(key), tx.increment(key))
      tx.put(key, 50)
      tx.add(key, -5)
      reads.push(tx.get(key))
      tx.delete(key)
      reads.push(tx.get(key))
      tx.add(key, 7n)
      reads.push(tx.get(key))
      return Promise.all(reads)
    })
    assert.deepEqual(seen, [13, 14, 45, undefined, 7n])
    assert.equal(await db.get(key), 7n)
  })

  test('an impossible tx.add names its key, and nothing is written', async () => {
    const { db } = subject
    for (const [value, reason] of [
      ['text', 'not-a-number'],
      [Number.MAX_SAFE_INTEGER, 'overflow'],
    ] as const) {
      await db.put('add/bad', value)
      const adding = db.txn((tx) => {
        tx.put('add/beside', 1)
        tx.add('add/bad', 1)
      })
      await assert.rejects(adding, { code: 'INVALID_VALUE', details: { key: 'add/bad', reason } })
      assert.deepEqual(await db.getMany(['add/bad', 'add/beside']), [value, undefined])
    }
    for (const by of [undefined, NaN, '1', { by: 1 }]) {
      const adding = db.txn((tx) => tx.add('add/beside', by as never))
      await assert.rejects(adding, { code: 'INVALID_ARGUMENT' })
    }
  })

  test('tx.add sets a TTL only on a key that it creates, and needs the permissions of tx.increment', async () => {
    const { db } = subject
    for (const ttl of [600, 9000, undefined]) await db.txn((tx) => tx.add('add/window', 1, { ttl }))
    const { value, ttl } = (await db.getEntry('add/window'))!
    assert.ok(value === 3 && ttl !== null && ttl <= 600)
    for (const permission of ['read', 'write'] as const) {
      const grants = [{ prefix: 'add/', permissions: [permission] }]
      const { token } = await db.tokens.create({ name: `add-${permission}`, grants })
      const adding = db.with({ token }).txn((tx) => tx.add('add/window', 1))
      await assert.rejects(adding, { code: 'FORBIDDEN' })
    }
  })

  test('tx.getEntry lets a function keep the lifetime of a key, and shows its own writes', async () => {
    const { db } = subject
    const { revision } = await db.put('entry/cart', 1, { ttl: 600 })
    await db.txn(async (tx) => {
      const entry = (await tx.getEntry<number>('entry/cart'))!
      assert.equal(entry.revision, revision)
      tx.put('entry/cart', entry.value + 1, { ttl: entry.ttl })
      tx.add('entry/cart', 1, { ttl: 9000 })
      assert.deepEqual(await tx.getEntry('entry/cart'), { ...entry, value: 3 })
      tx.put('entry/new', 1)
      const created = { key: 'entry/new', value: 1, revision: 0, createRevision: 0, version: 0, ttl: null }
      assert.deepEqual(await tx.getEntry('entry/new'), created)
    })
    const { value, ttl } = (await db.getEntry('entry/cart'))!
    assert.ok(value === 3 && ttl !== null && ttl <= 600)
  })

  test('a put with the ttl of tx.getEntry does not add the duration of the function to the lifetime', async () => {
    const { db } = subject
    await db.putMany(['entry/kept', 'entry/renewed'].map((key) => ({ key, value: 1, ttl: 600 })))
    const ttlOf = async (key: string): Promise<number> => (await db.getEntry(key))!.ttl!
    let ttlAtRead = 0
    await db.txn(async (tx) => {
      ttlAtRead = (await tx.getEntry('entry/kept'))!.ttl!
      await tx.getEntry('entry/renewed')
      await until('time has passed', async () => (await ttlOf('entry/kept')) < ttlAtRead - 0.3)
      tx.put('entry/renewed', 2, { ttl: 600.5 })
      tx.put('entry/kept', 2, { ttl: ttlAtRead })
    })
    const [renewed, kept] = await db.txn((tx) =>
      Promise.all([tx.getEntry('entry/renewed'), tx.getEntry('entry/kept')]),
    )
    // Both TTLs count from the same commit, so their difference shows what the put has asked for.
    assert.ok(renewed!.ttl! - kept!.ttl! > 600.5 - ttlAtRead + 0.25)
  })

  test('CONFLICT names the key that changes, and suggests tx.add only for a counter', async () => {
    const { db, direct } = subject
    const contend = async (key: string, isCounter: boolean, timeoutMs = 100): Promise<void> => {
      let runs = 0
      const running = db.txn(
        async (tx) => {
          if (++runs > 1) await new Promise(() => {})
          await tx.getMany(['conflict/quiet', key])
          if (isCounter) await tx.increment(key)
          else tx.put(key, 'mine')
          await direct.put(key, 1)
        },
        { timeoutMs },
      )
      const error = await rejection(running)
      // On a slow machine, the deadline may come before the conflict.
      if (runs < 2) return contend(key, isCounter, 2 * timeoutMs)
      assert.deepEqual([error.code, (error as { details?: unknown }).details], ['CONFLICT', { key }])
      assert.equal(error.message.includes('tx.add'), isCounter)
    }
    await Promise.all([contend('conflict/counter', true), contend('conflict/text', false)])
  })

  test('a function refuses a request id with advice, and its calls refuse a condition without a value', async () => {
    const { db } = subject
    // @ts-expect-error - the type gives the same advice
    const retried = db.txn(() => {}, { requestId: 'order-17' })
    await assert.rejects(retried, { code: 'INVALID_OPTION', message: /key that marks the order as done/ })
    const guarded = db.txn((tx) => (tx.delete as (...args: unknown[]) => void)('add/x', { guard: undefined }))
    await assert.rejects(guarded, { code: 'INVALID_OPTION' })
  })
}
