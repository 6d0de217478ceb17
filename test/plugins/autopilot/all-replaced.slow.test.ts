// What the config must say, and what a new cluster gets, when all instances are replaced at once.
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'

import type { Config } from '../../../runtime/index.ts'
import { type TestCluster, testCluster } from '../../../runtime/testing/index.ts'
import { localCluster } from '../../support/local-cluster.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'
import { memoryPlace } from '../backup/memory-place.ts'
import { ownTemporary } from '../backup/own-temporary.ts'

holdTimeDuringRealWork()

ownTemporary()

async function emptyCluster(t: TestContext): Promise<TestCluster> {
  const cluster = await testCluster({ nodes: 0, discovery: true })
  t.after(() => cluster.close())
  return cluster
}

test('a node with autopilot does not start without a destination outside its data directory', async (t) => {
  const cluster = await localCluster(t, ['a'])
  for (const backup of [false, true, { dir: join(cluster.dir, 'a', 'backups') }])
    await assert.rejects(cluster.start('a', { plugins: { autopilot: true, backup } }), {
      code: 'CONFIG_INVALID',
      message: /plugins.autopilot: found no backup destination.*plugins.autopilot.ephemeral: true/,
    })
  const alone = await cluster.start('a', { cluster: null, plugins: { autopilot: true } })
  await alone.put('without a cluster', 1)
})

const LOSING_CONFIGS: Readonly<Record<string, Pick<Config, 'storage' | 'plugins'>>> = {
  'is ephemeral': { plugins: { autopilot: { ephemeral: true } } },
  'is in memory': { storage: 'memory', plugins: { autopilot: true } },
  'finds its destination empty': { plugins: { autopilot: true, backup: { place: memoryPlace } } },
}

for (const [title, config] of Object.entries(LOSING_CONFIGS))
  test(`a new cluster that ${title} issues higher fencing tokens than the one before`, async (t) => {
    const cluster = await emptyCluster(t)
    const changes = { ...config, plugins: { ...config.plugins, coordination: true } }
    let lastToken = 0
    for (const release of ['old', 'new']) {
      const names = [1, 2, 3].map((n) => `${release}${n}`)
      const [node] = await Promise.all(names.map((name) => cluster.start(name, {}, changes)))
      const { db } = node!
      await db.ready({ timeoutMs: 120_000 })
      assert.equal(await db.get('order'), undefined)
      assert.ok((await db.lock('job', ({ token }) => token)) > lastToken)
      await db.put('order', 'paid')
      lastToken = await db.lock('job', ({ token }) => token)
      for (const name of names) cluster.remove(name)
    }
  })

test('backups are hourly by default, unless the cluster was told to start empty', async () => {
  const nextBackupWith = async (options: object): Promise<string | undefined> => {
    const plugins = { autopilot: true, backup: { place: memoryPlace, ...options } }
    const cluster = await testCluster({ nodes: 1, config: { plugins } })
    const { reports } = await cluster.node('n1').db.status()
    await cluster.close()
    return (reports['backup'] as { next?: string }).next
  }
  const next = await nextBackupWith({})
  assert.equal(next, await nextBackupWith({ schedule: '0 * * * *' }))
  assert.notEqual(next, await nextBackupWith({ schedule: '30 * * * *' }))
  assert.equal(await nextBackupWith({ atFounding: 'empty' }), undefined)
})
