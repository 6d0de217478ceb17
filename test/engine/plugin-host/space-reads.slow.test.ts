// The asynchronous reads of a plugin's space, and the built-in listings, obey the consistency of their call.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  definePlugin,
  type OperationCall,
  type PluginSpace,
  type ReadOptions,
  type Store,
} from '../../../engine/plugin.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { bans, valuesOf } from '../../support/fixtures/operations/bans.ts'
import { memoryNode } from '../../support/node.ts'
import { call, declared, pluginOf } from './surfaces.ts'

for (const consistency of ['leader', 'eventual'] as const)
  test(`strong reads on a follower have every acknowledged write, where the default is ${consistency}`, async (t) => {
    const plugins = { bans: true, query: true, coordination: true, auth: { embedded: 'trusted' } } as const
    const cluster = await testCluster({
      nodes: 3,
      seed: 1,
      config: { use: [bans], plugins, reads: { consistency } },
    })
    t.after(() => cluster.close())
    const { db, name: leader } = await cluster.leader()
    const [follower, third] = cluster.nodes.filter(({ name }) => name !== leader)
    const pairs: [(name: string) => unknown, (store: Store) => Promise<unknown>][] = [
      [(user) => db.bans.add({ user }), (store) => store.bans.list()],
      [(user) => db.bans.add({ user }), (store) => store.bans.last()],
      [(name) => db.indexes.create({ name, prefix: name, path: 'a' }), (store) => store.indexes.list()],
      [(key) => db.limit(key, { limit: 1, window: 3600 }), (store) => store.limits.list()],
      [(name) => db.tokens.create({ name, roles: ['admin'] }), (store) => store.tokens.list()],
      [(name) => db.roles.create({ name, grants: [] }), (store) => store.roles.list()],
    ]
    const strong = follower!.db.with({ consistency: 'strong' })
    for (const [at, [write, read]] of pairs.entries()) {
      for (const name of [`first${at}`, `second${at}`]) {
        await write(name)
        assert.match(JSON.stringify(await read(strong)), new RegExp(name))
      }
    }

    cluster.partition([follower!.name], [leader, third!.name])
    await cluster.advance(10_000)
    for (const [, read] of pairs) await assert.rejects(read(strong), { code: /NO_LEADER|TIMEOUT/ })
    assert.equal((await follower!.db.bans.list({ consistency: 'eventual' })).length, 4)
    assert.equal(await follower!.db.bans.last({ consistency: 'eventual' }), 'second1')
  })

test('a scan works after its operation has returned', async (t) => {
  let space!: PluginSpace
  const keep = declared({ run: (made: OperationCall) => void (space = made.space) })
  const db = await memoryNode(t, { use: [pluginOf({ keep })], plugins: { sample: true } } as never)
  await call(db, 'keep')
  assert.deepEqual(await valuesOf(space.scan()), [])
})

test('a scan needs no leader while plugins start and close, and one in between', async (t) => {
  const seen = []
  const loader = definePlugin({
    name: 'loader',
    version: '1.0.0',
    apiVersion: 1,
    setup(ctx) {
      const list = (options?: ReadOptions) => valuesOf(ctx.space.scan(options))
      ctx.onReady(async () => void seen.push(await list()))
      ctx.onDrain(async () => void seen.push(await list()))
      return { list }
    },
  })
  const cluster = await testCluster({
    nodes: 3,
    seed: 1,
    config: { use: [loader], plugins: { loader: true } as never },
  })
  t.after(() => cluster.close())
  for (const { name } of cluster.nodes) await cluster.stop(name)
  await cluster.start(cluster.nodes[0]!.name)
  assert.equal(seen.length, 7)
  const { list } = cluster.nodes[0]!.db.plugin(loader)
  assert.deepEqual(await list({ consistency: 'eventual' }), [])
  await assert.rejects(list({ consistency: 'eventual', signal: AbortSignal.abort() }), { name: 'AbortError' })
  const refused = assert.rejects(list(), { code: /NO_LEADER|TIMEOUT/ })
  await cluster.advance(30_000)
  await refused
})
