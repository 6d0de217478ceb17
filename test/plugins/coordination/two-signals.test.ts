/** A call has a signal of its own, and its store has another from `db.with`. Either ends the call. */
import assert from 'node:assert/strict'
import { getEventListeners } from 'node:events'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { connect, open, type Store } from '../../../runtime/index.ts'
import { atEnd, fileNode, memoryNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

const plugins = { 'event-stream': true, coordination: true, cache: true } as const
const config = { plugins, log: { level: 'silent' } } as const

async function openStore(t: TestContext, kind: 'open' | 'connect' | 'lazy' | 'shared'): Promise<Store> {
  if (kind === 'open') return memoryNode(t, config)
  const root = await temporary(t)
  const dir = join(root, 'data')
  if (kind !== 'shared') await fileNode(t, root, config)
  const db = await (kind === 'shared'
    ? open({ ...config, storage: { dir }, shared: true })
    : connect(dir, { lazy: kind === 'lazy' }))
  atEnd(t, () => db.close())
  return db
}

const listenersOf = (...aborts: AbortController[]): number =>
  aborts.flatMap(({ signal }) => getEventListeners(signal, 'abort')).length

for (const kind of ['open', 'connect', 'lazy', 'shared'] as const) {
  test(`either signal ends a call, and neither keeps a listener: ${kind}`, async (t) => {
    const db = await openStore(t, kind)
    for (const ending of ['outer', 'inner', 'call'] as const) {
      const aborts = {
        outer: new AbortController(),
        inner: new AbortController(),
        call: new AbortController(),
      }
      const view = db.with({ signal: aborts.outer.signal }).with({ signal: aborts.inner.signal })
      const { signal } = aborts.call
      await view.put('k', 1, { signal })
      assert.equal(listenersOf(...Object.values(aborts)), 0)

      await db.lock(ending, { ttl: 3600 })
      const watch = view.watch({ prefix: 'other/', signal })
      await watch.next()
      const loading = Promise.withResolvers<void>()
      const load = (): Promise<never> => (loading.resolve(), new Promise(() => {}))
      const waits = [
        watch.next(),
        view.get('k', { consistency: 'eventual', minRevision: 1e9, timeoutMs: 600_000, signal }),
        view.lock(ending, { ttl: 3600, signal }),
        view.cache('pages').getOrSet(ending, load, { signal }),
      ]
      await loading.promise
      aborts[ending].abort(ending)
      const later = [
        view.put('k', 2, { signal }),
        view.txn((tx) => tx.put('k', 2), { signal }),
        view.entries({ signal }).next(),
        view.publish('news', 1, { signal }),
        view.cache('pages').delete('k', { signal }),
        view.limit('k', { limit: 1000, window: 60, reserve: 10, signal }),
      ]
      const aborted = { name: 'AbortError', cause: ending }
      await Promise.all([...waits, ...later].map((call, at) => assert.rejects(call, aborted, `call ${at}`)))
      await until('the signals have no listener', () => listenersOf(...Object.values(aborts)) === 0)
    }
  })
}

test("the signal of one caller's store does not end a stream that other callers share", async (t) => {
  const db = await openStore(t, 'open')
  const first = new AbortController()
  const view = db.with({ signal: first.signal })
  const held = await db.lock('a', { ttl: 3600, permits: 2 })
  await db.lock('a', { ttl: 3600, permits: 2 })
  const leaving = view.lock('a', { ttl: 3600, permits: 2 })
  const staying = db.lock('a', { ttl: 3600, permits: 2 }, () => 'held')
  const message = Promise.withResolvers<unknown>()
  await view.subscribe('news', () => {})
  await db.subscribe('news', message.resolve, { onError: message.reject })
  first.abort()
  await assert.rejects(leaving, { name: 'AbortError' })
  await Promise.all([held.release(), db.publish('news', 'late')])
  assert.deepEqual([await staying, await message.promise], ['held', 'late'])
})
