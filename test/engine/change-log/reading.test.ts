// `ctx.changes`: what plugins can read from the change log of their node.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import { memoryNode } from '../../support/node.ts'
import { rejection } from '../../support/outcome.ts'
import { keeper, readTo } from './node.ts'

test('every kind of write is read once, in order', async (t) => {
  const kept = keeper()
  const db = await memoryNode(t, { use: [kept.plugin], plugins: { keeper: true } } as never)
  const from = kept.log.range.newest
  await db.put('a', 1)
  await db.putMany([
    { key: 'b', value: 2 },
    { key: 'c', value: 3 },
  ])
  await db.touch('a', 1000)
  await db.increment('b', { by: 5 })
  await db.txn(async (txn) => {
    txn.put('a', (await txn.get<number>('a'))! + 1)
    txn.delete('c')
  })
  const { revision } = await db.delete('a')
  const batches = await readTo(kept.log, from, revision)
  assert.deepEqual(
    batches.map(({ changes }) =>
      changes.map(({ type, key, value, previous }) => [type, key, value, previous]),
    ),
    [
      [['put', 'a', 1, undefined]],
      [
        ['put', 'b', 2, undefined],
        ['put', 'c', 3, undefined],
      ],
      [['touch', 'a', 1, 1]],
      [['put', 'b', 7, 2]],
      [
        ['put', 'a', 2, 1],
        ['delete', 'c', undefined, 3],
      ],
      [['delete', 'a', undefined, 2]],
    ],
  )
})

test('a reader at the end waits until abort, return or close', async (t) => {
  const kept = keeper()
  const db = await memoryNode(t, { use: [kept.plugin], plugins: { keeper: true } } as never)
  const after = kept.log.range.newest
  const readers = [1, 2, 3].map(() => kept.log.read({ after })[Symbol.asyncIterator]())
  const abort = new AbortController()
  readers.push(kept.log.read({ after, signal: abort.signal })[Symbol.asyncIterator]())
  const first = readers.map((reader) => reader.next())
  const { revision } = await db.put('a', 1)
  for (const result of await Promise.all(first)) assert.equal(result.value?.revision, revision)
  const [waiting, returned, , aborted] = readers.map((reader) => reader.next())
  abort.abort(new Error('enough'))
  assert.equal((await rejection(aborted!)).name, 'AbortError')
  await readers[1]!.return!()
  assert.deepEqual(await returned, { done: true, value: undefined })
  await db.close()
  assert.equal((await rejection(waiting!)).code, 'STOPPED')
  assert.deepEqual(await readers[0]!.next(), { done: true, value: undefined })
})

test('concurrent calls of `next` get one batch each, in order', async (t) => {
  const kept = keeper()
  const db = await memoryNode(t, { use: [kept.plugin], plugins: { keeper: true } } as never)
  const after = kept.log.range.newest
  const reader = kept.log.read({ after })[Symbol.asyncIterator]()
  const results = [reader.next(), reader.next(), reader.next()]
  for (const key of ['a', 'b', 'c']) await db.put(key, 1)
  const keys = (await Promise.all(results)).map(({ value }) => value?.changes[0]!.key)
  assert.deepEqual(keys, ['a', 'b', 'c'])
})

test('invalid options of keepChanges are refused, and so is reading without it', async (t) => {
  const errors: unknown[] = []
  const asks = (retention: object) => (ctx: { keepChanges(r: never): void }) => {
    try {
      ctx.keepChanges(retention as never)
    } catch (error) {
      errors.push((error as { code: string }).code)
    }
  }
  let read: () => unknown = () => undefined
  const plugin = definePlugin({
    name: 'modest',
    version: '1.0.0',
    apiVersion: 1,
    setup(ctx) {
      asks({ retainBytes: 10 })(ctx)
      asks({ retainBytes: 1e9, retainMs: -1 })(ctx)
      read = () => ctx.changes.read({ after: 0 })
    },
  })
  const db = await memoryNode(t, { use: [plugin], plugins: { modest: true } } as never)
  await db.put('a', 1)
  assert.deepEqual(errors, ['PLUGIN_INVALID', 'PLUGIN_INVALID'])
  assert.throws(read, { code: 'PLUGIN_INVALID', message: /"modest".*keepChanges/ })
})
