/**
 * Tracers: the calls that they follow, the context in which calls run, and the trace that a write carries.
 */
import assert from 'node:assert/strict'
import { AsyncLocalStorage } from 'node:async_hooks'
import { type TestContext, test } from 'node:test'
import {
  type Context,
  type TelemetryEvents,
  type Tracer,
  definePlugin,
  operation,
} from '../../../engine/plugin.ts'
import { type Concord, open } from '../../../runtime/index.ts'
import { gc } from '../../support/garbage.ts'
import { atEnd, memoryNode } from '../../support/node.ts'
import { rejection } from '../../support/outcome.ts'

const storage = new AsyncLocalStorage<string>()

interface Followed {
  readonly operation: string
  readonly inside: string | undefined
  /** The context in which it began. */
  readonly during: string | undefined
  how?: TelemetryEvents['call.finished']
}

/** Follows every call but `get`, and numbers them. */
function tracer(followed: Followed[]): Tracer {
  return {
    call(name, _caller, inside) {
      if (name === 'get') return undefined
      const one: Followed = { operation: name, inside, during: storage.getStore() }
      const id = `call-${followed.push(one)}`
      return { run: (work) => storage.run(id, work), ended: (how) => void (one.how = how) }
    },
    request: () => undefined,
    logFields: () => undefined,
  }
}

const twice = operation({
  summary: 'Two writes.',
  input: { key: { type: 'string', description: 'Whose.' } },
  access: [],
  effect: 'write',
  touches: ({ key }) => [{ key }],
  run: async (call, { key }: { key: string }) => {
    await call.store.put(key, 1)
    return call.store.put(key, 2)
  },
})

async function nodeWith(t: TestContext, setup: (ctx: Context) => void) {
  const follower = definePlugin({
    name: 'follower',
    version: '1.0.0',
    apiVersion: 1,
    operations: { twice },
    setup,
  })
  const db = await memoryNode(t, { use: [follower], plugins: { follower: true } } as never)
  return db as Concord & { twice(input: object): Promise<unknown> }
}

async function followedNode(t: TestContext, followed: Followed[]) {
  const db = await nodeWith(t, (ctx) => {
    ctx.telemetry.trace(tracer(followed))
    assert.throws(() => ctx.telemetry.trace(tracer(followed)), { code: 'PLUGIN_INVALID' })
  })
  followed.length = 0
  return db
}

const TRACE = '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01'

/** Gives the same trace to all calls but those of one operation. */
const sameTrace = (untraced: string): Tracer => ({
  call: (name) =>
    name === untraced ? undefined : { trace: TRACE, run: (work) => work(), ended: () => undefined },
  request: () => undefined,
  logFields: () => undefined,
})

test('a tracer gets the result of each call that it follows, refused ones included, and never a value', async (t) => {
  const followed: Followed[] = []
  const db = await followedNode(t, followed)
  const { revision } = await db.put('a', 'CANARY', { ttl: 60 })
  await db.getEntry('a')
  await db.get('a')
  await rejection(db.put('', 'CANARY'))
  for await (const entry of db.entries()) assert.equal(entry.key, 'a')
  const ends = followed.map(({ how }) => [how?.operation, how?.code, how?.keys, how?.hasTtl, how?.revision])
  assert.deepEqual(ends, [
    ['put', 'OK', 'a', true, revision],
    ['getEntry', 'OK', 'a', undefined, revision],
    ['put', 'INVALID_KEY', '', false, undefined],
    ['entries', 'OK', undefined, undefined, revision],
  ])
  assert.doesNotMatch(JSON.stringify(followed), /CANARY/)
})

test('calls that an operation of a plugin makes run in the context of that operation', async (t) => {
  const followed: Followed[] = []
  const db = await followedNode(t, followed)
  await storage.run('request', () => db.twice({ key: 'a' }))
  assert.deepEqual(
    followed.map(({ operation: name, inside, during }) => [name, inside, during]),
    [
      ['twice', undefined, 'request'],
      ['put', 'twice', 'call-1'],
      ['put', 'twice', 'call-1'],
    ],
  )
})

test('call events carry trace, target, record count and parent operation', async (t) => {
  const events: TelemetryEvents['call.finished'][] = []
  const db = await nodeWith(t, (ctx) => {
    ctx.telemetry.trace(sameTrace('get'))
    ctx.telemetry.on('call.finished', (event) => void events.push(event))
  })
  events.length = 0
  await db.get('a')
  await db.twice({ key: 'a' })
  for await (const entry of db.entries()) assert.equal(entry.key, 'a')
  await rejection(db.cluster.removeMember('n9'))
  assert.deepEqual(
    events.map((event) => [
      event.operation,
      event.trace,
      event.within,
      event.target,
      event.records,
      event.outcome,
    ]),
    [
      ['get', undefined, undefined, undefined, undefined, undefined],
      ['put', TRACE, 'twice', undefined, undefined, undefined],
      ['put', TRACE, 'twice', undefined, undefined, undefined],
      ['twice', TRACE, undefined, undefined, undefined, undefined],
      ['entries', TRACE, undefined, undefined, 1, undefined],
      ['cluster.removeMember', TRACE, undefined, 'n9', undefined, 'not-applied'],
    ],
  )
})

test('changes carry the trace that the tracer returns, unless a tap returns another', async (t) => {
  const changes: (readonly [string, string | undefined])[] = []
  const db = await nodeWith(t, (ctx) => {
    ctx.telemetry.trace(sameTrace('touch'))
    ctx.hooks.trace.tap(({ operation: name }) => (name === 'increment' ? 'of the tap' : undefined))
    ctx.hooks.applied.tap((batch) => {
      for (const { key, trace } of batch.changes) changes.push([key, trace])
    })
  })
  await db.put('put', 1)
  await db.txn(async (tx) => tx.put('txn', (await tx.get<number>('put'))!))
  await db.increment('increment')
  await db.touch('put', 60)
  assert.deepEqual(changes, [
    ['put', TRACE],
    ['txn', TRACE],
    ['increment', 'of the tap'],
    ['put', undefined],
  ])
})

test('open() does not retain the AsyncLocalStorage context', async (t) => {
  const requests = new AsyncLocalStorage<object>()
  const kept: WeakRef<object>[] = []
  const during = async <R>(work: () => Promise<R>): Promise<R> => {
    const stored = { session: 'of the request' }
    kept.push(new WeakRef(stored))
    return requests.run(stored, work)
  }
  const db = await during(() => open({ storage: 'memory', log: { level: 'silent' } }))
  atEnd(t, () => db.close())
  await during(() => db.put('a', 1, { ttl: 1000 }))
  await during(() => db.txn(async (tx) => tx.put('a', (await tx.get<number>('a'))!)))
  while (kept.some((each) => each.deref() !== undefined)) {
    await new Promise((resolve) => setImmediate(resolve))
    gc()
  }
  assert.equal(await db.get('a'), 1)
})
