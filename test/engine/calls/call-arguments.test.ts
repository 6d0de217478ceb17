/** The calls on `tx`, on `db.local` and on a store from `with` obey each argument, or refuse it as `db` does. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import { type Store, type Transaction, connect } from '../../../runtime/index.ts'
import { atEnd, fileNode, memoryNode, temporary } from '../../support/node.ts'
import { rejection } from '../../support/outcome.ts'

/** A node, and a client of it. */
async function stores(t: TestContext): Promise<Store[]> {
  const dir = await temporary(t)
  const node = await fileNode(t, dir)
  const client = await connect(join(dir, 'data'))
  atEnd(t, () => client.close())
  return [node, client]
}

const call = (target: object, method: string, given: readonly unknown[]): Promise<unknown> =>
  Reflect.apply(Reflect.get(target, method), target, given)

const MISTAKES: readonly (readonly [keyof Transaction, readonly unknown[], RegExp])[] = [
  ['increment', ['a', -30], /Write \{ by: -30 \}/],
  ['increment', ['a', -30, { ttl: 5 }], /Write \{ by: -30 \}/],
  ['increment', ['a', { amount: 30 }], /Did you mean "by"\?/],
  ['increment', ['a', { by: '30' }], /^by: found "30"/],
  ['increment', ['a', { ttl: 0 }], /^ttl: found 0/],
  ['put', ['a', 1, 60], /Write \{ ttl: 60 \}/],
  ['put', ['a', 1, null], /^options: found null/],
  ['put', ['a', 1, { ttl: '60s' }], /^ttl: found "60s"/],
  ['delete', ['a', 'b'], /^options: found "b"/],
  ['delete', ['a', { ifRevision: 1 }], /"ifRevision" is not an option/],
  ['get', ['a', { revision: 1 }], /"revision" is not an option/],
  ['getMany', ['a'], /^keys: found "a", expected an array/],
  ['getMany', [['a', '']], /^keys\[1\]: /],
  ['getMany', [['a'], 'b'], /^options: found "b"/],
]

test('a call on tx refuses what the same call on db refuses, and nothing is written', async (t) => {
  for (const db of await stores(t)) {
    await db.put('a', 100)
    for (const [method, given, says] of MISTAKES) {
      const direct = await rejection(call(db, method, given))
      const inside = await rejection(
        db.txn((tx) => {
          tx.put('other', 1)
          void call(tx, method, given)
        }),
      )
      assert.equal(inside.code, direct.code)
      for (const { message } of [direct, inside]) assert.match(message, says)
    }
    const guard = { key: 'lock', createRevision: 1 }
    await assert.rejects(
      db.txn((tx) => call(tx, 'delete', ['a', { guard }])),
      { code: 'INVALID_OPTION', message: /"guard" is not an option of this call; it takes signal$/ },
    )
    assert.deepEqual(await db.getMany(['a', 'other']), [100, undefined])
  }
})

test('a function that takes db or tx may pass the options that a transaction fulfils', async (t) => {
  const signal = new AbortController().signal
  const unset = { timeoutMs: undefined, requestId: undefined }
  for (const db of await stores(t)) {
    await db.put('a', 1)
    await db.txn(async (tx) => {
      const read = { consistency: 'strong', minRevision: 1, signal, timeoutMs: undefined }
      assert.equal(await call(tx, 'get', ['a', read]), 1)
      assert.deepEqual(await call(tx, 'getMany', [['a'], read]), [1])
      assert.equal(await call(tx, 'increment', ['a', { by: 2, signal, ...unset }]), 3)
      await call(tx, 'delete', ['a', { signal, ...unset }])
    })
    for (const method of ['get', 'increment', 'delete']) {
      const aborted = db.txn((tx) => call(tx, method, ['a', { signal: AbortSignal.abort() }]))
      await assert.rejects(aborted, { name: 'AbortError' })
    }
    assert.equal(await db.get('a'), undefined)
  }
})

/* oxlint-disable typescript/unbound-method */
test('the methods of tx and of local work as callbacks', async (t) => {
  const db = await memoryNode(t)
  const keys = ['a', 'b', 'c']
  await db.txn((tx) => Promise.all(keys.map(tx.increment as never, tx)))
  assert.deepEqual(keys.map(db.local.get), [1, 1, 1])
  await db.txn(async (tx) => {
    assert.deepEqual(await Promise.all(keys.map(tx.get, tx)), [1, 1, 1])
    assert.deepEqual(await Promise.all(Array.from(keys, tx.get, tx)), [1, 1, 1])
    keys.slice(0, 2).forEach(tx.delete, tx)
    new Set(['c']).forEach(tx.delete, tx)
  })
  assert.deepEqual(await db.getMany(keys), [undefined, undefined, undefined])
})
/* oxlint-enable typescript/unbound-method */

test('a local read refuses the options that it cannot obey', async (t) => {
  const db = await memoryNode(t)
  await db.put('a', 1)
  for (const method of ['get', 'getEntry']) {
    for (const options of [{ consistency: 'strong' }, { token: 'narrow' }, 'b'])
      assert.throws(() => call(db.local, method, ['a', options]), { code: 'INVALID_OPTION' })
  }
  const obeyed = { consistency: 'eventual', timeoutMs: 5, signal: t.signal, minRevision: undefined }
  assert.equal(call(db.local, 'get', ['a', obeyed]), 1)
  assert.throws(() => call(db.local, 'get', ['a', { signal: AbortSignal.abort() }]), { name: 'AbortError' })
})

test('undefined does not remove the signal of a store', async (t) => {
  for (const db of await stores(t)) {
    const derived = db.with({ signal: AbortSignal.abort() }).with({ signal: undefined })
    await assert.rejects(derived.put('a', 1), { name: 'AbortError' })
    await assert.rejects(derived.get('a', { signal: undefined }), { name: 'AbortError' })
  }
})

test('undefined does not remove the other defaults of a store', async (t) => {
  const seen: unknown[] = []
  const spy = definePlugin({
    name: 'spy',
    version: '1.0.0',
    apiVersion: 1,
    setup: ({ hooks }) => hooks.authorize.tap(({ options }) => void seen.push({ ...options })),
  })
  const db = await memoryNode(t, { use: [spy], plugins: { compression: true, ['spy' as string]: true } })
  const defaults = { timeoutMs: 50_000, consistency: 'strong' } as const
  await db.with(defaults).with({ timeoutMs: undefined, consistency: undefined }).get('a')
  assert.deepEqual(seen.at(-1), defaults)

  const plain = db.with({ compress: false })
  const value = 'x'.repeat(100_000)
  await plain.with({ compress: undefined }).put('a', value)
  await plain.put('b', value, { compress: undefined })
  assert.ok((await db.status()).memory.usedBytes > 2 * value.length)
})

test('undefined does not hide a guard that comes in an argument of its own', async (t) => {
  const db = await memoryNode(t)
  const guard = { key: 'lost', createRevision: 1 }
  const put = call(db, 'putIf', ['a', 1, { ifAbsent: true, guard: undefined }, { guard }])
  await assert.rejects(put, { code: 'GUARD_FAILED' })
})
