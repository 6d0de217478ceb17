// The clock of the tests (scripts/test-clock.ts) leaves out the time in which they could not run, and no other.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { availableParallelism } from 'node:os'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { Worker } from 'node:worker_threads'
import { cleanEnvironment, commands } from './cli/command.ts'
import { useRealClock } from './clock.ts'
import { memoryNode } from './node.ts'
import { until } from './until.ts'

const pause = (ms: number): void => void Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms)
const realMs = (): number => Number(process.hrtime.bigint()) / 1e6

function assertBetween(least: number, found: number, most: number): void {
  assert.ok(least <= found && found <= most, `found ${found}, expected ${least} to ${most}`)
}

test('a pause counts as 100 ms, on the monotonic clock and on the wall clock', () => {
  const readings = () => [performance.now(), Date.now(), new Date().getTime()]
  const before = readings()
  pause(400)
  for (const [at, ms] of readings().entries()) assertBetween(15, ms - before[at]!, 150)
})

test('a pause also counts as 100 ms beside the idle process for commands', async (t) => {
  assert.equal((await commands(t, import.meta.dirname)(['--version'])).code, 0)
  const beforeMs = performance.now()
  pause(1000)
  assertBetween(15, performance.now() - beforeMs, 500)
})

test('a pause ends no deadline and no TTL, and the time after it does', async (t) => {
  const db = await memoryNode(t)
  await db.put('key', 1, { ttl: 0.8 })
  const waiting = db.get('next', { minRevision: 2, timeoutMs: 800 })
  pause(1000)
  await sleep(1)
  assert.equal(await db.get('key'), 1)
  await db.put('next', 2)
  assert.equal(await waiting, 2)
  await assert.rejects(db.get('next', { minRevision: 99, timeoutMs: 800 }), { code: 'TIMEOUT' })
  assert.equal(await db.get('key'), undefined)
})

test('timers wait out a pause, fire in order, and can still be cleared and refreshed', async () => {
  const startMs = performance.now()
  const fired: number[] = []
  const timers = Array.from({ length: 200 }, (_, at) => setTimeout(() => fired.push(at), 400))
  const signal = AbortSignal.timeout(400)
  pause(500)
  // The real timers have fired by now.
  await sleep(1)
  await sleep(1)
  assert.deepEqual([fired, signal.aborted], [[], false])
  clearTimeout(timers[0])
  timers[1]!.refresh()
  await until('the timers fire', () => fired.length > 0)
  assert.ok(performance.now() - startMs >= 398)
  await until('the refreshed timer fires', () => fired.includes(1))
  assert.deepEqual([fired, signal.aborted], [[...[...timers.keys()].slice(2), 1], true])
})

test('timers of different delays keep their order over two pauses', async () => {
  const fired: number[] = []
  for (const ms of [150, 190]) setTimeout(() => fired.push(ms), ms)
  pause(160)
  await sleep(1)
  pause(110)
  await until('both have fired', () => fired.length === 2)
  assert.deepEqual(fired, [150, 190])
})

test('a wait for a core does not count', { skip: process.platform !== 'linux' }, async (t) => {
  const waitedMs = () => Number(readFileSync('/proc/thread-self/schedstat', 'latin1').split(' ')[1]) / 1e6
  const busy = Array.from(
    { length: 2 * availableParallelism() },
    () => new Worker('for (;;);', { eval: true, env: {}, execArgv: [] }),
  )
  t.after(() => Promise.all(busy.map((thread) => thread.terminate())))
  await Promise.all(busy.map((thread) => once(thread, 'online')))
  const [startRealMs, startMs, startWaitedMs] = [realMs(), performance.now(), waitedMs()]
  while (waitedMs() - startWaitedMs < 300) performance.now()
  const countedMs = performance.now() - startMs
  assertBetween(0, countedMs, realMs() - startRealMs - 200)
})

test('threads and child processes read the same clock', async () => {
  pause(600)
  const readers = [
    async () => {
      const args = ['--print', 'String(Date.now())']
      return (await promisify(execFile)(process.execPath, args, { env: cleanEnvironment() })).stdout
    },
    async () => {
      const source = "import { parentPort } from 'node:worker_threads'; parentPort.postMessage(Date.now())"
      const thread = new Worker(new URL(`data:text/javascript,${source}`))
      return (await Promise.all([once(thread, 'message'), once(thread, 'exit')]))[0][0]
    },
  ]
  for (const read of readers) {
    const beforeMs = Date.now()
    const readMs = Number(await read())
    assertBetween(beforeMs - 3, readMs, Date.now() + 3)
  }
})

test('after useRealClock a pause counts', async (t) => {
  useRealClock(t)
  const db = await memoryNode(t)
  await db.put('key', 1, { ttl: 0.3 })
  pause(400)
  assert.equal(await db.get('key'), undefined)
})
