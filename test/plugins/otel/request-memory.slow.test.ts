// Data that an application has stored for a request (`AsyncLocalStorage`) is collected after the request,
// while the store and its clients stay open: what they create in a call, such as a connection, is created
// outside the caller's context.

import { AsyncLocalStorage } from 'node:async_hooks'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { type Concord, type Remote, connect } from '../../../runtime/index.ts'
import { gc } from '../../support/garbage.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'

const request = new AsyncLocalStorage<object>()

const once = { timeout: 20_000 }

/** Runs `work` like a request; resolves when the data that was stored for it has been collected. */
async function collected({ signal }: TestContext, work: () => Promise<unknown>): Promise<void> {
  let isGone = false
  const registry = new FinalizationRegistry(() => {
    isGone = true
  })
  await (async () => {
    const stored = { user: 'ada' }
    registry.register(stored, undefined)
    await request.run(stored, work)
  })()
  while (!isGone) {
    signal.throwIfAborted()
    await new Promise((resolve) => setImmediate(resolve))
    gc()
  }
}

async function everything(db: Concord | Remote): Promise<void> {
  await db.put('a', 1, { ttl: 60 })
  await db.get('a', { consistency: 'strong' })
  await db.txn(async (tx) => tx.put('b', (await tx.get<number>('a'))!))
  for await (const _ of db.entries()) break
  const watch = db.watch({ prefix: 'a' })
  await watch.next()
  await watch.return?.()
}

test('the data of a request is collected after the first calls of a node', { timeout: 20_000 }, async (t) => {
  const db = await fileNode(t, await temporary(t), { plugins: { otel: true, 'event-stream': true } })
  await collected(t, () => everything(db))
  await db.put('a', 2)
})

test('the data of a request that opens the store is collected', once, async (t) => {
  let db: Concord | undefined
  const dir = await temporary(t)
  await collected(t, async () => {
    db = await fileNode(t, dir, { plugins: { otel: true, 'event-stream': true, http: { port: 0 } } })
  })
  await db!.put('a', 2)
})

for (const way of ['http', 'socket'] as const) {
  test(
    `the data of a request that connects a client by ${way} and makes calls is collected`,
    once,
    async (t) => {
      const dir = await temporary(t)
      const db = await fileNode(t, dir, { plugins: { 'event-stream': true, http: { port: 0 } } })
      let remote: Remote | undefined
      await collected(t, async () => {
        remote = await connect(way === 'http' ? db.plugin('http').url! : join(dir, 'data'))
        atEnd(t, () => remote!.close())
        await everything(remote)
      })
      await remote!.put('a', 2)
    },
  )
}
