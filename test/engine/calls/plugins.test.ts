/** Plugins on a running node: commands in the log, keys in spaces of their own, and draining at close. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { type ConcordError, type Config, type Store, connect, open } from '../../../runtime/index.ts'
import { type Context, definePlugin } from '../../../engine/plugin.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { unlookable } from '../plugin-host/host-fixture.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { until } from '../../support/until.ts'
import { fileNode, memoryNode, temporary } from '../../support/node.ts'
import { rejection } from '../../support/outcome.ts'
import { inShell } from '../../../core/base/hints.ts'

/** Counts in its slice, and keeps a note in its space. */
const counter = (version = 1) =>
  definePlugin({
    name: 'counter',
    version: '1.0.0',
    apiVersion: 1,
    slice: {
      version,
      apply(space, command: { add: number }, meta) {
        const sum = (space.get<number>('sum') ?? 0) + command.add
        space.put('sum', sum)
        return { sum, at: meta.index, by: version }
      },
    },
    setup(ctx) {
      return {
        add: (add: number) => ctx.slice.propose({ add }),
        note: (text: string) => ctx.space.put('note', text, { ttl: 1000 }),
        notes: async () => [await ctx.space.get('note'), ctx.space.local.get('sum')],
      }
    },
  })

const withPlugin = (definition: object, rest: Config = {}): Config =>
  ({ ...rest, use: [definition], plugins: { counter: true } }) as never

const withSetup = (setup: (ctx: Context) => unknown, rest?: Config): Config =>
  withPlugin(definePlugin({ name: 'counter', version: '1.0.0', apiVersion: 1, setup }), rest)

interface Counter {
  add(n: number): Promise<{ sum: number; at: number; by: number }>
  note(text: string): Promise<unknown>
  notes(): Promise<unknown[]>
}

test('the commands of a slice go through the log, and their effects survive a restart and a snapshot', async (t) => {
  const dir = await temporary(t)
  const before = await fileNode(t, dir, withPlugin(counter()))
  const service = before.plugin('counter' as never) as Counter
  assert.equal((await service.add(2)).sum, 2)
  assert.equal((await service.add(3)).sum, 5)
  await service.note('kept')
  await before.cluster.snapshot()
  await service.add(10)
  assert.deepEqual(await service.notes(), ['kept', 15])
  assert.equal(await before.get('sum'), undefined, 'no key of the users')
  await before.close()
  const after = await fileNode(t, dir, withPlugin(counter()))
  const again = after.plugin('counter' as never) as Counter
  assert.deepEqual(await again.notes(), ['kept', 15])
  assert.equal((await again.add(1)).sum, 16)
})

test('a node without a slice that the state contains refuses to start, and names the slice', async (t) => {
  const dir = await temporary(t)
  const before = await fileNode(t, dir, withPlugin(counter(2)))
  await (before.plugin('counter' as never) as Counter).add(1)
  await before.cluster.snapshot()
  await before.close()
  const without = await rejection(fileNode(t, dir))
  assert.equal((without as ConcordError).code, 'SLICE_MISSING')
  assert.match(without.message, /needs the plugin "counter".*Turn the plugin on, /)
  assert.ok(
    without.message.includes(
      `"npx --no-install concord-kv plugin retire counter --data ${inShell(join(dir, 'data'))}"`,
    ),
    without.message,
  )
  const older = await rejection(fileNode(t, dir, withPlugin(counter(1))))
  assert.match(older.message, /counter/)
  const newer = await fileNode(t, dir, withPlugin(counter(3)))
  assert.equal((await (newer.plugin('counter' as never) as Counter).add(1)).sum, 2)
})

test('a node without a slice that only the log contains refuses to start as well', async (t) => {
  const dir = await temporary(t)
  const before = await fileNode(t, dir, withPlugin(counter()))
  await (before.plugin('counter' as never) as Counter).add(1)
  await before.close()
  const without = await rejection(fileNode(t, dir))
  assert.equal((without as ConcordError).code, 'SLICE_MISSING')
  assert.match(without.message, /counter/)
  const back = await fileNode(t, dir, withPlugin(counter()))
  assert.equal((await (back.plugin('counter' as never) as Counter).add(1)).sum, 2, 'the state is unchanged')
})

test('a command after retirement is refused; a retry reactivates the slice', async (t) => {
  const db = await memoryNode(t, withPlugin(counter()))
  const service = db.plugin('counter' as never) as Counter
  await service.add(1)
  const retired = db.cluster.retire('counter')
  const late = (await rejection(service.add(5))) as ConcordError
  assert.equal((await retired).retired, true)
  assert.deepEqual([late.code, late.outcome, late.retryable], ['SLICE_MISSING', 'not-applied', true])
  assert.match(
    late.message,
    /plugin "counter".*retired.*nothing was applied.*call again.*npx --no-install concord-kv plugin retire counter/is,
  )
  assert.equal(late.details?.['plugin'], 'counter')
  assert.equal((await service.add(5)).sum, 6, 'the advice in the message works')
})

