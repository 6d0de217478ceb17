// Arguments that are hard to copy. The contract suite has the ordinary ones.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import { keyvStore } from '../../../runtime/adapters/keyv.ts'
import { storageDriver } from '../../../runtime/adapters/unstorage.ts'
import type { Config } from '../../../runtime/index.ts'
import { memoryNode, temporary } from '../../support/node.ts'

const own = definePlugin({
  name: 'own',
  version: '1.0.0',
  apiVersion: 1,
  methods: { echo: (_, given: unknown) => given },
  slice: { version: 1, apply: (_, command: unknown) => command },
  setup: (ctx) => ({ ctx }),
})
const config = { use: [own], plugins: { own: true } } as Config

test('a method gets copies of data, and the live objects themselves', async (t) => {
  const db = (await memoryNode(t, config)) as unknown as { echo<T>(given: T): Promise<T> }
  const live = { signal: new AbortController().signal, schema: { validate: () => true }, fn: () => 1 }
  const data = JSON.parse('{ "__proto__": { "a": [1] } }') as object
  const given = { ...live, data, again: data, self: {} }
  given.self = given
  const copy = await db.echo(given)
  assert.deepEqual(copy, given)
  assert.ok(copy !== given && copy.data !== data && copy.again === copy.data && copy.self === copy)
  for (const [name, object] of Object.entries(live)) assert.equal(copy[name as 'fn'], object, name)
})

test('a value that cannot be stored is refused after it was copied, at once and with its path', async (t) => {
  const { space } = (await memoryNode(t, config)).plugin(own).ctx
  const cycle: unknown[] = []
  cycle.push(cycle)
  const nest = (levels: number, wrap: (inner: unknown) => unknown): unknown =>
    Array.from({ length: levels }).reduce(wrap, 1)
  const throwing = {
    get a(): never {
      throw new Error('no')
    },
  }
  for (const [value, message] of [
    [{ cycle }, /^value\.cycle\[0\]: a cycle/],
    [{ holes: Object.assign([], { length: 2 ** 32 - 1 }) }, /^value\.holes\[0\]: a hole/],
    [{ [Symbol('s')]: 1 }, /symbol keys/],
    [{ throwing }, /^value\.throwing\.a: reading it throws/],
    [nest(100_000, (inner) => [inner]), /more than 64 nested/],
    [nest(60, (inner) => [inner, inner]), /takes more than/],
  ] as const) {
    await assert.rejects(space.put('k', value as {}), { message })
  }
})

test("a plugin's space and slice take their arguments at the call", async (t) => {
  const { space, slice } = (await memoryNode(t, config)).plugin(own).ctx
  const value = { n: 1 }
  const range = { prefix: 'a' }
  const scan = space.scan(range)
  const calls = [
    space.put('a', value),
    space.txn({ success: [{ op: 'put', key: 'b', value }] }),
    slice.propose(value),
  ]
  value.n = 2
  range.prefix = 'b'
  assert.deepEqual([(await Promise.all(calls))[2], await space.get('b')], [{ n: 1 }, { n: 1 }])
  for await (const record of scan) return assert.deepEqual(record, { key: 'a', value: { n: 1 } })
  assert.fail('the scan has no record')
})

test('the adapters take their arguments at the call', async (t) => {
  const db = memoryNode(t)
  const driver = storageDriver(db)
  const keyv = keyvStore(db)
  const value = { n: 1 }
  const entries = Array.from({ length: 300 }, (_, n) => ({ key: `k${n}`, value }))
  const calls = [driver.setItemRaw('raw', value), keyv.setMany(entries)]
  value.n = 2
  entries.length = 0
  await Promise.all(calls)
  const found = [await driver.getItemRaw('raw'), ...(await keyv.getMany(['k0', 'k299']))]
  assert.deepEqual(found, [{ n: 1 }, { n: 1 }, { n: 1 }])
})

test('the services of auth and backup take their arguments at the call', async (t) => {
  const backup = { dir: await temporary(t) }
  const db = await memoryNode(t, { plugins: { auth: { embedded: 'trusted' }, backup } })
  const roles = ['missing']
  const creating = db.plugin('auth').createToken({ name: 'a', roles })
  roles.length = 0
  await assert.rejects(creating, { code: 'INVALID_ARGUMENT' })

  const { name } = await db.backup.create()
  await db.putMany(['a/1', 'b/1'].map((key) => ({ key, value: 1 })))
  const request = { name, prefix: 'a/' }
  const restoring = db.plugin('backup').restore(request, db, { signal: t.signal })
  request.prefix = 'b/'
  await restoring
  assert.deepEqual(await db.getMany(['a/1', 'b/1']), [undefined, 1])
})
