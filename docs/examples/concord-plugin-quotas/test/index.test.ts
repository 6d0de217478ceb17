import assert from 'node:assert/strict'
import { test } from 'node:test'
import { pluginConformance, testCluster } from 'concord-kv/testing'
import plugin from '../src/index.ts'

test('keeps the contract of plugins', async () => {
  const findings = await pluginConformance(plugin, {
    async exercise(_service, db) {
      await db.quotas.set({ tenant: 'acme', maxKeys: 1 })
      await db.put('acme:a', 1)
      await assert.rejects(db.put('acme:b', 2), { code: 'RULE_BROKEN' })
      await Promise.all([db.quotas.remove({ tenant: 'acme' }), db.put('acme:b', 2)])
    },
  })
  assert.deepEqual(findings, [])
})

test('of 30 concurrent writes on three nodes, exactly 10 fit', async (t) => {
  const config = { use: [plugin], plugins: { quotas: { maxKeys: 10 } } }
  const cluster = await testCluster({ nodes: 3, config })
  t.after(() => cluster.close())
  const node = cluster.node('n1')
  await node.db.quotas.set({ tenant: 'acme' })

  const writes = cluster.nodes.flatMap(({ name, db }) =>
    Array.from({ length: 10 }, (_, n) => db.put(`acme:${name}/${n}`, n, { ttl: 5 })),
  )
  const results = await Promise.allSettled(writes)
  assert.equal(results.filter(({ status }) => status === 'fulfilled').length, 10)

  await cluster.advance(6000)
  assert.equal(node.metric('concord_quotas_used_keys', { tenant: 'acme' }), 0)
})
