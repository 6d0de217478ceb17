// A client gets its entries in pages, of which the first is small.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import type { Config } from '../../../runtime/index.ts'
import { clientOf } from '../../support/endpoint.ts'
import { fileNode, temporary } from '../../support/node.ts'

const ITEMS = Array.from({ length: 500 }, (_, at) => ({
  key: `k/${String(at).padStart(4, '0')}`,
  value: at % 3 === 0 ? null : at,
}))

async function filledClient(t: TestContext, config: Config = {}) {
  const dir = await temporary(t)
  await (await fileNode(t, dir, config)).putMany(ITEMS)
  return clientOf(t, join(dir, 'data'))
}

test('a reader that stops after 20 entries makes the node read few more', async (t) => {
  let reads = 0
  const counter = definePlugin({
    name: 'counter',
    version: '1.0.0',
    apiVersion: 1,
    setup: (ctx) => void ctx.hooks.read.tap(() => void reads++),
  })
  const client = await filledClient(t, { use: [counter], plugins: { counter: true } } as Config)
  for await (const { key } of client.entries()) if (key === ITEMS[19]!.key) break
  assert.ok(reads >= 20 && reads <= 40, `${reads} values were read`)
})

test('all pages together have every entry, whether its value is null or left out', async (t) => {
  const client = await filledClient(t)
  for (const keysOnly of [false, true])
    assert.deepEqual(
      (await client.entries({ keysOnly }).toArray()).map(({ key, value }) => ({ key, value })),
      ITEMS.map(({ key, value }) => ({ key, value: keysOnly ? null : value })),
    )
})
