// Calls add a margin to their deadline, and Node.js runs a timer of more than 2^31 - 1 ms at once.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { memoryNode } from '../../support/node.ts'

const timeoutMs = 2 ** 31 - 1

test('a transaction and a lock with the longest timeout do not time out at once', async (t) => {
  const warn = t.mock.method(process, 'emitWarning')
  const db = await memoryNode(t, { plugins: { coordination: true } })
  await db.txn(
    async (tx) => {
      await sleep(5)
      tx.put('k', 1)
    },
    { timeoutMs },
  )
  assert.equal(await db.lock('job', { timeoutMs, waitMs: timeoutMs }, () => db.get('k')), 1)
  assert.deepEqual(
    warn.mock.calls.map((call) => call.arguments),
    [],
  )
})
