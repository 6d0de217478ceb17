// How docs/examples/follow.ts ends. capture.test.ts has restarts of the node, and missing history.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { follow } from '../../../../docs/examples/follow.ts'
import { memoryNode } from '../../../support/node.ts'

const { signal } = new AbortController()

test('a permanent error is reported', async (t) => {
  await assert.rejects(follow(await memoryNode(t), { signal }).next(), { code: 'PLUGIN_NOT_ENABLED' })
})

test('a watch ends when its store is closed', async (t) => {
  const db = await memoryNode(t, { plugins: { 'event-stream': true } })
  const batches = follow(db, { signal, retryMs: 1 })
  await batches.next()
  await db.close()
  assert.equal((await batches.next()).done, true)
})
