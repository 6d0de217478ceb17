/**
 * Values of every type come back deeply equal: at once, from a snapshot, from the log, and from an iterator.
 */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { inspect } from 'node:util'
import * as fc from 'fast-check'
import { deepEqualValues } from '../../../core/codec/index.ts'
import { anyValue, values as corpus } from '../../core/codec/corpus.ts'
import { connect } from '../../../runtime/index.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'

test('H68, H69: any value survives put, get, snapshot and restart', async (t) => {
  const dir = await temporary(t)
  const values = [
    ...corpus.filter((value) => value !== undefined),
    ...(await fc.sample(anyValue, { numRuns: 300, seed: 4711 })),
  ]
  const half = Math.floor(values.length / 2)
  const before = await fileNode(t, dir)
  const put = (from: number, to: number): Promise<unknown> =>
    Promise.all(values.slice(from, to).map((value, n) => before.put(`v${from + n}`, value)))
  await put(0, half)
  await before.cluster.snapshot()
  await put(half, values.length)
  const check = async (get: (key: string) => unknown): Promise<void> => {
    for (const [n, value] of values.entries()) {
      assert.ok(deepEqualValues(await get(`v${n}`), asStored(value)), `value ${n}`)
    }
  }
  await check((key) => before.get(key))
  await before.close()
  const after = await fileNode(t, dir)
  await check((key) => after.get(key))
  await check((key) => after.local.get(key))
  let seen = 0
  for await (const { key, value } of after.entries()) {
    assert.ok(deepEqualValues(value, asStored(values[Number(key.slice(1))])), key)
    seen++
  }
  assert.equal(seen, values.length)
})

/** What the store promises to give for a value: a Buffer comes back as a plain Uint8Array, no null prototypes. */
function asStored(value: unknown): unknown {
  if (value instanceof Uint8Array) return Uint8Array.from(value)
  if (value instanceof Map) return new Map([...value].map(([key, item]) => [asStored(key), asStored(item)]))
  if (value instanceof Set) return new Set([...value].map(asStored))
  if (Array.isArray(value)) return value.map(asStored)
  if (typeof value !== 'object' || value === null || value instanceof Date) return value
  const plain = {}
  for (const [name, item] of Object.entries(value)) {
    Object.defineProperty(plain, name, {
      value: asStored(item),
      enumerable: true,
      configurable: true,
      writable: true,
    })
  }
  return plain
}

test('plain data of frameworks is stored as a plain object, also by a client', async (t) => {
  const dir = await temporary(t)
  const db = await fileNode(t, dir)
  const client = await connect(join(dir, 'data'))
  atEnd(t, () => client.close())
  const parsedQuery: object = Object.assign(Object.create(Object.create(null)), { id: '7' })
  const row = { id: '7', [inspect.custom]: () => 'row' }
  for (const store of [db, client]) {
    for (const value of [parsedQuery, row]) {
      await store.put('one', value)
      await store.putMany([{ key: 'many', value }])
      await store.txn((tx) => tx.put('nested', { value }))
      const found = await store.getMany(['one', 'many', 'nested'])
      assert.deepEqual(found, [{ id: '7' }, { id: '7' }, { value: { id: '7' } }])
      assert.equal((await store.deleteIf('one', { expected: value })).ok, true)
    }
  }
})
