// A node without auth in its config, in a cluster that has tokens.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Config } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { fileNode, temporary } from '../../support/node.ts'

type Plugins = Config['plugins']

test('a node that omits auth refuses calls once tokens exist', async (t) => {
  const dir = await temporary(t)
  const first = await fileNode(t, dir, { plugins: { auth: true } })
  const { token } = await first.plugin('auth').bootstrap()
  await first.put('k', 1, { token })
  await first.close()

  const forgetful = await fileNode(t, dir, { plugins: { http: { port: 0 } } })
  const refused = { code: 'UNSUPPORTED', outcome: 'not-applied', message: /plugins\.auth/ }
  await assert.rejects(forgetful.put('k', 2), refused)
  await assert.rejects(forgetful.get('k', { consistency: 'eventual' }), refused)
  await assert.rejects(forgetful.entries().next(), refused)
  await assert.rejects(forgetful.cluster.snapshot(), refused)
  assert.throws(() => forgetful.local.get('k'), refused)
  const { url } = forgetful.plugin('http')
  const said = async (path: string): Promise<string> => {
    const answer = await fetch(`${url}${path}`)
    return `${answer.status} ${await answer.text()}`
  }
  assert.match(await said('/api/v1/kv/k'), /^503 .*UNSUPPORTED.*plugins\.auth/)
  assert.match(await said('/readyz'), /^503 not ready: open/)
  assert.match(await said('/health'), /^503 /)
  assert.match(await said('/livez'), /^200 ok/)
  await forgetful.close()

  const open = await fileNode(t, dir, { plugins: { auth: false } })
  assert.equal(await open.get('k'), 1)
  const { unsafe } = await open.status()
  assert.ok(unsafe.some((line) => line.includes('plugins.auth: false')))
  await open.close()
})

test('a member that starts without auth accepts no calls before it knows whether there are tokens', async () => {
  for (let seed = 1; seed <= 3; seed++) {
    let plugins: Plugins = { auth: true }
    const config = {
      get plugins() {
        return plugins
      },
    }
    const t = await testCluster({ seed, config })
    try {
      const { token } = await t.node('n1').db.plugin('auth').bootstrap()
      await t.node('n1').db.put('k', 'secret', { token })
      const leader = await t.leader()
      const member = t.nodes.find(({ name }) => name !== leader.name)!.name
      t.crash(member)
      plugins = {}
      const { db } = await t.start(member)
      const calls = [
        db.get('k'),
        db.put('k', 1),
        db.txn((tx) => tx.put('k', 1)),
        db.entries().next(),
        db.cluster.transferLeadership(member),
      ]
      await Promise.all(
        calls.map((call) => assert.rejects(call, { code: 'UNSUPPORTED', outcome: 'not-applied' })),
      )
      assert.equal(await leader.db.get('k', { token }), 'secret')
    } finally {
      await t.close()
    }
  }
})

test('a member without auth ends its open streams when the cluster gets its first token', async (t) => {
  let plugins: Plugins = { auth: true }
  const config = {
    get plugins() {
      return plugins
    },
  }
  const cluster = await testCluster({ config })
  t.after(() => cluster.close())
  await cluster.stop('n3')
  plugins = { 'event-stream': true }
  const { db } = await cluster.start('n3')
  await db.putMany(['a', 'b'].map((key) => ({ key, value: 1 })))
  const streams = [db.watch({ heartbeatMs: 100 }), db.entries()]
  for (const stream of streams) await stream.next()
  await cluster.node('n1').db.plugin('auth').bootstrap()
  await cluster.advance(1000)
  for (const stream of streams) await assert.rejects(stream.next(), { code: 'UNSUPPORTED' })
})

test('a node without auth accepts calls as usual if no token was ever created', async (t) => {
  const db = await fileNode(t, await temporary(t), { plugins: { auth: false } })
  await db.put('k', 1)
  assert.deepEqual(
    (await db.status()).unsafe.filter((line) => line.includes('auth')),
    [],
  )
})
