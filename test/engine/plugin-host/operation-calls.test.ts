// How calls of operations end: when they take too long, are aborted or fail, or when the node closes; and the
// events that listeners get.

import assert from 'node:assert/strict'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { describe, test, type TestContext } from 'node:test'
import type { Kv } from '../../../engine/calls/store/kv.ts'
import { CallEvents } from '../../../engine/calls/store/call-events.ts'
import { cuttableProxy } from '../../plugins/http/proxies.ts'
import { AbortError, type Concord, ConcordError, connect } from '../../../runtime/index.ts'
import { definePlugin, type OperationCall, type TelemetryEvents } from '../../../engine/plugin.ts'
import { CONTEXT } from '../../../engine/calls/store/internal.ts'
import { authorizeAction } from '../../../engine/calls/store/other-actions.ts'
import { systemPorts } from '../../../runtime/system/system-ports.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { rejection } from '../../support/outcome.ts'
import { all, call, declared, nodeWith, pluginOf } from './surfaces.ts'

/** A `run` that ends when its signal aborts, or never, and the reason of that signal. */
function endless(isObedient = false) {
  const { promise: reason, resolve } = Promise.withResolvers<unknown>()
  const { promise: begun, resolve: begin } = Promise.withResolvers<void>()
  const run = ({ signal }: OperationCall): Promise<never> => {
    begin()
    return new Promise((_, reject) =>
      signal.addEventListener('abort', () => {
        resolve(signal.reason)
        if (isObedient) reject(signal.reason as Error)
      }),
    )
  }
  return { run, reason, begun }
}

const failure = async (promise: Promise<unknown>): Promise<object> => {
  const { code, outcome } = (await rejection(promise)) as ConcordError
  return { code, outcome }
}

describe('an operation that does not end', () => {
  for (const [effect, outcome] of [
    ['read', 'not-applied'],
    ['write', 'unknown'],
  ] as const) {
    test(`rejects 100 ms after its deadline: ${effect}`, async (t) => {
      const clock = stopSystemClock(t)
      const { run, reason, begun } = endless()
      const db = await nodeWith(t, { hang: declared({ effect, run }) })
      const hanging = rejection(call(db, 'hang', { timeoutMs: 20 }))
      await begun
      await clock.advance(20 + 100)
      const error = await hanging
      assert.match(error.message, /^hang has not ended in time/)
      assert.deepEqual(await failure(Promise.reject(error)), { code: 'TIMEOUT', outcome })
      assert.equal(await reason, error.cause ?? error)
    })

    test(`rejects when its caller aborts: ${effect}`, async (t) => {
      for (const isObedient of [false, true]) {
        const { run, reason, begun } = endless(isObedient)
        const db = await nodeWith(t, { hang: declared({ effect, run }) })
        const caller = new AbortController()
        const result = rejection(call(db, 'hang', { signal: caller.signal }))
        await begun
        const why = new Error('enough')
        caller.abort(why)
        const error = await result
        assert.ok(error instanceof AbortError, String(error))
        assert.deepEqual([error.cause, error.outcome, await reason], [why, outcome, why])
      }
    })

    test(`rejects when the node closes, after shutdownMs: ${effect}`, async (t) => {
      for (const isObedient of [false, true]) {
        const { run, reason, begun } = endless(isObedient)
        const db = await nodeWith(t, { hang: declared({ effect, run }) }, { shutdownMs: 10 })
        const result = failure(call(db, 'hang'))
        await begun
        await db.close()
        assert.deepEqual(await result, { code: 'STOPPED', outcome })
        assert.equal(((await reason) as ConcordError).code, 'STOPPED')
        assert.deepEqual(await failure(call(db, 'hang')), { code: 'STOPPED', outcome: 'not-applied' })
      }
    })
  }

  test('is notified when a client aborts, and when it has disconnected', async (t) => {
    const runs = [endless(), endless()]
    let at = 0
    const sample = pluginOf({ hang: declared({ run: (given: OperationCall) => runs[at++]!.run(given) }) })
    const dir = await temporary(t)
    const node = await fileNode(t, dir, { use: [sample], plugins: { sample: true } } as never)
    const db = await connect(`${dir}/data`, { shutdownMs: 0 })
    const caller = new AbortController()
    const given = rejection(call(db, 'hang', { signal: caller.signal }))
    await runs[0]!.begun
    caller.abort()
    assert.ok((await given) instanceof AbortError)
    await runs[0]!.reason
    const lost = rejection(call(db, 'hang'))
    await runs[1]!.begun
    await db.close()
    assert.equal((await lost).code, 'CONNECTION_LOST')
    await runs[1]!.reason
    await node.close()
  })
})

