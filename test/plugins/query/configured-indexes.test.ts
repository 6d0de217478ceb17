// A node keeps creating the indexes of its config while it runs.
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { atEnd } from '../../support/node.ts'

const TAGS = { name: 'tags', path: 'tags', multi: true }

async function start(t: TestContext) {
  const config = { limits: { memoryBytes: 1024 * 1024 }, plugins: { query: { indexes: [TAGS] } } }
  const cluster = await testCluster({ nodes: 1, config })
  atEnd(t, () => cluster.close())
  const { db } = await cluster.leader()
  const after = async (ms: number) => {
    await cluster.advance(ms)
    const { missingIndexes } = (await db.status()).reports['query'] as { missingIndexes: object }
    const paths = (await db.indexes.list()).flatMap((index) => index.paths.flat())
    return { paths, missing: Object.keys(missingIndexes) }
  }
  assert.deepEqual(await after(1000), { paths: ['tags'], missing: [] })
  return { db, after }
}

test('an index of the config returns after a drop, also if another index had its name', async (t) => {
  const { db, after } = await start(t)
  await db.indexes.drop({ name: 'tags' })
  assert.deepEqual(await after(5000), { paths: ['tags'], missing: [] })
  await db.indexes.drop({ name: 'tags' })
  await db.indexes.create({ name: 'tags', path: 'other' })
  assert.deepEqual(await after(10_000), { paths: ['other'], missing: ['tags'] })
  await db.indexes.drop({ name: 'tags' })
  assert.deepEqual(await after(5000), { paths: ['tags'], missing: [] })
})

test('an index of the config that exceeds the quota is created once it fits', async (t) => {
  const { db, after } = await start(t)
  const key = 'k'.repeat(1000)
  await db.indexes.drop({ name: 'tags' })
  await db.put(key, { tags: Array.from({ length: 2000 }, (_, at) => at) })
  assert.deepEqual(await after(5000), { paths: [], missing: ['tags'] })
  await db.delete(key)
  assert.deepEqual(await after(70_000), { paths: ['tags'], missing: [] })
})

test('an index of the config does not undo the retirement of the plugin', async (t) => {
  const { db, after } = await start(t)
  await db.cluster.retire('query')
  assert.deepEqual(await after(10_000), { paths: [], missing: [] })
})

test('while a member lacks the plugin, an index of the config does not read the keys again and again', async (t) => {
  let checkedValues = 0
  const counting = definePlugin({
    name: 'counting',
    version: '1.0.0',
    apiVersion: 1,
    setup: (ctx) => ctx.hooks.read.tap(() => void checkedValues++),
  })
  const plugins: object = { counting: true }
  const cluster = await testCluster({ config: { use: [counting], plugins } })
  atEnd(t, () => cluster.close())
  const deploy = async (name: string) => {
    await cluster.stop(name)
    return cluster.start(name, {}, { plugins: { ...plugins, query: { indexes: [TAGS] } } })
  }
  await (await cluster.leader()).db.put('article', { tags: ['news'] })
  const { db } = await deploy('n1')
  await cluster.advance(60_000)
  assert.match(JSON.stringify((await db.status()).reports['query']), /missingIndexes":\{"tags"/)
  assert.ok(checkedValues <= 1, `the value was checked ${checkedValues} times`)

  await deploy('n2')
  await deploy('n3')
  await cluster.until(async () => (await db.indexes.list()).length === 1, 10_000)
})
