// What a client does when it is closed, and while its node is away or comes back changed.

import assert from 'node:assert/strict'
import { promises } from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { ConcordError } from '../../../core/errors.ts'
import { type MethodContext, definePlugin } from '../../../engine/plugin.ts'
import { type ConnectOptions, type Remote, connect } from '../../../runtime/index.ts'
import { KIND } from '../../../runtime/protocol/frames.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { fakeNode } from '../../support/endpoint.ts'
import { gc } from '../../support/garbage.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'
import { fails, outcome, rejection } from '../../support/outcome.ts'
import { until } from '../../support/until.ts'

const LONG = { timeoutMs: 60_000 }

async function clientOf(t: TestContext, dir: string | string[], options?: ConnectOptions): Promise<Remote> {
  const db = await connect(dir, { ...LONG, ...options })
  atEnd(t, () => db.close())
  return db
}

async function readToEnd(stream: AsyncIterable<unknown>): Promise<void> {
  for await (const record of stream) assert.ok(record)
}

for (const lazy of [false, true]) {
  const client = lazy ? 'a lazy client' : 'a client'

  test(`${client} finishes the calls that were made before close(), and refuses later ones`, async (t) => {
    const dir = await temporary(t)
    const node = await fileNode(t, dir, { plugins: { 'event-stream': true } })
    const db = await clientOf(t, join(dir, 'data'), { lazy, shutdownMs: 60_000 })
    const calls = Promise.all([
      ...Array.from({ length: 10 }, () => db.increment('visits', LONG)),
      db.txn(async (tx) => tx.put('copy', (await tx.get('none')) ?? 1), LONG),
    ])
    const watching = readToEnd(db.watch({ prefix: 'none/' }))
    const closed = db.close()
    await fails(db.put('late', 1), 'STOPPED')
    await closed
    assert.deepEqual(await node.getMany(['visits', 'copy', 'late']), [10, 1, undefined])
    await Promise.all([calls, watching])
  })

  test(`${client} uses a plugin that was turned on after its first connection`, async (t) => {
    const dir = await temporary(t)
    const previous = await fileNode(t, dir)
    const connected = async (): Promise<Remote> => {
      const db = await clientOf(t, join(dir, 'data'), { lazy })
      await db.ready()
      return db
    }
    const [a, b, c, d] = [await connected(), await connected(), await connected(), await connected()]
    const view = a.with(LONG)
    await fails(view.limit('login', { limit: 3, window: 60 }), 'PLUGIN_NOT_ENABLED')
    await previous.close()
    await fileNode(t, dir, { plugins: { coordination: true, query: true, compression: true } })
    // No other call has made these clients connect again.
    assert.equal((await view.limit('login', { limit: 3, window: 60 })).remaining, 2)
    assert.equal(await b.lock('job', LONG, () => 'held'), 'held')
    assert.deepEqual(await c.query({ prefix: 'none/' }).toArray(), [])
    await until('the option is known', () => d.put('k', 1, { compress: true }).catch(() => undefined))
  })

  test(`${client} keeps the order of writes while it connects to learn of a plugin`, async (t) => {
    const dir = await temporary(t)
    const previous = await fileNode(t, dir)
    const methods = { mark: ({ store }: MethodContext) => store.put('marked', 'first') }
    const marker = definePlugin({ name: 'marker', version: '1.0.0', apiVersion: 1, setup() {}, methods })
    const a = await clientOf(t, join(dir, 'data'), { lazy })
    const b = await clientOf(t, join(dir, 'data'), { lazy, use: [marker] })
    await Promise.all([a.ready(), b.ready()])
    await previous.close()
    const plugins = { query: true, marker: true }
    const node = await fileNode(t, dir, { use: [marker], plugins })
    await Promise.all([a.deleteWhere({ prefix: 'user/' }), a.put('user/1', 'later')])
    await Promise.all([(b as Remote & { mark(): Promise<unknown> }).mark(), b.put('marked', 'later')])
    assert.deepEqual(await node.getMany(['user/1', 'marked']), ['later', 'later'])
  })
}

