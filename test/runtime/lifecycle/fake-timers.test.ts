// Fake timers in an application's tests, as vitest, jest and sinon have them: they replace the global functions while a
// store is open, or before it is opened. The store goes on by the system's clock.
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { stat } from 'node:fs'
import { type TestContext, test } from 'node:test'
import { promisify } from 'node:util'
import { checkTimers } from '../../../runtime/lifecycle/fake-timers.ts'
import { systemPorts } from '../../../runtime/system/system-ports.ts'
import { fileNode, memoryNode, temporary } from '../../support/node.ts'

const run = promisify(execFile)
const entry = new URL('../../../runtime/index.ts', import.meta.url).href

/** Freezes the clock at 0; no timer and no queued callback ever runs. */
function replaceGlobals(t: TestContext): void {
  t.mock.method(performance, 'now', () => 0)
  t.mock.method(Date, 'now', () => 0)
  for (const name of ['setTimeout', 'setInterval', 'setImmediate', 'queueMicrotask'] as const) {
    t.mock.method(globalThis, name, () => 0)
  }
}

test('an open store keeps working when timers are replaced', async (t) => {
  const db = await memoryNode(t)
  await db.put('lock', 1, { ttl: 0.05 })
  replaceGlobals(t)
  await db.put('a', 1)
  assert.equal(await db.get('a', { consistency: 'strong' }), 1)
  while ((await db.get('lock')) !== undefined) await db.put('a', 2)
  await assert.rejects(db.get('a', { minRevision: 1e6, timeoutMs: 20 }), { code: 'TIMEOUT' })
  await db.close()
})

test('a store opens, writes its files and closes while timers are replaced', async (t) => {
  const dir = await temporary(t)
  replaceGlobals(t)
  const db = await fileNode(t, dir)
  const ready = new Promise((resolve) => db.on('ready', resolve))
  await db.put('a', 1)
  await ready
  await db.close()
})

test('a store opens where setTimeout returns a number, as in jsdom', async (t) => {
  const { setTimeout: later } = globalThis
  t.mock.method(globalThis, 'setTimeout', (...args: Parameters<typeof later>) => Number(later(...args)))
  const db = await memoryNode(t)
  await db.put('a', 1)
})

test('dates from fake timers are stored as dates', async (t) => {
  const db = await memoryNode(t)
  const RealDate = Date
  class ClockDate extends RealDate {
    constructor(...given: []) {
      super(...given)
      Object.defineProperty(this, 'constructor', { value: RealDate, enumerable: false })
    }
  }
  const made = new ClockDate()
  await db.put('a', { made })
  assert.equal((await db.get<{ made: Date }>('a'))!.made.getTime(), made.getTime())
  class Birthday extends RealDate {}
  await assert.rejects(db.put('a', new Birthday()), /instances of Birthday cannot be stored/)
  t.mock.timers.enable({ apis: ['Date'], now: 5000 })
  await db.put('a', new Date())
  t.mock.timers.reset()
  assert.deepEqual(await db.get('a'), new Date(5000))
})

test('a signal that is no instance of the global AbortSignal, as in jsdom, aborts a call', async (t) => {
  const db = await memoryNode(t)
  const signal = Object.assign(new EventTarget(), { aborted: false, reason: 'over' }) as AbortSignal
  const call = db.get('a', { minRevision: 1e6, signal })
  Object.assign(signal, { aborted: true }).dispatchEvent(new Event('abort'))
  await assert.rejects(call, { name: 'AbortError', cause: 'over' })
  await assert.rejects(
    db.get('a', { signal: {} as AbortSignal }),
    /signal: found an object, expected an AbortSignal/,
  )
})

test('timers delayed by I/O are not reported as fake', async () => {
  const afterFileAccesses = (left: number, done: () => void): void =>
    left === 0 ? done() : stat('.', () => afterFileAccesses(left - 1, done))
  await checkTimers({ ...systemPorts.clock, soon: (done) => afterFileAccesses(48, done) }, true)
})

const opened = (before: string, config: string): string =>
  `const timers = require('node:timers'); ${before}; import(${JSON.stringify(entry)}).then(async ({ open }) => {
    ${config}
  }).then(() => process.exit(), (error) => { require('node:fs').writeSync(1, error.message); process.exit() })`

test('where the store would wait forever, open() reports what was replaced and what to do', async (t) => {
  const dir = JSON.stringify(await temporary(t))
  const early = opened(
    'for (const name of ["setTimeout", "setImmediate"]) globalThis[name] = timers[name] = () => ({ unref() {} })',
    'await open({ storage: "memory" })',
  )
  assert.match(
    (await run(process.execPath, ['-e', early])).stdout,
    /import concord-kv before the test replaces/,
  )
  const ticks = opened('', `process.nextTick = () => {}; await open({ storage: { dir: ${dir} } })`)
  assert.match(
    (await run(process.execPath, ['-e', ticks])).stdout,
    /useFakeTimers\(\{ toNotFake: \['nextTick'/,
  )
  const alone = opened('', 'process.nextTick = () => {}; await (await open({ storage: "memory" })).close()')
  assert.equal((await run(process.execPath, ['-e', alone])).stdout, '')
})
