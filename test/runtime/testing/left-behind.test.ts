// In a file of its own, because pino must not have been used in the process before.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { pino } from 'pino'
import { Inventory } from '../../../runtime/testing/conformance/left-behind.ts'

test('the log of a node is not reported as left behind', async () => {
  const inventory = new Inventory()
  const log = pino.destination({ dest: 2, sync: false })
  assert.deepEqual(await inventory.left(), [])
  log.flushSync()
})
