// The records into which `StateParser` splits a state are plain data to a plugin.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Context, StateParser, definePlugin } from '../../../engine/plugin.ts'
import type { Config } from '../../../runtime/index.ts'
import { memoryNode } from '../../support/node.ts'

test('a copy of a parsed record has its value', async (t) => {
  let state!: Context['state']
  const reader = definePlugin({
    name: 'reader',
    version: '1.0.0',
    apiVersion: 1,
    setup: (ctx) => void (state = ctx.state),
  })
  const db = await memoryNode(t, { use: [reader], plugins: { reader: true } } as Config)
  await db.put('a', { n: 1 })
  const parser = new StateParser()
  const copies = []
  for await (const chunk of await state.read())
    for (const record of parser.records(chunk)) if (record.space === 'users') copies.push({ ...record })
  assert.partialDeepStrictEqual(copies, [{ key: 'a', value: { n: 1 } }])
})