test('a plugin can write while the node closes, an application cannot', async (t) => {
  const seen: unknown[] = []
  const last = definePlugin({
    name: 'last',
    version: '1.0.0',
    apiVersion: 1,
    setup(ctx) {
      ctx.onDrain(async () => {
        seen.push(await ctx.store.put('last', 'words'))
      })
    },
  })
  const db = await memoryNode(t, { use: [last], plugins: { last: true } } as never)
  const closing = db.close()
  assert.equal((await rejection(db.put('late', 1))).code, 'STOPPED')
  await closing
  assert.equal(seen.length, 1)
})

test('H67: an observing tap that throws a value which cannot be inspected affects neither the write nor the node', async (t) => {
  const odd = definePlugin({
    name: 'counter',
    version: '1.0.0',
    apiVersion: 1,
    setup: (ctx) => {
      ctx.telemetry.on('plugin.failed', ({ message }) => void messages.push(message))
      ctx.hooks.applied.tap(() => {
        throw unlookable()
      })
    },
  })
  const messages: string[] = []
  const db = await memoryNode(t, withPlugin(odd))
  assert.deepEqual(await db.put('k', 1), { revision: 1 })
  assert.deepEqual(await db.put('k', 2), { revision: 2 })
  assert.ok(messages.includes('an error that cannot be read'))
})

test('an asynchronous tap delays only its own call', async (t) => {
  let letGo!: () => void
  const gate = new Promise<void>((resolve) => {
    letGo = resolve
  })
  const slow = definePlugin({
    name: 'slow',
    version: '1.0.0',
    apiVersion: 1,
    setup(ctx) {
      ctx.hooks.write.tap((request) =>
        request.writes.some(({ key }) => key === 'slow') ? gate.then(() => undefined) : undefined,
      )
    },
  })
  const db = await memoryNode(t, { use: [slow], plugins: { slow: true } } as never)
  const order: string[] = []
  const held = db.put('slow', 1).then(() => order.push('slow'))
  await db.put('quick', 1).then(() => order.push('quick'))
  letGo()
  await held
  assert.deepEqual(order, ['quick', 'slow'])
})

test('writes delayed by a tap keep per-key order despite timeouts', async (t) => {
  const gates = new Map<unknown, () => void>()
  const slow = definePlugin({
    name: 'slow',
    version: '1.0.0',
    apiVersion: 1,
    setup(ctx) {
      ctx.hooks.write.tap(({ writes: [write] }) => {
        const value = write?.op === 'put' ? write.value : undefined
        return typeof value === 'string' ? new Promise<void>((go) => gates.set(value, go)) : undefined
      })
    },
  })
  const clock = stopSystemClock(t)
  const db = await memoryNode(t, { use: [slow], plugins: { slow: true } } as never)
  const first = db.put('k', 'first')
  const second = db.put('k', 'second')
  const gaveUp = rejection(db.put('k', 'never', { timeoutMs: 20 }))
  const both = db.putMany([
    { key: 'k', value: 3 },
    { key: 'other', value: 3 },
  ])
  const last = db.put('other', 4)
  gates.get('second')?.()
  await clock.advance(1000)
  assert.equal((await gaveUp).code, 'TIMEOUT')
  gates.get('never')?.()
  await db.put('elsewhere', 1)
  gates.get('first')?.()
  const revisions = [await first, await second, ...(await both), await last].map(({ revision }) => revision)
  assert.deepEqual(revisions, [2, 3, 4, 4, 5])
  assert.deepEqual(await db.getMany(['k', 'other']), [3, 4])
})

test('a plugin’s store rejects with NOT_READY until the node runs, and works completely afterwards', async (t) => {
  const early: string[] = []
  const done: unknown[] = []
  const eager = definePlugin({
    name: 'eager',
    version: '1.0.0',
    apiVersion: 1,
    async setup(ctx) {
      const { store } = ctx as unknown as { store: Store }
      const iterate = async (): Promise<unknown> => {
        for await (const entry of store.entries()) return entry
        return undefined
      }
      const calls = [
        store.put('a', 1),
        store.with({ timeoutMs: 5 }).get('a'),
        store.cluster.members(),
        iterate(),
      ]
      for (const call of calls) early.push((await rejection(call)).code ?? '')
      ctx.onReady(async () => {
        done.push(await store.put('a', 1), (await store.cluster.members()).length)
        done.push(await iterate(), await store.with({ consistency: 'strong' }).get('a'))
      })
    },
  })
  await memoryNode(t, { use: [eager], plugins: { eager: true } } as never)
  assert.deepEqual(early, ['NOT_READY', 'NOT_READY', 'NOT_READY', 'NOT_READY'])
  assert.equal(done.length, 4)
  assert.deepEqual([done[1], done[3]], [1, 1])
})

