/** Nothing keeps a closed test cluster in memory. */
import assert from 'node:assert/strict'
import { getEventListeners } from 'node:events'
import { test } from 'node:test'
import { testCluster } from '../../../runtime/testing/index.ts'
import { untilFreed } from '../../support/garbage.ts'
import { type Context, definePlugin } from '../../../engine/plugin.ts'

const config = { plugins: { 'event-stream': true, coordination: true } } as const

test('a signal keeps no closed test cluster, whatever it was given to', async () => {
  const { signal } = new AbortController()
  const useAndClose = async (): Promise<WeakRef<object>> => {
    const cluster = await testCluster({ nodes: 1, config })
    const { db } = await cluster.leader()
    await db.mirror({ prefix: 'flags/', signal })
    await db.with({ signal }).mirror({ prefix: 'flags/' })
    await db.elect('leader', { signal })
    await db.observeLeader('leader', { signal })
    await db.schedule('report', '0 0 * * *', () => undefined, { signal })
    await db.register('api', { address: 'api:80', signal })
    await db.lock('held', { signal })
    const watch = db.watch({ prefix: 'other/', signal })
    await watch.next()
    const pending = [db.lock('held', { signal }), watch.next(), db.put('a', 1, { signal })]
    await cluster.advance(0)
    assert.equal(getEventListeners(signal, 'abort').length, 1)
    const listener = (): void => undefined
    db.on('leader', listener)
    await cluster.close()
    await Promise.allSettled(pending)
    return new WeakRef(listener)
  }
  const node = await useAndClose()
  assert.deepEqual(getEventListeners(signal, 'abort'), [])
  await untilFreed({ node })
})

test('a node of a test cluster keeps no result of a call', async () => {
  const cluster = await testCluster({ nodes: 1 })
  try {
    const { db } = await cluster.leader()
    await db.put('a', { large: true })
    await untilFreed({ result: new WeakRef((await db.get<object>('a'))!) })
  } finally {
    await cluster.close()
  }
})

test('a waiting stream of a route or a verb keeps no closed test cluster', async () => {
  const useAndClose = async (): Promise<WeakRef<object>> => {
    let ctx!: Context
    const tail = definePlugin({
      name: 'tail',
      version: '1.0.0',
      apiVersion: 1,
      setup: (own) => void (ctx = own),
    })
    const cluster = await testCluster({
      nodes: 1,
      config: { use: [tail], plugins: { tail: true } as never },
    })
    try {
      await cluster.leader()
      const { whileAuthorized } = await cluster.settle(ctx.authorize('tail', [], undefined))
      const silent = { [Symbol.asyncIterator]: () => ({ next: () => new Promise<never>(() => undefined) }) }
      void whileAuthorized(silent)[Symbol.asyncIterator]().next()
      return new WeakRef(ctx.store)
    } finally {
      await cluster.close()
    }
  }
  await untilFreed({ node: await useAndClose() })
})
