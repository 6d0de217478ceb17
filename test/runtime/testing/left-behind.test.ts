// In a file of its own, because no log must have been created in the process before.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createLog } from '../../../runtime/lifecycle/node-log.ts'
import { Inventory } from '../../../runtime/testing/conformance/left-behind.ts'

test('the log of a node is not reported as left behind', async () => {
  const inventory = new Inventory()
  createLog({ node: 'n1' })
  assert.deepEqual(await inventory.left(), [])
})
