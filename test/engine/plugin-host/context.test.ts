// What a plugin hands to `ctx` and gets from it, on a real node.

import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { type Context, answer, definePlugin } from '../../../engine/plugin.ts'
import type { Concord } from '../../../runtime/index.ts'
import { untilFreed } from '../../support/garbage.ts'
import { memoryNode } from '../../support/node.ts'

async function nodeAndContext(t: TestContext): Promise<{ db: Concord; ctx: Context }> {
  const plugin = definePlugin({ name: 'sample', version: '1.0.0', apiVersion: 1, setup: (ctx) => ctx })
  const db = await memoryNode(t, { use: [plugin], plugins: { ['sample' as string]: true } })
  return { db, ctx: db.plugin(plugin) }
}

test('a telemetry listener is freed once it is unsubscribed', async (t) => {
  const { ctx } = await nodeAndContext(t)
  const listenBriefly = (): WeakRef<object> => {
    const listener = (): void => undefined
    ctx.telemetry.on('call.finished', listener)()
    return new WeakRef(listener)
  }
  await untilFreed({ listener: listenBriefly() })
})

test('reachedAt publishes a URL object as text, because other members accept nothing else', async (t) => {
  const { db, ctx } = await nodeAndContext(t)
  ctx.reachedAt(new URL('http://127.0.0.1:1/') as never)
  assert.deepEqual((await db.cluster.status())[0]?.state?.urls, { sample: 'http://127.0.0.1:1/' })
})

test('answer uses its defaults for parts that are undefined', () => {
  assert.deepEqual(answer({ status: undefined, headers: undefined } as never), answer({}))
})
