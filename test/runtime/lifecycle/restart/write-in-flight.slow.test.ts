// A node is cut off and removed while one of its writes has no answer.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { localCluster } from '../../../support/local-cluster.ts'
import { fails } from '../../../support/outcome.ts'
import { until } from '../../../support/until.ts'
import { proxyTo } from '../../transport/nodes.ts'

const config = { plugins: { autopilot: { ephemeral: true, removeAfterMs: 3000 } }, timeoutMs: 60_000 }

for (const shared of [false, true]) {
  test(`a write that a rejoin interrupts ${shared ? 'in the owner of a shared node' : 'in a node of open()'} can be repeated`, async (t) => {
    const cluster = await localCluster(t, ['a', 'b'], config)
    const [toA, toB] = [await proxyTo(t, cluster.members['a']!), await proxyTo(t, cluster.members['b']!)]
    const a = await cluster.start('a', { cluster: { voters: 1, members: { a: toA.address } } })
    await a.ready()
    const members = { a: toA.address, b: toB.address }
    const db = await cluster.start('b', { shared, cluster: { voters: 1, members } })
    await db.put('key', 1)

    toA.silent = toB.silent = true
    const write = (): Promise<unknown> => db.put('key', 2, { requestId: 'second' })
    const heal = async (): Promise<void> => {
      await until('it is removed', async () => (await a.cluster.members()).length === 1)
      for (const proxy of [toA, toB]) {
        proxy.cut()
        proxy.silent = false
      }
    }
    const [error] = await Promise.all([fails(write(), 'CONNECTION_LOST', /the node started again/), heal()])
    assert.deepEqual([error.outcome, error.retryable], ['unknown', true])
    await write()
    assert.equal(await a.get('key'), 2)
  })
}