test('watches that are opened between failing calls do not use up the connections of the node', async (t) => {
  const unready = definePlugin({
    name: 'unready',
    version: '1.0.0',
    apiVersion: 1,
    setup: () => undefined,
    operations: (operation) => ({
      unready: operation({
        summary: 'Fails as a node that cannot serve calls does',
        access: 'store',
        effect: 'read',
        run: () => Promise.reject(new ConcordError('NOT_READY', 'not now')),
      }),
    }),
  })
  const dir = await temporary(t)
  const plugins = { 'event-stream': true, unready: true }
  const node = await fileNode(t, dir, { use: [unready], plugins, limits: { connections: 8 } })
  // Only a client with a list of endpoints leaves a connection after such an error.
  const db = (await clientOf(t, [join(dir, 'data')])) as Remote & { unready(): Promise<never> }
  const seen: unknown[][] = Array.from({ length: 16 }, () => [])
  const watching: Promise<unknown>[] = []
  for (const [round, values] of seen.entries()) {
    const watch = async (): Promise<void> => {
      for await (const { changes } of db.watch({ key: 'round' }))
        values.push(...changes.map((change) => ('value' in change ? change.value : undefined)))
    }
    watching.push(watch())
    await db.put('round', round)
    await until('the new watch has got the write', () => values.length > 0)
    await fails(db.unready(), 'NOT_READY')
  }
  await node.put('round', seen.length)
  await until('all watches have got the last write', () => seen.every((one) => one.at(-1) === seen.length))
  const rounds = [...seen.keys(), seen.length]
  assert.deepEqual(
    seen,
    seen.map((_, first) => rounds.slice(first)),
  )
  await db.close()
  await Promise.all(watching)
})

test('a call does not fail by an attempt to connect that began before it', async (t) => {
  const dir = await temporary(t)
  const previous = await fileNode(t, dir)
  const db = await clientOf(t, join(dir, 'data'))
  await previous.close()
  await until('the client has no node', async () => (await rejection(db.get('k'))).code === 'CANNOT_CONNECT')
  // The next attempt finds no node, and reports that only after one has started.
  const [missed, started] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  const delayed = t.mock.method(promises, 'stat', async (path: string) => {
    delayed.mock.restore()
    syncBuiltinESMExports()
    missed.resolve()
    await started.promise
    return promises.stat(path)
  })
  syncBuiltinESMExports()
  const early = fails(db.get('k'), 'CANNOT_CONNECT')
  await missed.promise
  await (await fileNode(t, dir)).put('k', 1)
  const late = db.get('k')
  started.resolve()
  assert.equal((await Promise.all([late, early]))[0], 1)
})

test('close() does not wait for a node that is away', async (t) => {
  const dir = await temporary(t)
  const node = await fileNode(t, dir)
  const db = await clientOf(t, join(dir, 'data'), { lazy: true })
  await db.put('k', 1, LONG)
  await node.close()
  await fails(db.get('k', { timeoutMs: 20 }))
  stopSystemClock(t)
  const written = fails(db.put('k', 2, LONG), 'STOPPED')
  await db.close()
  assert.equal((await written).outcome, 'not-applied')
})

test('calls that have failed keep no memory while the node sends no hello', async (t) => {
  const hello = Promise.withResolvers<void>()
  let dials = 0
  const dir = await fakeNode(
    t,
    (_request, end) => end(),
    async () => (dials++ === 0 ? undefined : hello.promise),
  )
  const db = await clientOf(t, dir)
  await fails(db.get('k'), 'CONNECTION_LOST')
  const failed = async (): Promise<WeakRef<object>> => {
    const { signal } = new AbortController()
    await fails(db.get('k', { timeoutMs: 5, signal }), 'CANNOT_CONNECT')
    return new WeakRef(signal)
  }
  const signal = await failed()
  await failed()
  await until('the call is collected', async () => {
    await new Promise(setImmediate)
    gc()
    return signal.deref() === undefined
  })
})

test('a node that hangs is sent one window of requests, and further ones when it answers again', async (t) => {
  const clock = stopSystemClock(t)
  let requests = 0
  let wake = (): void => {}
  let isAwake = false
  const dir = await fakeNode(t, ({ kind, id }, _end, say) => {
    if (kind !== KIND.request) return
    wake = () => say({ kind: KIND.answer, id, head: { revision: 1 } })
    if (isAwake) wake()
    else requests++
  })
  const db = await clientOf(t, dir, { shutdownMs: 0 })
  const value = 'x'.repeat(2 ** 19)
  const errors = []
  for (let calls = 1; calls <= 20; calls++) {
    const call = outcome(db.put('k', value, { timeoutMs: 100 }))
    await until('the request arrives', () => requests >= Math.min(calls, 16))
    await clock.advance(100)
    errors.push(await until('the call fails', () => call.error))
  }
  assert.deepEqual([requests, errors.at(-1)!.code, errors.at(-1)!.outcome], [16, 'TIMEOUT', 'not-applied'])
  const written = db.put('k', 1)
  isAwake = true
  wake()
  await written
})
