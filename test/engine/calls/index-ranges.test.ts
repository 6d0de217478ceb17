// A scan by index with several ranges finds each key of their union once. An index that a slice builds has every key.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import { memoryNode } from '../../support/node.ts'

type Span = readonly [least: number, most: number]

const digits = definePlugin({
  name: 'digits',
  version: '1.0.0',
  apiVersion: 1,
  slice: {
    version: 1,
    apply(space, name: string) {
      space.indexes.create(name, { prefix: '', paths: [[]], multi: false, unique: false })
    },
  },
  setup: (ctx) => ctx.slice,
  operations: (operation) => ({
    digitsIn: operation({
      summary: 'Join the keys that the index finds',
      input: { spans: { type: 'value' } },
      access: 'store',
      effect: 'read',
      async run(call, { spans }) {
        const members = (spans as Span[]).map(([least, most]) => ({ least, most }))
        const index = { name: 'value', members }
        let keys = ''
        for await (const page of call.scan({ index }, ({ key }) => key)) keys += page.join('')
        return { keys, count: call.service.indexes.count(index) }
      },
    }),
  }),
})

test('ranges may share their start, overlap or contain each other', async (t) => {
  const db = await memoryNode(t, { use: [digits], plugins: { digits: true } as never })
  await db.putMany(Array.from({ length: 10 }, (_, value) => ({ key: String(value), value })))
  await db.plugin(digits).propose('value')
  await db.plugin(digits).indexes.build('value')
  const store = db as unknown as { digitsIn(input: { spans: Span[] }): Promise<unknown> }
  const check = async (keys: string, ...given: Span[]): Promise<void> => {
    for (const spans of [given, given.toReversed()])
      assert.deepEqual(await store.digitsIn({ spans }), { keys, count: keys.length })
  }
  await check('12345', [1, 5], [1, 2])
  await check('123456', [1, 4], [3, 6])
  await check('1234589', [1, 5], [2, 3], [8, 9])
})

test('a slice builds a unique index from all keys, also if `keys` is missing or no positive integer', async (t) => {
  const builder = definePlugin({
    name: 'builder',
    version: '1.0.0',
    apiVersion: 1,
    slice: {
      version: 1,
      apply({ indexes }, { keys }: { readonly keys?: number | undefined }) {
        indexes.create('value', { prefix: '', paths: [[]], multi: false, unique: true })
        let step = indexes.build('value', keys!)
        while (step?.state === 'building') step = indexes.build('value', keys!)
        return step
      },
    },
    setup: (ctx) => ctx.slice,
  })
  const db = await memoryNode(t, { use: [builder], plugins: { builder: true } as never })
  await db.putMany([1, 2, 3, 3].map((value, at) => ({ key: `k${at}`, value })))
  for (const keys of [undefined, 0, -1, NaN, 0.5, 1.5]) {
    const step = await db.plugin(builder).propose({ keys })
    assert.deepEqual(step, { state: 'refused', keys: ['k2', 'k3'] }, `keys: ${keys}`)
  }
  await db.delete('k3')
  assert.deepEqual(await db.plugin(builder).propose({}), { state: 'ready' })
  await assert.rejects(db.put('other', 1), { code: 'NOT_UNIQUE' })
  await db.delete('k0')
  await db.put('other', 1)
})

test('a change to the result of `ctx.slice.indexes.list()` does not change the index', async (t) => {
  const db = await memoryNode(t, { use: [digits], plugins: { digits: true } as never })
  await db.plugin(digits).propose('value')
  const { indexes } = db.plugin(digits)
  const path = indexes.list()[0]!.paths[0] as string[]
  path.push('other')
  assert.deepEqual(indexes.list()[0]!.paths, [[]])
})
