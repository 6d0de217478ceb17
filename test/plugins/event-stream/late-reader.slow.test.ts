// A watch whose reader falls far behind during a burst of writes.
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { clientOf } from '../../support/endpoint.ts'
import { fileNode, temporary } from '../../support/node.ts'

test('a watch with a prefix gets the changes that have left the memory while its reader waited', async (t) => {
  const dir = await temporary(t)
  const db = await fileNode(t, dir, { timeoutMs: 60_000, plugins: { 'event-stream': true } })
  const client = await clientOf(t, join(dir, 'data'))
  const { revision: after } = await db.put('other', 0)
  await using watch = client.watch({ prefix: 'k', after, signal: AbortSignal.timeout(120_000) })
  // After these two changes, the watch has caught up and waits for the next.
  for (const key of ['k0', 'k1']) {
    const { revision } = await db.put(key, 0)
    while ((await watch.next()).value!.revision < revision);
  }
  const value = 'x'.repeat(2000)
  for (let round = 0; round < 100; round++)
    await Promise.all(Array.from({ length: 100 }, (_, at) => db.put(`k${at}`, value)))
  const { revision: last } = await db.put('k0', 'last')

  let count = 0
  for await (const { changes, revision } of watch) {
    count += changes.length
    if (revision >= last) break
  }
  assert.equal(count, 10_001)
})
