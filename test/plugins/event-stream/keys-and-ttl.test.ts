/** Watches of listed keys, and the revision and TTL that each change carries. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { connect, type Store, type WatchBatch, type WatchOptions } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { atEnd, memoryNode } from '../../support/node.ts'
import { apiOf } from '../../support/http-api.ts'
import { rejection } from '../../support/outcome.ts'
import { short, untilEnd } from './store.ts'

const plugins = { 'event-stream': true } as const

async function snapshotOf(db: Store, options: WatchOptions): Promise<WatchBatch[]> {
  const batches: WatchBatch[] = []
  for await (const batch of db.watch({ ...options, snapshot: true })) {
    if (batch.snapshot === 'end') break
    batches.push(batch)
  }
  return batches
}

const keysIn = (batches: readonly WatchBatch[]): string[] =>
  batches.flatMap(({ changes }) => changes.map(({ key }) => key))

test('history, snapshots and heartbeats agree on when a key expires', async (t) => {
  const cluster = await testCluster({ nodes: 1, config: { plugins } })
  t.after(() => cluster.close())
  const { db } = cluster.node('n1')
  const { revision } = await cluster.settle(db.put('a', 1, { ttl: 60 }))
  await cluster.settle(db.touch('a', 90.5))
  await cluster.settle(db.put('b', 1))
  await cluster.settle(db.delete('b'))
  await cluster.settle(db.put('end', 1))
  await cluster.advance(20_000)

  const [first, ...history] = await cluster.settle(untilEnd(db, { after: revision - 1 }))
  assert.deepEqual(
    history.flatMap(({ changes }) => changes.map((one) => [one.type, one.revision - revision, one.ttl])),
    [
      ['put', 0, 60],
      ['touch', 1, 90.5],
      ['put', 2, null],
      ['delete', 3, undefined],
      ['put', 4, null],
    ],
  )
  const deadline = history[1]!.clusterTime + 90_500
  assert.ok(
    first!.clusterTime >= history.at(-1)!.clusterTime + 19_999,
    'the first batch has the current time',
  )

  const [, part] = await cluster.settle(snapshotOf(db, {}))
  const [a, end] = part!.changes
  assert.deepEqual([a!.revision, end!.revision, end!.ttl], [revision + 1, revision + 4, null])
  assert.ok(a!.ttl! < 71 && Math.abs(part!.clusterTime + a!.ttl! * 1000 - deadline) <= 1.001)

  const watch = db.watch({ key: 'a', heartbeatMs: 30_000 })
  const next = async (): Promise<WatchBatch> => (await cluster.settle(watch.next())).value!
  const [start, beat] = [await next(), await next()]
  await watch.return?.()
  assert.equal(Math.round((beat.clusterTime - start.clusterTime) / 1000), 30)
})

test('a token for two keys watches exactly those, on every surface', async (t) => {
  const db = await memoryNode(t, {
    plugins: { ...plugins, auth: { embedded: 'trusted' }, http: { port: 0 } },
  })
  const keys = ['end', 'a,1']
  const grants = keys.map((prefix) => ({ prefix, permissions: ['read' as const] }))
  const { token } = await db.tokens.create({ name: 'narrow', grants })
  const { revision } = await db
    .putMany(['a', 'a,1', 'a,10', 'b'].map((key) => ({ key, value: 1, ttl: 600 })))
    .then(([one]) => one!)
  await db.put('end', 1)
  const remote = await connect(db.plugin('http').url!, { token })
  atEnd(t, () => remote.close())
  for (const store of [db.with({ token }), remote]) {
    assert.deepEqual(short(await untilEnd(store, { keys, after: 0 })), [
      `${revision} put a,1`,
      `${revision + 1} put end`,
    ])
    assert.deepEqual(keysIn(await snapshotOf(store, { keys: [...keys, 'end', 'a,1/absent'] })), [
      'a,1',
      'end',
    ])
    assert.deepEqual(keysIn(await snapshotOf(store, { key: 'a,1' })), ['a,1'])
    const selections = [
      { name: 'one', key: 'a,1' },
      { name: 'ends', prefix: 'end' },
    ]
    assert.deepEqual(keysIn(await snapshotOf(store, { selections })), ['a,1', 'end'])
    assert.equal((await rejection(store.watch({ keys: ['end', 'b'] }).next())).code, 'FORBIDDEN')
    assert.equal((await rejection(store.watch().next())).code, 'FORBIDDEN')
    const withUnknown = { key: 'end', label: undefined }
    assert.deepEqual(keysIn(await snapshotOf(store, withUnknown)), ['end'])
  }
  const polled = async (query: string): Promise<string[]> => {
    const { body, text } = await apiOf(db).call('GET', `/api/v1/watch?snapshot=true&wait=1s&${query}`, {
      headers: { authorization: `Bearer ${token}` },
    })
    assert.match(text, /"revision":\d+,"createRevision":\d+,"version":1,"ttl":/)
    return keysIn(body.data.batches)
  }
  assert.deepEqual(await polled('key=a,1'), ['a,1'])
  assert.deepEqual(await polled('keys=end,end/absent'), ['end'])
  assert.deepEqual(await polled(`keys=${encodeURIComponent(JSON.stringify(keys))}`), ['a,1', 'end'])

  const publish = async (...permissions: ('read' | 'write' | 'delete')[]): Promise<unknown> => {
    const created = await db.tokens.create({
      name: permissions.join('-'),
      grants: [{ prefix: 'e', permissions }],
    })
    return db.plugin('event-stream').publish('event', 1, { token: created.token })
  }
  await publish('read', 'write', 'delete')
  assert.match((await rejection(publish('write', 'delete'))).message, /may not read/)
})

test('invalid keys are refused with the field and the limit', async (t) => {
  const db = await memoryNode(t, { plugins })
  const many = (count: number): string[] => Array.from({ length: count }, (_, at) => `k${at}`)
  const cases: readonly (readonly [WatchOptions, RegExp])[] = [
    [{ keys: [''] }, /keys\[0\]: found 0 bytes, expected a key of 1 to 1024 bytes/],
    [{ keys: ['a', 'é'.repeat(513)] }, /keys\[1\]: found 1026 bytes/],
    [{ keys: [] }, /keys: found 0 keys, expected a list of 1 to 500 keys/],
    [{ keys: many(501) }, /keys: found 501 keys/],
    [{ key: 'a', keys: ['b'] }, /key: found a value next to keys/],
    [{ key: 'a', prefix: 'app/' }, /key: .*starts with the prefix "app\/"/],
    [{ key: 'a', selections: [{ name: 'all' }] }, /key: found a value next to selections/],
    [
      {
        selections: [
          { name: 'a', keys: many(500) },
          { name: 'b', key: 'b' },
        ],
      },
      /found 501 keys/,
    ],
  ]
  for (const [options, message] of cases)
    await assert.rejects(db.watch(options).next(), { code: 'INVALID_ARGUMENT', message })
  assert.deepEqual(keysIn(await snapshotOf(db, { keys: many(500), token: undefined })), [])
})
