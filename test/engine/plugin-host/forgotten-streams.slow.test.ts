// Streams to which the application has no reference any more: one that was dropped between two records is
// collected with its data, and one with a pending read stays for as long as its process.

import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { definePlugin, operation } from '../../../engine/plugin.ts'
import type { Concord } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { gc } from '../../support/garbage.ts'
import { memoryNode } from '../../support/node.ts'

async function collect(): Promise<void> {
  // The target of a WeakRef is kept until the end of the turn.
  for (let n = 0; n < 3; n++) {
    await new Promise((resolve) => setImmediate(resolve))
    gc()
  }
}

/** Yields a large record, and then waits for ever, without another reference to it. */
const slow = definePlugin({
  name: 'slow',
  version: '1.0.0',
  apiVersion: 1,
  operations: {
    slow: operation({
      summary: 'wait',
      access: 'public',
      effect: 'read',
      stream: true,
      run() {
        const record = Array.from({ length: 10_000 }, (_, n) => n)
        let given = 0
        const next = async (): Promise<IteratorResult<number[]>> => {
          if (given++ > 0) await new Promise(() => undefined)
          return { done: false, value: record }
        }
        return { [Symbol.asyncIterator]: () => ({ next }) }
      },
    }),
  },
  setup() {},
})

type Slow = Concord & { slow(options: { signal?: AbortSignal }): AsyncIterableIterator<number[]> }

const on = async (t: TestContext): Promise<Slow> =>
  (await memoryNode(t, { use: [slow], plugins: { slow: true } as never })) as Slow

test('the signal of the application does not retain a dropped stream', async (t) => {
  const db = await on(t)
  const { signal } = new AbortController()
  const heapAfter = async (streams: number): Promise<number> => {
    for (let n = 0; n < streams; n++) await db.slow({ signal }).next()
    await collect()
    return process.memoryUsage().heapUsed
  }
  const before = await heapAfter(20)
  const grownBytes = (await heapAfter(200)) - before
  assert.ok(grownBytes < 4_000_000, `${grownBytes} bytes, of 16 MB`)
})

test('a pending read ends with the signal, or with the node', async (t) => {
  const db = await on(t)
  const abort = new AbortController()
  const second = async (options: { signal?: AbortSignal }): Promise<unknown> => {
    const stream = db.slow(options)
    await stream.next()
    return stream.next()
  }
  const aborted = assert.rejects(second({ signal: abort.signal }), { name: 'AbortError' })
  const stopped = assert.rejects(second({}), { code: 'STOPPED' })
  await collect()
  abort.abort()
  await aborted
  await db.close()
  await stopped
})

for (const autopilot of [false, true]) {
  test(`a mirror does not retain a closed test cluster, ${autopilot ? 'with' : 'without'} autopilot`, async () => {
    const listenerOfNode = async (): Promise<WeakRef<object>> => {
      const config = { plugins: { 'event-stream': true, autopilot: autopilot && { ephemeral: true } } }
      const cluster = await testCluster({ nodes: 1, discovery: true, config })
      const { db } = await cluster.leader()
      await db.mirror({ prefix: 'flags/' })
      const listener = (): void => undefined
      db.on('leader', listener)
      await cluster.close()
      return new WeakRef(listener)
    }
    const listener = await listenerOfNode()
    await collect()
    assert.equal(listener.deref(), undefined)
  })
}
