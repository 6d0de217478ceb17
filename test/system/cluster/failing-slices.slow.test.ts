// A plugin whose slice throws, on whole nodes of the simulated cluster: across restarts, fixes and new bugs.
import assert from 'node:assert/strict'
import { type TestContext, suite, test } from 'node:test'

import { type SliceChange, definePlugin } from '../../../engine/plugin.ts'
import type { Config } from '../../../runtime/index.ts'
import { type TestCluster, testCluster } from '../../../runtime/testing/index.ts'

/** A release of a plugin whose `change` throws for some values. */
const release = (throwsFor: (value: unknown) => boolean) =>
  definePlugin({
    name: 'rule',
    version: '1.0.0',
    apiVersion: 1,
    slice: {
      version: 1,
      apply: () => true,
      change(_: unknown, { value }: SliceChange) {
        if (throwsFor(value)) throw new Error('a bug of mine')
        return undefined
      },
    },
    setup: (ctx) => ({ begin: () => ctx.slice.propose('begin' as never) }),
  })

const BROKEN = release((value) => typeof value === 'bigint')
const FIXED = release(() => false)
const REFUSED = {
  code: 'PLUGIN_FAILED',
  outcome: 'not-applied',
  message: 'plugin "rule": change of the key "big" threw an error: a bug of mine; nothing was applied',
  details: { plugin: 'rule', step: 'change', key: 'big' },
}

async function begun(t: TestContext, nodes: number, plugin: typeof FIXED, config = {}) {
  const use = [plugin]
  const cluster = await testCluster({ nodes, config: { ...config, use, plugins: { rule: true } } as Config })
  t.after(() => cluster.close())
  await cluster.node('n1').db.plugin(plugin).begin()
  const start = async (name: string, code: typeof FIXED, act = {}) => {
    use[0] = code
    const { db } = await cluster.start(name, act)
    await db.get('any').catch(async (error: Error) => {
      await cluster.until(() => !cluster.node(name).isUp)
      throw error.cause
    })
    return db
  }
  return { cluster, start }
}

async function haveOneState(cluster: TestCluster): Promise<void> {
  await cluster.advance(3000)
  const all = await Promise.all(cluster.nodes.map(({ db }) => db.status()))
  assert.equal(new Set(all.map(({ stateHash }) => stateHash.hash)).size, 1)
}

suite('a slice that throws', () => {
  test('has its write refused and counted on every member, and the cluster continues', async (t) => {
    const { cluster } = await begun(t, 3, BROKEN)
    for (const { db } of cluster.nodes) await assert.rejects(db.put('big', 1n), REFUSED)
    await cluster.node('n2').db.put('small', 1)
    await haveOneState(cluster)
    for (const { db } of cluster.nodes) assert.deepEqual((await db.status()).sliceFailures, { rule: 3 })
  })

  for (const end of ['crash', 'close'] as const) {
    test(`keeps a write refused after a ${end} and a fix of the plugin`, async (t) => {
      const { cluster, start } = await begun(t, 1, BROKEN)
      const { db } = cluster.node('n1')
      const refused = assert.rejects(db.put('big', 1n), REFUSED)
      if (end === 'crash') await refused
      const written = db.put('small', 1)
      await (end === 'close' ? cluster.stop('n1') : written.then(() => cluster.crash('n1', { power: true })))
      await refused
      const again = await start('n1', FIXED)
      assert.equal(await again.get('big'), undefined)
      assert.equal((await again.getEntry('small'))?.revision, (await written).revision)
      await again.put('big', 1n)
    })
  }

  test('can be fixed member by member, also for a member that was down and for a new one', async (t) => {
    const { cluster, start } = await begun(t, 3, BROKEN)
    await cluster.stop('n3')
    await assert.rejects((await cluster.leader()).db.put('big', 1n), REFUSED)
    await cluster.advance(6000)
    await start('n3', FIXED)
    await start('n4', FIXED)
    for (const name of ['n1', 'n2']) {
      await cluster.stop(name)
      await start(name, FIXED)
    }
    await haveOneState(cluster)
    assert.equal(await cluster.node('n3').db.get('big'), undefined)
  })

  test('only since a new release stops the start instead of dropping an acknowledged write', async (t) => {
    const { cluster, start } = await begun(t, 1, FIXED)
    await cluster.node('n1').db.put('big', 1n)
    await cluster.advance(1500)
    cluster.crash('n1')
    const stops = {
      code: 'PLUGIN_FAILED',
      message: /^entry \d+: plugin "rule".*applied without an error before/,
    }
    await assert.rejects(start('n1', BROKEN), stops)
    await assert.rejects(start('n1', BROKEN), stops)
    assert.equal(await (await start('n1', FIXED)).get('big'), 1n)
    await cluster.stop('n1')
    assert.equal(await (await start('n1', BROKEN, { acceptLoss: true })).get('big'), undefined)
    await cluster.stop('n1')
    assert.equal(await (await start('n1', BROKEN)).get('big'), undefined)
  })

  test('also while a snapshot is written causes one snapshot a minute', async (t) => {
    const { cluster } = await begun(t, 1, BROKEN)
    const { db } = cluster.node('n1')
    await assert.rejects(db.put('big', 1n), REFUSED)
    await cluster.advance(4950)
    const failed = async (): Promise<number> => {
      await assert.rejects(db.put('big', 1n), REFUSED)
      return (await db.status()).snapshotIndex
    }
    const before = await failed()
    let taken = before
    for (let n = 0; taken === before; n++) {
      assert.ok(n < 1000, 'no snapshot was taken')
      taken = await failed()
    }
    for (let n = 0; n < 30; n++) assert.equal(await failed(), taken)
    await cluster.advance(61_000)
    assert.ok((await db.status()).snapshotIndex > taken)
  })

  test('in an entry that a learner had not applied when it stopped does not prevent its start', async (t) => {
    const { cluster, start } = await begun(t, 1, BROKEN, { cluster: { voters: 1 } })
    const learner = await start('n2', BROKEN)
    const { db } = cluster.node('n1')
    await cluster.advance(2000)
    const { lastIndex } = await learner.status()
    const refused = assert.rejects(db.put('big', 1n), REFUSED)
    while ((await learner.status()).lastIndex === lastIndex) await cluster.advance(0.05)
    cluster.partition(['n1'], ['n2'])
    await refused
    assert.equal((await learner.status()).lastIndex, lastIndex + 1)
    await cluster.stop('n2')
    cluster.heal()
    assert.equal(await (await start('n2', BROKEN)).get('big'), undefined)
  })

  for (const role of ['leader', 'follower']) {
    test(`on a ${role} alone is found as divergence without further writes`, async (t) => {
      const { cluster, start } = await begun(t, 3, FIXED)
      await cluster.stop('n3')
      const odd = await start('n3', BROKEN)
      await odd.cluster.transferLeadership(role === 'leader' ? 'n3' : 'n1')
      await cluster.node('n2').db.put('big', 1n)
      await cluster.until(() => !cluster.node('n3').isUp, 1000)
      assert.equal(((await odd.closed).error as Error & { code: string }).code, 'DIVERGED')
      await cluster.stop('n2')
      assert.equal(await (await start('n2', FIXED)).get('big'), 1n)
    })
  }
})
