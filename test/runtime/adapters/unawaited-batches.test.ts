/** Calls that follow a large batch which the library has not awaited. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { keyvStore } from '../../../runtime/adapters/keyv.ts'
import { storageDriver } from '../../../runtime/adapters/unstorage.ts'
import { memoryNode } from '../../support/node.ts'

const config = { plugins: { cache: true } } as const

for (const cache of [undefined, 'items']) {
  // A batch does not start this many writes at once.
  const keys = [...Array.from({ length: cache ? 520 : 130 }, (_, n) => `key ${n}`), 'a', 'b', 'c']
  const itemsOf = (value: string) => keys.map((key) => ({ key, value }))

  describe(cache ? 'in a cache' : 'in keys', () => {
    test('single calls take effect after a batch, also through another adapter', async (t) => {
      const db = await memoryNode(t, config)
      const [keyv, other] = [keyvStore(db, { cache }), keyvStore(db, { cache })]
      const stored = [keyv.setMany(itemsOf('old')), other.delete('a'), other.set('b', 'new'), other.get('c')]
      assert.deepEqual(await Promise.all(stored), [keys.map(() => true), true, true, 'old'])
      assert.deepEqual(await keyv.getMany(['a', 'b']), [undefined, 'new'])
      const deleted = [keyv.deleteMany(keys), other.set('b', 'again'), other.has('c')]
      assert.deepEqual(await Promise.all(deleted), [keys.map((key) => key !== 'a'), true, false])
      assert.equal(await keyv.get('b'), 'again')
    })

    test('batches take effect in the order of their calls and items', async (t) => {
      const keyv = keyvStore(await memoryNode(t, config), { cache })
      await Promise.all([
        keyv.setMany([{ key: 'c', value: 'first' }, ...itemsOf('old')]),
        keyv.deleteMany(['a', 'b']),
        keyv.setMany([{ key: 'b', value: 'new' }]),
      ])
      assert.deepEqual(await keyv.getMany(['a', 'b', 'c']), [undefined, 'new', 'old'])
    })

    test('clear removes what earlier calls are still storing', async (t) => {
      const driver = storageDriver(await memoryNode(t, config), { cache })
      await Promise.all([driver.setItems(itemsOf('old')), driver.clear()])
      assert.deepEqual(await driver.getKeys(), [])
      await Promise.all([...keys.map((key) => driver.setItem(key, 'old')), driver.clear()])
      assert.deepEqual(await driver.getKeys(), [])
    })
  })
}

test('clear spares a new key that is set while it waits for earlier writes', async (t) => {
  const driver = storageDriver(await memoryNode(t))
  const items = Array.from({ length: 130 }, (_, n) => ({ key: String(n), value: 'old' }))
  await Promise.all([driver.setItems(items), driver.clear(), driver.setItem('later', 'new')])
  assert.deepEqual(await driver.getKeys(), ['later'])
})

test('a read does not start a write of a batch that has failed', async (t) => {
  const keyv = keyvStore(await memoryNode(t))
  const items = Array.from({ length: 130 }, (_, n) => ({ key: String(n), value: n === 0 ? Symbol() : n }))
  await assert.rejects(keyv.setMany(items), { code: 'INVALID_VALUE' })
  assert.equal(await keyv.get('129'), undefined)
})