describe('an operation that fails', () => {
  test('names plugin and operation, unless it throws a ConcordError itself', async (t) => {
    const refusal = new ConcordError('CHANGE_REFUSED', 'sold out', { details: { left: 0 } })
    const db = await nodeWith(t, {
      breaks: declared({
        run: () => {
          throw new TypeError('no such thing')
        },
      }),
      'writes.badly': declared({ effect: 'write', run: () => Promise.reject(new Error('half way')) }),
      refuses: declared({ effect: 'write', run: () => Promise.reject(refusal) }),
    })
    const broken = (await rejection(call(db, 'breaks'))) as ConcordError
    assert.equal(broken.message, 'plugin "sample": breaks failed: no such thing')
    assert.deepEqual(
      [broken.code, broken.outcome, broken.details, broken.cause instanceof TypeError],
      ['PLUGIN_FAILED', 'not-applied', { plugin: 'sample', operation: 'breaks' }, true],
    )
    assert.deepEqual(await failure(call(db, 'writes.badly')), { code: 'PLUGIN_FAILED', outcome: 'unknown' })
    assert.equal(await rejection(call(db, 'refuses')), refusal)
  })

  test('after a write has an unknown outcome, not the outcome not-applied', async (t) => {
    const refused = (): Promise<never> => Promise.reject(new ConcordError('NO_LEADER', 'for a test'))
    const db = await nodeWith(t, {
      first: declared({ effect: 'write', run: refused }),
      second: declared({
        effect: 'write',
        run: async ({ store }: OperationCall) => {
          await store.with({}).increment('n')
          return refused()
        },
      }),
      nested: declared({
        effect: 'write',
        run: async ({ store }: OperationCall) => {
          await call(store, 'adds')
          return refused()
        },
      }),
      adds: declared({ effect: 'write', run: ({ store }: OperationCall) => store.put('k', 1) }),
      served: declared({
        effect: 'write',
        run: async ({ store }: OperationCall) => {
          await call(store, 'changes')
          return refused()
        },
      }),
      // Through the service of its plugin, whose writes the host does not see.
      changes: declared({ effect: 'write' }),
      reads: declared({
        effect: 'write',
        run: async ({ store }: OperationCall) => {
          await store.get('k')
          return refused()
        },
      }),
    })
    const outcomes: Record<string, unknown> = {}
    for (const name of ['first', 'reads', 'second', 'nested', 'served']) {
      const { code, outcome } = (await rejection(call(db, name))) as ConcordError
      assert.equal(code, 'NO_LEADER')
      outcomes[name] = outcome
    }
    assert.deepEqual(outcomes, {
      first: 'not-applied',
      reads: 'not-applied',
      second: 'unknown',
      nested: 'unknown',
      served: 'unknown',
    })
  })
})

type Finished = TelemetryEvents['call.finished']

describe('a client of several endpoints', () => {
  for (const requestId of ['once', undefined]) {
    test(`repeats a call ${requestId === undefined ? 'without' : 'with'} a request id: ${requestId !== undefined}`, async (t) => {
      let runs = 0
      const begun = Promise.withResolvers<void>()
      const add = declared({
        effect: 'write',
        requestId: true,
        run: async ({ store, requestId: id }: OperationCall) => {
          const done = await store.increment('n', { requestId: id })
          if (++runs > 1) return done
          begun.resolve()
          return new Promise(() => undefined)
        },
      })
      const db = await nodeWith(t, { add }, { plugins: { http: { port: 0 } } })
      const { url } = db.plugin('http')
      const first = await cuttableProxy(t, url!)
      const remote = await connect([first.url, url!])
      atEnd(t, () => remote.close())
      const called = call(remote, 'add', { requestId })
      const ended = called.then(
        () => 'OK',
        ({ code, outcome }: ConcordError) => `${code} ${outcome}`,
      )
      await begun.promise
      first.cut()
      assert.equal(await ended, requestId === undefined ? 'CONNECTION_LOST unknown' : 'OK')
      assert.deepEqual([runs, await db.get('n')], [requestId === undefined ? 1 : 2, 1])
    })
  }
})

