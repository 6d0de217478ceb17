// An async function of the application that throws never ends the process: the test runner fails on an unhandled rejection.

import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { pino } from 'pino'
import { definePlugin } from '../../engine/plugin.ts'
import { sessionStore } from '../../runtime/adapters/fastify-session.ts'
import { type Concord, type Config, type OwnedNode, open } from '../../runtime/index.ts'
import { call, declared } from '../engine/plugin-host/surfaces.ts'
import { atEnd, temporary } from '../support/node.ts'
import { until } from '../support/until.ts'

const fail: () => unknown = async () => {
  throw new Error('thrown by the application')
}

/** `failures` has the event, or the hook, of each failure that was logged. */
async function opened(t: TestContext, config: Config): Promise<{ db: Concord; failures: string[] }> {
  const failures: string[] = []
  const write = (line: string): void => {
    const { event, hook, err } = JSON.parse(line) as { event?: string; hook?: string; err?: unknown }
    if (err !== undefined) failures.push(event ?? hook ?? line)
  }
  const log = { logger: pino({ level: 'error' }, { write }) }
  const db = await open({ storage: 'memory', log, ...config })
  atEnd(t, () => db.close())
  await db.ready()
  return { db, failures }
}

for (const kind of ['open()', 'shared', 'thread'] as const) {
  test(`${kind}: the errors of async listeners are logged, and later listeners are called`, async (t) => {
    const configs = {
      'open()': {},
      shared: { shared: true, storage: { dir: await temporary(t), fsync: 'never' } },
      // A logger cannot be passed to a thread.
      thread: { thread: true, log: { level: 'silent' } },
    } as const
    const { db, failures } = await opened(t, { ...configs[kind], plugins: { 'event-stream': true } })
    let node: OwnedNode = db
    if (kind !== 'open()') {
      db.on('owner' as never, fail)
      node = await new Promise<OwnedNode>((resolve) => db.on('owner' as never, resolve))
    }
    const mirror = await db.mirror({ prefix: '' })
    const called: string[] = []
    for (const event of ['ready', 'stopped'] as const) {
      node.on(event, fail)
      node.on(event, () => called.push(event))
    }
    mirror.on('change', fail)
    mirror.on('change', () => called.push('change'))
    await mirror.reached((await db.put('key', 1)).revision)
    await db.close()
    await until('all later listeners are called', () => called.length === 3)
    if (kind !== 'thread') {
      const expected = ['change', ...(kind === 'shared' ? ['owner'] : []), 'ready', 'stopped']
      await until('all failures are logged', () => failures.length === expected.length)
      assert.deepEqual(failures.toSorted(), expected)
    }
    assert.deepEqual(called.toSorted(), ['change', 'ready', 'stopped'])
  })
}

test('a listener of ready that is removed at once is not called', async (t) => {
  const { db } = await opened(t, {})
  let calls = 0
  db.on('ready', () => calls++)()
  await new Promise((resolve) => db.on('ready', resolve))
  assert.equal(calls, 0)
})

test('an async condition that throws refuses its call', async (t) => {
  const { db } = await opened(t, {})
  await db.put('key', 1)
  await assert.rejects(db.putIf('key', 2, { condition: fail as never }), /returned a promise/)
  assert.equal(await db.get('key'), 1)
})

test('async reports of a plugin are logged, and an async compress tap refuses the write', async (t) => {
  const plugin = definePlugin({
    name: 'late',
    version: '1.0.0',
    apiVersion: 1,
    setup(ctx) {
      ctx.reports(fail as never)
      ctx.reportsToMembers(fail as never)
      ctx.hooks.compress.tap(fail as never)
    },
  })
  const { db, failures } = await opened(t, { use: [plugin], plugins: { late: true } } as Config)
  assert.deepEqual((await db.status()).reports, { late: {} })
  await db.cluster.status()
  assert.match(failures.join(), /reports/)
  await assert.rejects(db.put('key', 1), { code: 'PLUGIN_FAILED', message: /returned a promise/ })
})

test('a line of a plugin in unsafe comes and goes, and a function that fails loses only its own', async (t) => {
  let danger: string | undefined
  const plugin = definePlugin({
    name: 'late',
    version: '1.0.0',
    apiVersion: 1,
    setup(ctx) {
      ctx.unsafe(fail as never)
      ctx.unsafe(() => danger)
    },
  })
  const { db, failures } = await opened(t, { use: [plugin], plugins: { late: true } } as Config)
  const lines = async (): Promise<string[]> =>
    (await db.status()).unsafe.filter((line) => line.startsWith('plugins.'))
  danger = 'no spare'
  assert.deepEqual(await lines(), ['plugins.late: no spare'])
  danger = undefined
  assert.deepEqual(await lines(), [])
  assert.match(failures.join(), /unsafe/)
})

test('a function of a plugin that only reports may fail, and the call still succeeds', async (t) => {
  const throws = (): never => {
    throw new Error('thrown by the plugin')
  }
  const hooks: string[] = []
  const plugin = definePlugin({
    name: 'late',
    version: '1.0.0',
    apiVersion: 1,
    setup(ctx) {
      ctx.telemetry.on('plugin.failed', ({ hook }) => void hooks.push(hook))
      // Results are examined only while this event has a listener.
      ctx.telemetry.on('call.finished', () => undefined)
      ctx.reports(throws)
      ctx.metrics.subscribe(fail)
      return ctx.metrics.counter({ name: 'calls', help: 'Calls.' })
    },
    operations: () => ({ judged: declared({ isRefusal: throws, isRenewed: fail, run: () => 'done' }) }),
  })
  const { db } = await opened(t, { use: [plugin], plugins: { late: true } } as Config)
  assert.equal(await call(db, 'judged'), 'done')
  assert.deepEqual((await db.status()).reports, { late: {} })
  db.plugin(plugin).add(1)
  assert.deepEqual(hooks, ['judged.isRefusal', 'judged.isRenewed', 'reports', 'metrics.subscribe'])
})

test('the error of a callback of a session store becomes a warning', async (t) => {
  const { db } = await opened(t, {})
  const warning = new Promise((resolve) => t.mock.method(process, 'emitWarning', resolve))
  sessionStore(db).destroy('id', fail)
  assert.match(String(await warning), /thrown by the application/)
})

test('a logger whose async method throws loses only its lines', async (t) => {
  const logger = pino({ level: 'info' }, { write: () => undefined })
  let lines = 0
  logger.info = () => (lines++, fail())
  const { db } = await opened(t, { log: { logger } })
  await db.put('key', 1)
  assert.ok(lines > 0)
})
