import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { test } from 'node:test'
import { until } from '../../support/until.ts'
import { watchEventLoop } from './watchdog.ts'

test('the watchdog reports a process that spins on microtasks, but not while it counts as paused', async (t) => {
  const program = `
    const { sendHeartbeats } = await import(${JSON.stringify(import.meta.resolve('./watchdog.ts'))})
    sendHeartbeats()
    process.on('message', async () => { for (;;) await null })`
  const child = spawn(process.execPath, ['--input-type=module', '-e', program], {
    stdio: ['ignore', 'inherit', 'inherit', 'ipc'],
  })
  t.after(() => child.kill('SIGKILL'))
  let checks = 0
  let stoppedAtCheck = 0
  watchEventLoop(
    child,
    () => ++checks <= pausedUntil,
    () => (stoppedAtCheck = checks),
    500,
  )
  let pausedUntil = Infinity
  await once(child, 'message')
  child.send('spin')
  pausedUntil = checks + 3
  await until('the watchdog reports the process', () => stoppedAtCheck)
  assert.ok(stoppedAtCheck >= pausedUntil + 2)
})
