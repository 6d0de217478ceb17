// The connection of a verb to its node.

import { test } from 'node:test'
import type { Cli } from '../../../runtime/cli/cli.ts'
import { withNode } from '../../../runtime/cli/connection.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { fakeNode } from '../../support/endpoint.ts'
import { fails } from '../../support/outcome.ts'

test('a verb ends without waiting for a call that a hung node does not answer', async (t) => {
  const arrived = Promise.withResolvers<void>()
  const data = await fakeNode(t, () => arrived.resolve())
  stopSystemClock(t)
  let failing: Promise<unknown> | undefined
  await withNode({ data, token: async () => undefined, checkDataVariable() {} } as Cli, async (node) => {
    failing = fails(node.put('key', 1), 'CONNECTION_LOST')
    await arrived.promise
  })
  await failing
})
