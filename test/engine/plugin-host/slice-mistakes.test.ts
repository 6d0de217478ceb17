// A slice that is written without types can misuse its space. That must not damage the state or stop the node.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import { memoryNode } from '../../support/node.ts'

const careless = definePlugin({
  name: 'careless',
  version: '1.0.0',
  apiVersion: 1,
  slice: {
    version: 1,
    apply(space, command: 'getter' | 'paths' | 'after') {
      if (command === 'getter') {
        space.put('n', 1)
        return {
          get n() {
            return space.get('n')
          },
        }
      }
      if (command === 'paths') {
        space.indexes.create('mail', { prefix: '', paths: [['mail']], multi: false, unique: false })
        ;(space.indexes.list()[0]!.paths[0] as string[]).push('other')
        return space.indexes.list()[0]!.paths
      }
      for (const key of ['10', '5', '6', 'a']) space.put(key, 1)
      return [...space.scan({ after: 5 as never })].map(({ key }) => key)
    },
  },
  setup: (ctx) => ctx,
})

const config = { use: [careless], plugins: { careless: true } as never }

test('a command with a request id is undone if its answer reads the space later', async (t) => {
  const db = await memoryNode(t, config)
  const { slice, space } = db.plugin(careless)
  await assert.rejects(slice.propose('getter', { requestId: 'once' }), {
    code: 'PLUGIN_FAILED',
    message: /"careless".*value\.n: reading it throws/,
  })
  assert.equal(await space.get('n'), undefined)
  await db.put('key', 1)
})

test('a change to the result of `space.indexes.list()` does not change the index', async (t) => {
  const db = await memoryNode(t, config)
  assert.deepEqual(await db.plugin(careless).slice.propose('paths'), [['mail']])
})

test('a scan takes a number in `after` for the key with these digits', async (t) => {
  const db = await memoryNode(t, config)
  assert.deepEqual(await db.plugin(careless).slice.propose('after'), ['6', 'a'])
})
