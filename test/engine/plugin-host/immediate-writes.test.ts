// An operation proposes its writes before `run` returns, if they need not wait.

import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import type { Context, OperationCall } from '../../../engine/plugin.ts'
import type { Config, Store } from '../../../runtime/index.ts'
import { memoryNode } from '../../support/node.ts'
import { call, declared, pluginOf } from './surfaces.ts'

/** A node with the operation `work`, whose service is the plugin's context, and whose slice answers with its command. */
function nodeThatRuns(
  t: TestContext,
  run: (call: OperationCall<Context, object>) => unknown,
): Promise<Store> {
  const sample = pluginOf({ work: declared({ effect: 'write', run }) }, 'sample', {
    slice: { version: 1, apply: (_: unknown, command: unknown) => command },
    setup: (ctx: Context) => ctx,
  })
  return memoryNode(t, { use: [sample], plugins: { sample: true } } as Config)
}

test('a command is proposed as it was at the call, whether or not it has to wait', async (t) => {
  const db = await nodeThatRuns(t, ({ propose }) => {
    const command = { n: 1 }
    const answer = propose(command)
    command.n++
    return answer
  })
  for (const slice of ['new', 'registered']) assert.deepEqual(await call(db, 'work'), { n: 1 }, slice)
})

test("a write of an operation does not overtake an earlier one through the plugin's context", async (t) => {
  const db = await nodeThatRuns(t, async ({ service, space }) => {
    await Promise.all([service.space.put('k', 'first'), space.put('k', 'second')])
    return space.get('k')
  })
  for (const space of ['new', 'existing']) assert.equal(await call(db, 'work'), 'second', space)
})
