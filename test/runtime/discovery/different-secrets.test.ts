/** Members that cannot talk to each other say why, not only that they wait. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { addresses } from '../../support/local-cluster.ts'
import { fileNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

test('a node that waits for a member with another secret names that as the cause', async (t) => {
  const members = await addresses(['n1', 'n2'])
  const nodes = await Promise.all(
    Object.entries(members).map(async ([id, listen]) =>
      fileNode(t, await temporary(t), {
        node: { id },
        cluster: { name: 'a', members, listen, secret: `this is the secret of ${id} alone` },
      }),
    ),
  )
  const expected = /^n\d to answer \(127\.0\.0\.1:\d+ cannot be reached: .*its own is different/
  await until('all nodes report the wrong secret', async () =>
    (await Promise.all(nodes.map((node) => node.status()))).every(({ waitsFor }) =>
      expected.test(waitsFor ?? ''),
    ),
  )
  await assert.rejects(nodes[0]!.get('a', { timeoutMs: 100 }), /waits for n2 to answer \(.*is different/)
})
