// Watches with equal selections share their work, and no watch gets what another one has selected.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import type { WatchOptions } from '../../../plugins/event-stream/methods.ts'
import type { Store } from '../../../runtime/index.ts'
import { RecordCache } from '../../../runtime/server/record-cache.ts'
import { clientOf } from '../../support/endpoint.ts'
import { fileNode, temporary } from '../../support/node.ts'

/** Each differs from another one in a single field. */
const SELECTIONS: readonly WatchOptions[] = [
  {},
  { previous: true },
  { prefix: 'a' },
  { prefix: 'b' },
  { prefix: 'a', previous: true },
  { key: 'a1' },
  { keys: ['a1', 'b1'] },
  { glob: '*1' },
  { glob: '*2' },
  { pattern: 'a*' },
  { regex: '1$' },
  { regex: '2$' },
  { types: ['put'] },
  { types: ['delete'] },
  { except: 'mine' },
  { selections: [{ name: 'x', prefix: 'a' }] },
  { selections: [{ name: 'y', prefix: 'a' }] },
  { selections: [{ name: 'y', prefix: 'b' }] },
]

/** The first changes of a watch that is the only one of its node. */
async function readAlone(store: Store, options: WatchOptions, after: number): Promise<unknown> {
  for await (const { changes } of store.watch({ ...options, after })) if (changes.length > 0) return changes
  return undefined
}

test('each of many watches gets what it would get alone', async (t) => {
  const dir = await temporary(t)
  const node = await fileNode(t, dir, { plugins: { 'event-stream': true } })
  const client = await clientOf(t, join(dir, 'data'))
  await node.putMany(['a1', 'a2', 'b1'].map((key) => ({ key, value: 'old' })))
  const { revision } = await node.put('c', 0)
  const cases = [
    ...[node, client, client].flatMap((store) => SELECTIONS.map((options) => ({ store, options }))),
    ...[/1$/, /2$/].map((regex) => ({ store: node, options: { regex } })),
  ]
  const watches = cases.map(({ store, options }) => store.watch(options))
  await Promise.all(watches.map((watch) => watch.next()))
  const reads = watches.map(async (watch) => {
    for await (const { changes } of watch) if (changes.length > 0) return changes
    return undefined
  })
  const puts = ['a1', 'b1', 'b2'].map((key) => ({ op: 'put', key, value: { key } }) as const)
  await node.txn({ compare: [], success: [...puts, { op: 'delete', key: 'a2' }] }, { requestId: 'mine-1' })
  await node.put('c', 1)
  const found = await Promise.all(reads)
  for (const [at, { options }] of cases.entries())
    assert.deepEqual(found[at], await readAlone(node, options, revision), JSON.stringify(options))
})

test('a part of a batch is encoded once for equal watches', async (t) => {
  const dir = await temporary(t)
  const node = await fileNode(t, dir, { plugins: { 'event-stream': true } })
  const client = await clientOf(t, join(dir, 'data'))
  const watches = [1, 2, 3].map(() => client.watch({ prefix: 'a', previous: true }))
  await Promise.all(watches.map((watch) => watch.next()))
  const encode = t.mock.method(RecordCache.prototype, 'encode')
  await node.putMany(['a', 'b'].map((key) => ({ key, value: 1 })))
  await Promise.all(watches.map((watch) => watch.next()))
  const results = encode.mock.calls.map(({ result }) => result)
  assert.deepEqual([results.length, new Set(results).size], [3, 1])
})