describe('the events of calls', () => {
  /** A node, and a plugin that records these events. */
  async function heardOn(
    t: TestContext,
    names: readonly string[],
    operations: Readonly<Record<string, object>> = {},
    plugins: object = {},
  ): Promise<{ db: Concord; heard: [string, Record<string, unknown>][] }> {
    const heard: [string, Record<string, unknown>][] = []
    const ear = definePlugin({
      name: 'ear',
      version: '1.0.0',
      apiVersion: 1,
      setup(ctx) {
        for (const name of names)
          ctx.telemetry.on(name as 'call.started', (event) => void heard.push([name, { ...event }]))
      },
    })
    const config = { use: [ear], plugins: { ear: true, ...plugins } } as never
    const db = await nodeWith(t, operations, config)
    heard.length = 0
    return { db, heard }
  }

  test('come in pairs, for the store, the cluster and plugins, refusals included', async (t) => {
    const { db, heard } = await heardOn(t, ['call.started', 'call.finished'], {
      greet: declared({ effect: 'write', run: ({ store }: OperationCall) => store.put('greeted', 1) }),
      reads: declared({ run: ({ store }: OperationCall) => store.get('a') }),
      fail: declared({ run: () => Promise.reject(new Error('x')) }),
      count: declared({
        stream: true,
        async *run() {
          yield* [1, 2, 3]
        },
      }),
    })
    await db.put('a', { revision: 99 })
    await db.get('a')
    await db.getEntry('a')
    await call(db, 'reads')
    await db.delete('a')
    await db.txn(async (tx) => {
      tx.put('b', 1)
      return { revision: 99 }
    })
    await all(db.entries())
    await db.cluster.status()
    await rejection(db.put('', 1))
    await rejection(db.cluster.removeMember('n9'))
    await call(db, 'greet')
    await rejection(call(db, 'greet', { wrong: 1 }))
    await rejection(call(db, 'fail'))
    for await (const _ of call(db, 'count') as unknown as AsyncIterable<number>) break
    await all(call(db, 'count') as unknown as AsyncIterable<number>)

    const started = heard.flatMap(([name, event]) => (name === 'call.started' ? [event] : []))
    const finished = heard.flatMap(([name, event]) =>
      name === 'call.finished' ? [event as unknown as Finished] : [],
    )
    assert.equal(new Set(started.map((event) => event['call'])).size, started.length)
    assert.deepEqual(
      finished
        .map(({ call: id, operation, caller }) => ({ call: id, operation, caller }))
        .toSorted((a, b) => a.call - b.call),
      started,
    )
    assert.deepEqual(
      finished.map(({ operation, caller, code, revision, records }) =>
        [operation, caller, code, revision, records].filter((one) => one !== undefined).join(' '),
      ),
      [
        'put application OK 1',
        'get application OK',
        'getEntry application OK 1',
        'get application OK',
        'reads application OK',
        'delete application OK 2',
        'txn application OK 3',
        'entries application OK 3 1',
        'cluster.status application OK',
        'put application INVALID_KEY',
        'cluster.removeMember application INVALID_ARGUMENT',
        'put application OK 4',
        'greet application OK 4',
        'greet application INVALID_ARGUMENT',
        'fail application PLUGIN_FAILED',
        'count application OK 1',
        'count application OK 3',
      ],
    )
    assert.ok(finished.every(({ durationMs }) => durationMs >= 0))
  })

  test('have the consistency of reads, and whether a write had a ttl', async (t) => {
    const { db, heard } = await heardOn(t, ['call.finished'], {})
    await db.put('a', 1, { ttl: 5 })
    await db.put('a', 1)
    await db.get('a')
    await db.getMany(['a'], { consistency: 'eventual' })
    await all(db.entries({ consistency: 'strong' }))
    await rejection(db.get('a', { consistency: 'sk_secret' as never }))
    await db.delete('a')
    assert.deepEqual(
      heard.map(([, { operation, consistency, hasTtl }]) => [operation, consistency, hasTtl]),
      [
        ['put', undefined, true],
        ['put', undefined, false],
        ['get', 'leader', undefined],
        ['getMany', 'eventual', undefined],
        ['entries', 'strong', undefined],
        ['get', undefined, undefined],
        ['delete', undefined, undefined],
      ],
    )
  })

  test('have the caller, also for a refused call', async (t) => {
    const operations = {
      greet: declared({ access: [{ permission: 'write', key: 'greeted' }], effect: 'write' }),
      look: declared({ access: 'store' }),
    }
    const { db, heard } = await heardOn(t, ['call.finished'], operations, { auth: true })
    const authorize = (node: Concord, by: string): Promise<unknown> =>
      authorizeAction((node as unknown as Kv)[CONTEXT], 'GET /things', [{ permission: 'admin' }], {
        token: by,
      })
    const { token } = await db.plugin('auth').bootstrap()
    const { token: weak, id } = await db.tokens.create({ name: 'weak', token })
    heard.length = 0
    await call(db.with({ token }), 'greet')
    await rejection(call(db.with({ token: weak }), 'greet'))
    await rejection(db.with({ token: weak }).get('k'))
    await rejection(call(db.with({ token: '' }), 'greet'))
    await rejection(authorize(db, weak))
    await call(db.with({ token: weak }), 'look')
    await rejection(
      db
        .with({ token: weak })
        .entries({ prefix: 5 as never })
        .next(),
    )
    const said = heard.map(([, event]) => [event['operation'], event['code'], event['actor']])
    assert.match(String(said[0]![2]), /^token:/)
    assert.deepEqual(said.slice(1), [
      ['greet', 'FORBIDDEN', `token:${id}`],
      ['get', 'FORBIDDEN', `token:${id}`],
      ['greet', 'UNAUTHORIZED', undefined],
      ['GET /things', 'FORBIDDEN', `token:${id}`],
      ['look', 'OK', `token:${id}`],
      ['entries', 'INVALID_OPTION', `token:${id}`],
    ])
  })

  test('have the keys, the other targets of the call, and the operation that made it', async (t) => {
    const operations = {
      greet: declared({
        input: { who: { type: 'string' }, said: { type: 'string' } },
        target: ['who'],
        effect: 'write',
        run: ({ store }: OperationCall) => store.put('greeted', 1),
      }),
    }
    const { db, heard } = await heardOn(t, ['call.finished'], operations)
    await db.putMany([
      { key: 'a', value: 'secret' },
      { key: 'b', value: 1 },
    ])
    await db.deleteMany(['a', 'b'])
    await db.txn(async (tx) => {
      tx.put('c', 1)
      tx.delete('d')
    })
    await db.txn({ compare: [{ key: 'e', revision: 0 }], success: [{ op: 'put', key: 'f', value: 1 }] })
    await rejection(db.put('g', () => undefined))
    await rejection(db.delete(7 as never))
    await rejection(db.putMany('h' as never))
    await rejection(db.cluster.removeMember('n9'))
    await call(db, 'greet', { who: 'ada', said: 'secret' })
    const said = heard.map(([, event]) => {
      const { operation, effect, keys, target, within, outcome, revision } = event as unknown as Finished
      return [operation, effect, keys?.toString(), target, within, outcome, revision]
        .map((one) => one ?? '-')
        .join(' ')
    })
    assert.deepEqual(said, [
      'putMany write a,b - - - 1',
      'deleteMany write a,b - - - 2',
      'txn write c,d - - - 3',
      'txn write f - - - 4',
      'put write g - - not-applied -',
      'delete write - - - not-applied -',
      'putMany write - - - not-applied -',
      'cluster.removeMember cluster - n9 - not-applied -',
      'put write greeted - greet - 5',
      'greet write - ada - - 5',
    ])
    assert.doesNotMatch(JSON.stringify(heard), /secret/)
  })

  test('are not created without listeners', async (t) => {
    const begin = t.mock.method(CallEvents.prototype, 'start')
    const db = await nodeWith(t, { greet: declared({}) })
    const calls = async (): Promise<void> => {
      await db.put('a', 1)
      await db.get('a')
      await db.txn(async (tx) => tx.get('a'))
      await all(db.entries())
      await call(db, 'greet')
    }
    await calls()
    assert.equal(begin.mock.callCount(), 0)
    const hear = (): void => undefined
    subscribe('concord.call.finished', hear)
    t.after(() => unsubscribe('concord.call.finished', hear))
    await calls()
    assert.equal(begin.mock.callCount(), 5)
  })

  test('do not change the events of single calls', async (t) => {
    const { db, heard } = await heardOn(t, ['api.put', 'api.get'])
    await db.put('a', 1, { ttl: 5 })
    await db.get('a')
    const { durationMs, ...put } = heard[0]![1]
    assert.equal(typeof durationMs, 'number')
    assert.deepEqual(put, { key: 'a', hasTtl: true, compressed: false, result: 'ok' })
    assert.deepEqual(
      heard.map(([name]) => name),
      ['api.put', 'api.get'],
    )
  })
})

test("the calls of an operation get at most its caller's timeoutMs, even if the process pauses while it checks the call", async (t) => {
  const timeouts: number[] = []
  const watcher = definePlugin({
    name: 'watcher',
    version: '1.0.0',
    apiVersion: 1,
    setup({ hooks }) {
      hooks.authorize.tap(({ options }) => void timeouts.push(options.timeoutMs!))
    },
  })
  const peek = declared({ access: 'store', run: ({ store }: OperationCall) => store.get('a') })
  const db = await nodeWith(t, { peek }, { use: [watcher], plugins: { watcher: true } as never })
  let nowMs = systemPorts.clock.monotonicMs()
  const pausing = t.mock.method(systemPorts.clock, 'monotonicMs', () => (nowMs += 5))
  const peeked = call(db, 'peek', { timeoutMs: 60_000 })
  pausing.mock.restore()
  await peeked
  assert.ok(timeouts.length > 0 && timeouts.every((ms) => ms <= 60_000), timeouts.join())
})
