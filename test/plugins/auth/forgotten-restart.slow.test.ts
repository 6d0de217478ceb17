// A member that restarts without auth in its config, and without a leader, learns of the tokens from its own disk.

import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { type Context, definePlugin, operation } from '../../../engine/plugin.ts'
import type { Concord } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { call } from '../../engine/plugin-host/surfaces.ts'

const ADMIN = [{ permission: 'admin' }] as const
const REFUSED = { code: 'UNSUPPORTED', message: /plugins\.auth/ }

const files = definePlugin({
  name: 'files',
  version: '1.0.0',
  apiVersion: 1,
  operations: {
    download: operation({ summary: 'a test', access: ADMIN, effect: 'read', run: () => 'secret' }),
    cleanup: operation({ summary: 'a test', access: ADMIN, effect: 'cluster', run: () => 'deleted' }),
  },
  setup: (ctx: Context) => ({ authorize: () => ctx.authorize('download', ADMIN, undefined) }),
})

const callsOn = (db: Concord): Promise<unknown>[] => [
  call(db, 'download'),
  call(db, 'cleanup'),
  db.plugin(files).authorize(),
  db.get('k', { consistency: 'eventual' }),
]

/** A cluster with auth. A member that is started after `forgetAuth` omits the plugin. */
async function start(t: TestContext) {
  const others = { files: true, query: true, coordination: true, cache: true, 'event-stream': true }
  let plugins: object = { auth: { embedded: 'trusted' }, ...others }
  const config = {
    use: [files],
    get plugins() {
      return plugins
    },
  }
  const cluster = await testCluster({ config })
  t.after(() => cluster.close())
  return { cluster, forgetAuth: (): void => void (plugins = others) }
}

for (const end of ['stop', 'crash'] as const) {
  for (const place of ['log', 'snapshot']) {
    test(`after a ${end}, it refuses all calls if the tokens are in its ${place}`, async (t) => {
      const { cluster, forgetAuth } = await start(t)
      const { db: before } = cluster.node('n1')
      await before.put('k', 'secret')
      await before.cluster.snapshot()
      await before.plugin('auth').bootstrap()
      if (place === 'snapshot') await before.cluster.snapshot()
      await before.put('later', 1)
      for (const name of ['n1', 'n2', 'n3']) await cluster[end](name)
      forgetAuth()
      const { db } = await cluster.start('n1')
      await Promise.all(callsOn(db).map((result) => assert.rejects(result, REFUSED)))
    })
  }
}

test('it serves its callers if the cluster had auth, but never a token', async (t) => {
  const { cluster, forgetAuth } = await start(t)
  await cluster.node('n1').db.put('k', 1)
  // Let the member record that the key is committed. Without any key, it would wait for a leader.
  await cluster.advance(1000)
  await cluster.node('n1').db.put('later', 1)
  for (const { name } of cluster.nodes) cluster.crash(name)
  forgetAuth()
  await Promise.all(callsOn((await cluster.start('n1')).db))
})

test('ctx.authorize asks the leader if the member was away when the first token was created', async (t) => {
  const { cluster, forgetAuth } = await start(t)
  await cluster.stop('n3')
  await (await cluster.leader()).db.plugin('auth').bootstrap()
  forgetAuth()
  const { db } = await cluster.start('n3')
  await assert.rejects(db.plugin(files).authorize(), REFUSED)
})
