/** A plugin whose slice is active, but has never had a command, can be turned off without `retire`. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { type Plugin, definePlugin } from '../../../engine/plugin.ts'
import { type Config, open } from '../../../runtime/index.ts'
import { type TestCluster, testCluster } from '../../../runtime/testing/index.ts'
import { atEnd, temporary } from '../../support/node.ts'

const log = { level: 'silent' } as const
const ON: Config = { log, plugins: { coordination: true } }
const OFF: Config = { log, plugins: { coordination: false } }
const LIMIT = { limit: 5, window: 600 }
const NEEDED = { code: 'SLICE_MISSING', message: /needs the plugin "(coordination|hall)"/ }

const hallWith = (extra: object, everyMember = false) =>
  definePlugin({
    name: 'hall',
    version: '1.0.0',
    apiVersion: 1,
    everyMember,
    slice: { version: 1, settings: () => ({ seats: 3 }), apply: (_, seat: null) => seat, ...extra },
    setup: (ctx) => ({ sell: () => ctx.slice.propose(null) }),
  })

const using = (plugin: Plugin): Config => ({ log, use: [plugin], plugins: { [plugin.name]: true } })

/** Opens one directory again and again. */
async function directory(t: TestContext) {
  const dir = await temporary(t)
  return async (config: Config) => {
    const db = await open({ ...config, storage: { dir } })
    atEnd(t, () => db.close())
    return db
  }
}

async function clusterWithPlugin(t: TestContext): Promise<TestCluster> {
  const cluster = await testCluster({ config: ON })
  t.after(() => cluster.close())
  return cluster
}

async function restart(cluster: TestCluster, name: string, config: Config): Promise<void> {
  await cluster.stop(name)
  const { db } = await cluster.start(name, {}, config)
  await db.ready()
}

for (const source of ['log', 'snapshot'])
  test(`a plugin can be turned off until its first command, by the ${source}`, async (t) => {
    const hall = hallWith({})
    const openWith = await directory(t)
    const both = { ...using(hall), plugins: { hall: true, coordination: true } }
    const run = async (config: Config, work: (db: Awaited<ReturnType<typeof open>>) => Promise<unknown>) => {
      const db = await openWith(config)
      await work(db)
      if (source === 'snapshot') await db.cluster.snapshot()
      await db.close()
    }
    await run(both, (db) => db.lock('job', ({ guard }) => db.put('k', 1, { guard })))
    await run(OFF, (db) => db.increment('k'))
    await run(both, (db) => db.plugin(hall).sell())
    await assert.rejects(openWith(ON), NEEDED)
    await run(using(hall), async (db) => assert.equal(await db.get('k'), 2))
    await run(both, (db) => db.limit('k', LIMIT))
    await assert.rejects(openWith(using(hall)), NEEDED)
  })

test('a plugin whose code runs without a command is needed from its start', async (t) => {
  const plugins = [
    hallWith({ change: () => undefined }),
    hallWith({ configure: () => undefined }),
    hallWith({}, true),
  ]
  for (const plugin of plugins) {
    const openWith = await directory(t)
    await (await openWith(using(plugin))).close()
    await assert.rejects(openWith(OFF), NEEDED)
  }
})

test('a plugin is needed once its next version sees the changes of users', async (t) => {
  const openWith = await directory(t)
  await (await openWith(using(hallWith({})))).close()
  await (await openWith(using(hallWith({ version: 2, change: () => undefined })))).close()
  await assert.rejects(openWith(OFF), NEEDED)
})

test('a worker without the plugin takes a shared node over, and a thread opens its directory', async (t) => {
  const openWith = await directory(t)
  const owner = await openWith({ ...ON, shared: true })
  await owner.put('k', 1)
  const worker = await openWith({ ...OFF, shared: true })
  await owner.close()
  assert.equal(await worker.get('k'), 1)
  await worker.close()
  assert.equal(await (await openWith({ ...OFF, thread: true })).get('k'), 1)
})

test('a cluster turns an unused plugin off and on again, member by member and after crashes', async (t) => {
  const cluster = await clusterWithPlugin(t)
  const names = ['n1', 'n2', 'n3']
  for (const name of names) {
    cluster.crash(name, { power: true })
    const { db } = await cluster.start(name, {}, OFF)
    await db.ready()
    await db.increment('count')
  }
  await cluster.node('n1').db.cluster.snapshot()
  for (const name of names) await restart(cluster, name, ON)
  assert.equal(await cluster.node('n1').db.get('count'), 3)
  await cluster.stop('n3')
  assert.equal((await cluster.settle(cluster.node('n1').db.limit('k', LIMIT))).remaining, 4)
})

test('the first command is refused while a member runs without the plugin, which goes on serving', async (t) => {
  const cluster = await clusterWithPlugin(t)
  await restart(cluster, 'n2', OFF)
  const limit = () => cluster.settle(cluster.node('n1').db.limit('k', LIMIT))
  await assert.rejects(limit(), { code: 'SLICE_MISSING', outcome: 'not-applied', message: /n2 cannot apply/ })
  await cluster.node('n2').db.put('k', 1)
  await restart(cluster, 'n2', ON)
  assert.equal((await limit()).remaining, 4)
})

test('H102: a member without the plugin that has missed its first use stops, and the others go on', async (t) => {
  const cluster = await clusterWithPlugin(t)
  await restart(cluster, 'n3', OFF)
  const { closed } = cluster.node('n3').db
  cluster.partition(['n3'])
  await cluster.advance(5000)
  const limit = () => cluster.settle(cluster.node('n1').db.limit('k', LIMIT))
  assert.equal((await limit()).remaining, 4)
  cluster.heal()
  assert.match(String((await cluster.settle(closed)).error?.message), NEEDED.message)
  assert.equal((await limit()).remaining, 3)
})

test('a plugin stays needed when all that it has stored has expired', async (t) => {
  const cluster = await clusterWithPlugin(t)
  const { db } = cluster.node('n1')
  await db.limit('k', { limit: 1, window: 1 })
  await cluster.advance(5000)
  await db.cluster.snapshot()
  await assert.rejects(restart(cluster, 'n1', OFF), NEEDED)
})

test('the first commands of a burst keep their order', async (t) => {
  const cluster = await clusterWithPlugin(t)
  const { db } = cluster.node('n2')
  const calls = Array.from({ length: 50 }, () => db.limit('k', { limit: 100, window: 600 }))
  const used = (await cluster.settle(Promise.all(calls))).map((result) => result.used)
  assert.deepEqual(
    used,
    calls.map((_, at) => at + 1),
  )
})

test('a store that has turned an unused plugin off restores its backups completely', async (t) => {
  const openWith = await directory(t)
  await (await openWith(ON)).close()
  const db = await openWith({ log, plugins: { backup: { dir: await temporary(t) } } })
  await db.put('k', 1)
  const { name } = await db.backup.create()
  await db.put('k', 2)
  assert.deepEqual((await db.backup.restore({ name })).leftOut ?? [], [])
  assert.equal(await db.get('k'), 1)
})
