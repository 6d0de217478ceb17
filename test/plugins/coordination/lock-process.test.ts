// The description of a holder's process.

import assert from 'node:assert/strict'
import { hostname } from 'node:os'
import { test } from 'node:test'
import { memoryNode } from '../../support/node.ts'
import { coordinated } from './lock-fixture.ts'

test('holders and waiters name their process, and when they joined the queue', async (t) => {
  const { cluster, leader, a } = await coordinated(t)
  await leader.db.lock('job')
  await cluster.advance(2000)
  await a.db.elect('job')
  const { holders, waiters } = (await a.db.locks.list())[0]!
  const [first, second] = [holders[0]!.process!, waiters[0]!.process!]
  for (const { host, pid } of [first, second]) assert.deepEqual([host, pid], [hostname(), process.pid])
  assert.equal(Math.round((second.sinceMs - first.sinceMs) / 1000), 2)
})

test('a malformed process is refused, and is not listed if a put has stored it', async (t) => {
  const { db } = (await coordinated(t, 1)).leader
  const valid = { host: 'a', pid: 1, sinceMs: 0 }
  for (const process of [null, 'a', { ...valid, pid: '1' }, { ...valid, host: 'a'.repeat(256) }]) {
    await assert.rejects(db.locks.enqueue({ name: 'job', id: 'a', process }), {
      code: 'INVALID_ARGUMENT',
      message: /process: found .* expected \{ host, pid, sinceMs \}/,
    })
    await db.put('locks/job/a', { permits: 1, process })
    assert.equal((await db.locks.list())[0]!.holders[0]!.process, undefined)
  }
})

test('a holder over plain HTTP does not get the process of the node', async (t) => {
  const db = await memoryNode(t, { plugins: { coordination: true, http: { port: 0 } } })
  const response = await fetch(`${db.plugin('http').url!}/api/v1/locks/acquire`, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify({ name: 'job', ttl: 600 }),
  })
  assert.equal(response.status, 200, await response.text())
  assert.deepEqual(Object.keys((await db.locks.list())[0]!.holders[0]!), ['id', 'token', 'ttl'])
})
