// The warning of a node that may need more memory than its container has. nodes.slow.test.ts tests that `concord
// start` checks it.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { memoryWarning } from '../../../runtime/cli/commands/start.ts'
import { resolveConfig } from '../../../runtime/config/index.ts'
import { memoryOfProcess } from '../../../runtime/lifecycle/memory-limits.ts'

const MiB = 1024 * 1024

test('the heap and the buffers have to fit into the memory of the container', async () => {
  const config = await resolveConfig({ storage: { dir: 'data' } })
  // What Node.js 24 chooses by itself in containers of these sizes.
  assert.match(
    memoryWarning(config, { availableBytes: 256 * MiB, heapBytes: 262 * MiB })!,
    /may use 256 MiB, and its heap alone may grow to 262 MiB, its buffers to 16 MiB/,
  )
  assert.equal(memoryWarning(config, { availableBytes: 2048 * MiB, heapBytes: 1072 * MiB }), undefined)
  assert.ok(memoryOfProcess().availableBytes < 2 ** 50, 'no limit of the container is that of the machine')
})
