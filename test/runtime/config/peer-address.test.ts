// Where a node listens for peers if its config has no `cluster.listen`.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:net'
import { test } from 'node:test'
import { addressOf } from '../../../engine/helpers/address.ts'
import { resolveConfig } from '../../../runtime/config/index.ts'
import { listenAddress } from '../../../runtime/lifecycle/node-peers.ts'
import { memoryNode } from '../../support/node.ts'
import { addresses } from '../../support/local-cluster.ts'

test('nodes on one machine found a cluster from the same `cluster` section', async (t) => {
  const cluster = { name: 'app', members: await addresses(['n1', 'n2']) }
  const start = (id: string) => memoryNode(t, { node: { id }, cluster, shutdownMs: 0 })
  const [n1, n2] = await Promise.all([start('n1'), start('n2')])
  await Promise.all([n1.ready(), n2.ready()])
  await n1.put('a', 1)
  assert.equal(await n2.get('a'), 1)
})

test("a node listens at the default if a proxy holds its address, unless that is another member's", async (t) => {
  const { n1, n2, fallback } = (await addresses(['n1', 'n2', 'fallback'])) as Record<
    'n1' | 'n2' | 'fallback',
    string
  >
  const chosen = async (more: object = {}) => {
    const { cluster, sources } = await resolveConfig({
      node: { id: 'n1' },
      cluster: { name: 'app', members: { n1, n2 }, ...more },
    })
    return listenAddress(cluster!, sources, fallback)
  }
  assert.deepEqual(await chosen(), { listen: n1 })
  const proxy = createServer().listen(addressOf(n1, 'n1'))
  t.after(() => proxy.close())
  await once(proxy, 'listening')
  const { listen, warning } = await chosen()
  assert.equal(listen, fallback)
  assert.match(warning!, /EADDRINUSE.*write listen: /)
  assert.deepEqual(await chosen({ members: { n1, n2: fallback } }), { listen: n1 })
  assert.deepEqual(await chosen({ listen: n1 }), { listen: n1 })
})