test('the bytes of writes that a slow tap holds are bounded, also when their callers have given up', async (t) => {
  const gates: (() => void)[] = []
  let isSlow = true
  const slow = definePlugin({
    name: 'slow',
    version: '1.0.0',
    apiVersion: 1,
    setup(ctx) {
      ctx.hooks.write.tap(() => (isSlow ? new Promise<void>((resolve) => gates.push(resolve)) : undefined))
    },
  })
  const clock = stopSystemClock(t)
  const db = await memoryNode(t, {
    use: [slow],
    plugins: { slow: true },
    limits: { queueBytes: 1024 * 1024 },
  } as never)
  const value = 'x'.repeat(300 * 1024)
  const held = [db.put('k1', value), db.put('k2', value)]
  const gaveUp = rejection(db.put('k3', value, { timeoutMs: 20 }))
  await until('the tap holds all three writes', () => gates.length === 3)
  await clock.advance(1000)
  assert.equal((await gaveUp).code, 'TIMEOUT')
  const refused = (await rejection(db.put('k4', value))) as ConcordError
  assert.deepEqual([refused.code, refused.outcome, refused.retryable], ['OVERLOADED', 'not-applied', true])
  assert.match(refused.message, /too many writes wait for a plugin/)
  assert.equal(gates.length, 3, 'a refused write is not passed to the plugin')
  const small = db.put('small', 1)
  isSlow = false
  for (const go of gates) go()
  await Promise.all([...held, small])
  await db.put('k4', value)
  assert.deepEqual(await db.getMany(['k3', 'small']), [undefined, 1], 'the call for k3 had ended')
})

test('small writes that a tap holds count towards the bound, and each is released once', async (t) => {
  let go!: () => void
  const gate = new Promise<void>((resolve) => (go = resolve))
  const slow = definePlugin({
    name: 'slow',
    version: '1.0.0',
    apiVersion: 1,
    setup: (ctx) => ctx.hooks.write.tap(() => gate),
  })
  const limits = { queueBytes: 1024 * 1024 }
  const db = await memoryNode(t, { use: [slow], plugins: { slow: true }, limits } as never)
  const deletes = Array.from({ length: 10_000 }, (_, at) => db.delete(`k${at}`))
  const settled = Promise.allSettled(deletes)
  go()
  const refused = (await settled).filter(({ status }) => status === 'rejected')
  assert.ok(refused.length > 0 && refused.length < 10_000, `${refused.length} were refused`)
  for (let round = 0; round < 2; round++) {
    const again = Array.from({ length: 1000 }, (_, at) => db.delete(`k${at}`))
    assert.equal((await Promise.all(again)).length, 1000)
  }
})

test('calls through applicationStore have the rights of the application, not those of the plugin', async (t) => {
  const reader = definePlugin({
    name: 'counter',
    version: '1.0.0',
    apiVersion: 1,
    setup: ({ store, applicationStore }) => ({
      own: () => store.get('key'),
      forApplication: (token?: string) =>
        (token === undefined ? applicationStore : applicationStore.with({ token })).get('key'),
    }),
  })
  const db = await memoryNode(t, { use: [reader], plugins: { counter: true, auth: true } as never })
  const service = db.plugin('counter' as never) as {
    own(): Promise<unknown>
    forApplication(token?: string): Promise<unknown>
  }
  const { token } = await db.plugin('auth').bootstrap()
  await db.put('key', 1, { token })
  assert.equal(await service.own(), 1)
  assert.equal(await service.forApplication(token), 1)
  assert.equal((await rejection(service.forApplication())).code, 'UNAUTHORIZED')
})

