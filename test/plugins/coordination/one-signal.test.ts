/** An application gives one signal to everything that it does with a store. */
import assert from 'node:assert/strict'
import { getEventListeners } from 'node:events'
import { join } from 'node:path'
import { test } from 'node:test'
import { connect, open, type Store } from '../../../runtime/index.ts'
import { untilFreed } from '../../support/garbage.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'
import { noteWarnings } from '../../support/warnings.ts'

const plugins = { 'event-stream': true, coordination: true } as const
const common = { plugins, log: { level: 'silent' } } as const

/** Starts more than ten of each kind, which is where Node.js would warn. Returns what ends only with the store. */
async function use(db: Store, signal: AbortSignal): Promise<{ readonly ended: Promise<unknown> }> {
  const pending: Promise<unknown>[] = []
  const one = async (_: unknown, at: number): Promise<void> => {
    const name = `name-${at}`
    await db.put(name, at, { signal })
    await db.with({ signal }).get(name)
    await db.mirror({ prefix: 'flags/', signal })
    await db.elect(name, { signal })
    await db.observeLeader(name, { signal })
    await db.schedule(name, '0 0 1 1 *', () => undefined, { signal })
    await db.register(name, { address: 'api:80', signal })
    const watch = db.watch({ prefix: 'other/', signal })
    await watch.next()
    pending.push(Promise.allSettled([db.lock('held', { signal }), watch.next()]))
  }
  await db.lock('held', { signal })
  await Promise.all(Array.from({ length: 12 }, one))
  return { ended: Promise.all(pending) }
}

for (const kind of ['open', 'connect', 'shared'] as const) {
  test(`a signal has one listener for all its uses, and keeps nothing of a closed store: ${kind}`, async (t) => {
    const warnings = noteWarnings(t)
    const root = await temporary(t)
    const dir = join(root, 'data')
    if (kind === 'connect') await fileNode(t, root, common)
    const { signal } = new AbortController()
    const useAndClose = async (): Promise<WeakRef<object>> => {
      const db = await (kind === 'connect'
        ? connect(dir)
        : open({ ...common, storage: { dir }, shared: kind === 'shared' }))
      const store = new WeakRef(db)
      atEnd(t, closing(store))
      const { ended } = await use(db, signal)
      assert.equal(getEventListeners(signal, 'abort').length, 1)
      await db.close()
      await ended
      return store
    }
    await untilFreed({ store: await useAndClose() })
    assert.deepEqual(getEventListeners(signal, 'abort'), [])
    assert.deepEqual(await warnings(), [])
  })
}

/** Outside of the test, whose closures would keep the store. */
const closing = (store: WeakRef<{ close(): Promise<void> }>) => async () => store.deref()?.close()
