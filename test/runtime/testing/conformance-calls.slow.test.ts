// `pluginConformance` warns of calls that break a promise of all calls, and finds no violation in them.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  ConcordError,
  type Context,
  type MethodContext,
  type OperationCall,
  sleep,
} from '../../../engine/plugin.ts'
import type { Store } from '../../../runtime/index.ts'
import { type ConformanceWarning, pluginConformance } from '../../../runtime/testing/index.ts'
import { systemPorts } from '../../../runtime/system/system-ports.ts'
import { call, declared, pluginOf } from '../../engine/plugin-host/surfaces.ts'
import { settled, useRealClock } from '../../support/clock.ts'

const { clock } = systemPorts
const writing = (run: (call: OperationCall<{ store: Store }>) => unknown) =>
  declared({ effect: 'write', run })

const operations = {
  all: writing(async ({ space }) => space.put('n', ((await space.get<number>('n')) ?? 0) + 1)),
  declared: declared({
    effect: 'write',
    touches: () => [{ space: 'sample', key: 'm' }],
    run: async ({ space }: OperationCall) => space.put('m', 1),
  }),
  outside: writing(({ service }) => service.store.delete('absent')),
  large: writing(({ store }) => store.put(`large/${clock.monotonicMs()}`, 'x'.repeat(1000))),
}

const impatient = declared({
  async run() {
    const fromMs = clock.monotonicMs()
    // The stall begins one pass of the event loop after the calls. A short timer could be due before that.
    await settled()
    if (clock.monotonicMs() - fromMs > 1400) throw new ConcordError('TIMEOUT', 'too slow')
  },
})

const methods = {
  async readsFirst({ store }: MethodContext) {
    await sleep(clock, 20)
    await store.put('written', (await store.get('read')) ?? null)
  },
}

test('each broken promise is a warning that names the call', async (t) => {
  useRealClock(t)
  const setup = ({ applicationStore }: { applicationStore: Store }) => ({ store: applicationStore })
  const plugin = pluginOf({ ...operations, impatient }, 'sample', { methods, setup })
  const names = [...Object.keys(operations), 'impatient', ...Object.keys(methods)]
  const warnings: ConformanceWarning[] = []
  const findings = await pluginConformance(plugin as never, {
    config: { plugins: { auth: false, http: false, otel: false, prometheus: false, console: false } },
    async exercise(_, db) {
      for (const name of names) await call(db, name)
    },
    onSkipped() {},
    onWarning: (warning) => warnings.push(warning),
  })
  assert.deepEqual(findings, [])
  assert.deepEqual(
    warnings.map(({ promise, message }) => `${promise} ${message.split(' ')[0]}`),
    ['stall impatient', 'close outside', 'order readsFirst', 'full-store large'],
  )
})