test('a write that a hook has made invalid in place is refused, and the store stays usable', async (t) => {
  let change: object = {}
  let decidedBy = 'rights'
  const editor = definePlugin({
    name: 'counter',
    version: '1.0.0',
    apiVersion: 1,
    setup({ hooks, space }) {
      hooks.authorize.tap((request) => void (request.decidedBy = { plugin: 'counter', key: decidedBy }))
      hooks.write.tap(({ writes }) => void Object.assign(writes[0]!, change))
      return space
    },
  })
  const db = await memoryNode(t, withPlugin(editor))
  await db.plugin(editor).put('rights', 1)
  const put = (): Promise<unknown> => db.put('a', 1)
  const cases: [object, () => Promise<unknown>, RegExp][] = [
    [{ ttlMs: -1 }, put, /ttlMs: found -1, expected/],
    [{ ttlMs: 0 }, put, /ttlMs/],
    [{ ttlMs: NaN }, put, /ttlMs/],
    [{ ttlMs: null }, put, /ttlMs/],
    [{ ttlMs: Infinity }, put, /ttlMs/],
    [{ ttlMs: undefined }, () => db.touch('a', 5), /ttlMs/],
    [{ by: '1' }, () => db.increment('a'), /by: found/],
    [{ op: 'set' }, () => db.txn({ success: [{ op: 'put', key: 'a', value: 1 }] }), /op: found/],
    [{ key: '' }, put, /a key must have/],
  ]
  for (const [fields, write, message] of cases) {
    change = fields
    await assert.rejects(write(), {
      outcome: 'not-applied',
      message,
      details: { plugin: 'counter', hook: 'write' },
    })
  }
  change = { ttlMs: 3_600_000 }
  decidedBy = ''
  await assert.rejects(put(), { code: 'INVALID_KEY' })
  decidedBy = 'rights'
  await put()
  assert.ok((await db.ttl('a'))! > 3000)
})

test('a hook that removes a write in place refuses the call, and the store stays usable', async (t) => {
  const ways = [
    (request: { writes: unknown[] }) => void (request.writes = []),
    ({ writes }: { writes: unknown[] }) => (writes.pop(), { writes }),
    ({ writes }: { writes: unknown[] }) => void Reflect.deleteProperty(writes, 0),
  ]
  for (const way of ways) {
    const db = await memoryNode(
      t,
      withSetup(({ hooks }) => hooks.write.tap(way as never)),
    )
    await assert.rejects(db.put('a', 1), { code: 'PLUGIN_FAILED', message: /removed a write/ })
    assert.equal(await db.get('a'), undefined)
  }
})

test('an actor that is a number is stored as text, and null means no actor', async (t) => {
  const given: unknown[] = [42, 7n, null]
  const stored: unknown[] = []
  const db = await memoryNode(
    t,
    withSetup(({ hooks }) => {
      hooks.authorize.tap((request) => void (request.actor = given[stored.length] as never))
      hooks.applied.tap(({ changes }) => void stored.push(...changes.map(({ actor }) => actor)))
    }),
  )
  for (const key of ['a', 'b', 'c']) await db.put(key, 1)
  assert.deepEqual(stored, ['42', '7', undefined])
})

test('ctx.state obeys or refuses options that would otherwise delete or reveal more than was meant', async (t) => {
  let ctx!: Context
  const db = await memoryNode(
    t,
    withSetup((given) => (ctx = given).keepChanges({ retainBytes: 65_536 })),
  )
  await ctx.space.put('secret', 1)
  const reading = await ctx.state.read({ leaveOut: 'counter' as never })
  assert.deepEqual(reading.spaces, {})
  assert.equal(ctx.state.hash({ leaveOut: 'counter' as never }), reading.hash)

  await db.put('later', 1)
  const options = { prefix: '', clusterTime: reading.clusterTime, elapsedMs: 0, dryRun: true }
  assert.equal((await ctx.state.restore(reading, options)).removed, 1)
  assert.equal(await db.get('later'), 1)

  for (const given of [1, { through: 1 }])
    await assert.rejects(ctx.state.compactHistory(given as never), { code: 'INVALID_ARGUMENT' })
  assert.equal(ctx.changes.range.compacted, 0)
})

test('a member whose plugin has no URL to publish still reports its state to the others', async (t) => {
  const config = withSetup((ctx) => {
    ctx.reachedAt(undefined as never)
    ctx.unsafe((() => false) as never)
  })
  const cluster = await testCluster({ nodes: 3, config })
  t.after(() => cluster.close())
  const { db } = await cluster.leader()
  assert.deepEqual(
    (await db.cluster.status()).map(({ state }) => state?.urls),
    [{}, {}, {}],
  )
  assert.doesNotMatch((await db.status()).unsafe.join(), /plugins\.counter/)
})

test('a report that cannot be sent to a client does not fail the status', async (t) => {
  const dir = await temporary(t)
  const lastError = new Error('the service is down')
  const db = await open(
    withSetup((ctx) => ctx.reports(() => ({ lastError })), { storage: { dir }, log: { level: 'silent' } }),
  )
  const client = await connect(dir)
  try {
    assert.match(JSON.stringify((await client.status()).reports), /"counter":{"trouble":".*lastError/)
    assert.deepEqual((await db.status()).reports, { counter: { lastError } })
  } finally {
    await client.close()
    await db.close()
  }
})
