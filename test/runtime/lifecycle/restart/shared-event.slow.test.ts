// With `shared`, the process whose node has been removed from the cluster emits `restart`, each time that this happens.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { localCluster } from '../../../support/local-cluster.ts'
import { until } from '../../../support/until.ts'
import { proxyTo } from '../../transport/nodes.ts'

const config = { plugins: { autopilot: { ephemeral: true, removeAfterMs: 3000 } }, timeoutMs: 60_000 }

test('the owner of a shared node emits restart, for its first node and for a later one', async (t) => {
  const cluster = await localCluster(t, ['a', 'b'], config)
  const [toA, toB] = [await proxyTo(t, cluster.members['a']!), await proxyTo(t, cluster.members['b']!)]
  const a = await cluster.start('a', { cluster: { voters: 1, members: { a: toA.address } } })
  await a.ready()
  const members = { a: toA.address, b: toB.address }
  const db = await cluster.start('b', { shared: true, cluster: { voters: 1, members } })
  const events: unknown[] = []
  db.on('restart', ({ reason, error }) => events.push([reason, error instanceof Error]))
  await db.put('key', 0)

  for (const round of [1, 2]) {
    toA.silent = toB.silent = true
    await until('it is removed', async () => (await a.cluster.members()).length === 1)
    for (const proxy of [toA, toB]) {
      proxy.cut()
      proxy.silent = false
    }
    await until('it has rejoined', async () => (await a.cluster.members()).length === 2)
    await db.put('key', round)
    assert.deepEqual(
      events,
      Array.from({ length: round }, () => ['removed', true]),
    )
  }
})