test('the check of the order finds missing keys and late writes, and accepts correct calls', async () => {
  type Call = OperationCall<{ store: Store }>
  const onKeys = (touches: readonly object[], run: (call: Call) => unknown, order?: string) =>
    declared({ effect: 'write', touches: () => touches, order, run })
  const a = { key: 'a' }
  const putBoth = ({ store }: Call) => Promise.all([store.put('a', 1), store.put('b', 1)])
  const copy = async ({ store }: Call) => store.put('a', (await store.get('b')) ?? 0)
  let made = 0
  const correct = {
    both: onKeys([a, { key: 'b' }], putBoth),
    pipelined: onKeys([a, { key: 'b' }], putBoth, 'pipelined'),
    afterWrites: onKeys([a, { key: 'b' }], putBoth, 'afterWrites'),
    grouped: onKeys([a, { key: 'b', isRead: true }], copy, 'grouped'),
    copies: onKeys([a, { key: 'b', isRead: true }], copy),
    newKey: onKeys([{ prefix: 'new/' }], ({ store }) => store.put(`new/${made++}`, 1)),
    own: onKeys([{ space: 'sample', key: 'n' }], ({ space }) => space.put('n', 1)),
  }
  const faulty = {
    missesWrite: onKeys([a], putBoth, 'pipelined'),
    missesOutside: onKeys([a], ({ service }) => service.store.put('b', 1)),
    writesLate: onKeys(
      [{ space: 'sample', key: 'n' }],
      ({ space }) => settled().then(() => space.put('n', 1)),
      'pipelined',
    ),
    missesRead: onKeys([a], copy),
  }
  const forwards = ({ store }: MethodContext) => call(store, 'copies')
  const setup = (ctx: Context) => ({ store: ctx.store })
  const plugin = pluginOf({ ...correct, ...faulty }, 'sample', { methods: { forwards }, setup })
  const warnings: string[] = []
  const findings = await pluginConformance(plugin as never, {
    config: { plugins: { auth: false, http: false, otel: false, prometheus: false, console: false } },
    async exercise(_, db) {
      for (const name of [...Object.keys({ ...correct, ...faulty }), 'forwards']) await call(db, name)
    },
    onSkipped: ({ check, reason }) => assert.doesNotMatch(check, /order/, reason),
    onWarning({ promise, message }) {
      if (promise === 'order') warnings.push(message.split(/[,.]/)[0]!)
    },
  })
  assert.deepEqual(findings, [])
  assert.deepEqual(warnings, [
    'missesWrite on a node writes the key "b"',
    'missesOutside on a node writes the key "b"',
    'writesLate on a node is overtaken by a later write that overlaps it',
    'missesRead has used a key that its "touches" does not list',
  ])
})

test('a background write causes no warning, and hides no call that loses its order only at its first use', async () => {
  let backgroundWrite: Promise<unknown> | undefined
  let isFirstUse = true
  const setup = (ctx: Context) => {
    isFirstUse = true
    // The check of the order makes four writes for each call, and `declared` is the first call. On the first node of that
    // check, a write of the plugin lands between the first two writes.
    ctx.hooks.write.tap(({ writes: [write] }) => {
      if (write?.op !== 'put' || write.key !== 'conformance-order' || backgroundWrite !== undefined) return
      backgroundWrite = Promise.resolve().then(() => ctx.space.put('heartbeat', 1))
    })
  }
  async function lazy({ store }: MethodContext): Promise<void> {
    if (isFirstUse) await settled()
    isFirstUse = false
    await store.delete('conformance-order')
  }
  const plugin = pluginOf({ declared: operations.declared }, 'sample', { methods: { lazy }, setup })
  const warnings: string[] = []
  const findings = await pluginConformance(plugin as never, {
    config: { plugins: { auth: false, http: false, otel: false, prometheus: false, console: false } },
    async exercise(_, db) {
      for (const name of ['declared', 'lazy']) await call(db, name)
    },
    onSkipped() {},
    onWarning: ({ promise, message }) => warnings.push(`${promise} ${message.split(' ')[0]}`),
  })
  assert.ok(await backgroundWrite)
  assert.deepEqual([findings, warnings], [[], ['order lazy']])
})

test('a repeated operation or method that waits for another caller is aborted, without a warning', async (t) => {
  useRealClock(t)
  let isExercising = false
  let repeats = 0
  const wait = declared({
    effect: 'read',
    timeoutMs: 70_000,
    async run({ signal }: OperationCall) {
      if (isExercising) return
      repeats++
      await new Promise((resolve) => signal.addEventListener('abort', resolve))
    },
  })
  const pass = ({ store }: MethodContext) => call(store, 'wait')
  const findings = await pluginConformance(pluginOf({ wait }, 'sample', { methods: { pass } }) as never, {
    config: { plugins: { auth: false, http: false, otel: false, prometheus: false, console: false } },
    async exercise(_, db) {
      isExercising = true
      await call(db, 'pass')
      isExercising = false
    },
    onSkipped: ({ check, reason }) => assert.match(check, /^beside /, reason),
    onWarning: ({ message }) => assert.fail(message),
  })
  assert.deepEqual(findings, [])
  assert.ok(repeats > 0)
})
