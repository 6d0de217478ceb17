/** A node looks for a missing member, and the node at that member's address gives an answer that cannot be used. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ConcordError } from '../../../core/errors.ts'
import { encodeError } from '../../../engine/raft-driver/peers/join-messages.ts'
import { Peering } from '../../../engine/raft-driver/peers/peering.ts'
import { addresses, localCluster } from '../../support/local-cluster.ts'
import { until } from '../../support/until.ts'

test('a refusal or a truncated answer causes no unhandled rejection, and the search goes on', async (t) => {
  const cluster = await localCluster(t, ['a', 'b'])
  await Promise.all((await cluster.startAll()).map((node) => node.close()))
  // An empty node takes the address of b. It waits for a member that never starts, so it belongs to no cluster.
  const listen = cluster.members['b']!
  const members = { other: listen, ...(await addresses(['absent'])) }
  await cluster.start('other', { cluster: { members, listen } })

  const refusal = encodeError(new ConcordError('NOT_READY', 'this node does not describe itself'))
  let questions = 0
  t.mock.method(Peering.prototype, 'answer', async ({ id }: { readonly id: string }) =>
    id.startsWith('a/') && ++questions === 1 ? refusal : Uint8Array.of(0),
  )
  const db = await cluster.start('a')
  // The test runner fails this file if a rejection is not handled meanwhile.
  await until('it has asked again after both answers', () => questions >= 3)
  assert.match((await db.status()).node.id, /^a\//)
})
