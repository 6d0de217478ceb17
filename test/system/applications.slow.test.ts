// The package in applications whose process is unusual: a small heap, many sockets, no home, few permissions. Each runs
// in a process of its own, because the failure is an abort, or an event loop that never turns again.

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { cleanEnvironment } from '../support/cli/command.ts'
import { temporary } from '../support/node.ts'
import { needs } from '../support/features.ts'

const ENTRY = new URL('../../dist/runtime/index.js', import.meta.url).href

/** Resolves to the output of `code`, which has `open` and the config `base`. Rejects if it fails or hangs. */
async function run(cwd: string, code: string, ...flags: string[]): Promise<string> {
  const program = `const { open } = await import('${ENTRY}')
    const base = { storage: { dir: 'data' }, timeoutMs: 60_000, log: { level: 'silent' } }
    ${code}`
  const { stdout } = await promisify(execFile)(
    process.execPath,
    [...flags, '--input-type=module', '--eval', program],
    { cwd, env: cleanEnvironment({ NODE_OPTIONS: '' }), timeout: 90_000, killSignal: 'SIGKILL' },
  )
  return stdout.trim()
}

test('writes are refused before the heap is full, and the full store opens again', async (t) => {
  const dir = await temporary(t)
  const flags = ['--max-old-space-size=48', '--max-semi-space-size=2']
  const opening = `const db = await open(base)
    const keysFrom = (first) => Array.from({ length: 500 }, (_, n) => String(first + n).padStart(1000, '0'))`
  // The keys alone would take 100 MB.
  const filling = `${opening}
    const refusals = new Set()
    for (let first = 0; first < 100_000 && refusals.size === 0; first += 2000) {
      const batches = [0, 500, 1000, 1500].map((at) => keysFrom(first + at).map((key) => ({ key, value: 1 })))
      await Promise.all(batches.map((items) => db.putMany(items).catch(({ code }) => refusals.add(code))))
    }
    console.log(...refusals)
    await db.close()`
  assert.equal(await run(dir, filling, ...flags), 'MEMORY_FULL')
  const deleting = `${opening}
    console.log((await db.deleteMany(keysFrom(0))).filter(({ deleted }) => deleted).length)
    await db.close()`
  assert.equal(await run(dir, deleting, ...flags), '500')
})

test('watches with a prefix get every change of a burst of puts', async (t) => {
  const code = `const db = await open({ ...base, plugins: { 'event-stream': true } })
    const watches = Array.from({ length: 10 }, () => db.watch({ prefix: 'flags/' }))
    await Promise.all(watches.map((watch) => watch.next()))
    const counts = watches.map(async (watch) => {
      let next = 0
      for await (const { changes } of watch) {
        for (const { value } of changes) if (value !== next++) return 'out of order'
        if (next === 3000) return next
      }
    })
    await Promise.all(Array.from({ length: 3000 }, (_, n) => db.put('flags/' + n, n)))
    console.log(...new Set(await Promise.all(counts)))
    await db.close()`
  assert.equal(await run(await temporary(t), code), '3000')
})

// With 1,024 sockets ready, libuv polls again instead of running timers, which then look like fake ones.
test(
  'a store opens while over a thousand sockets of the application have data',
  needs('Unix sockets'),
  async (t) => {
    const code = `const { once } = await import('node:events')
    const { stat } = await import('node:fs/promises')
    const { connect, createServer } = await import('node:net')
    const inMemory = { ...base, storage: 'memory' }
    await (await open(inMemory)).close()
    const echo = (socket) => socket.on('data', (data) => isBusy && socket.write(data))
    let isBusy = true
    await once(createServer(echo).listen('echo.sock'), 'listening')
    const sockets = []
    while (sockets.length < 1100) {
      sockets.push(echo(connect('echo.sock')))
      await once(sockets.at(-1), 'connect')
    }
    for (const socket of sockets) socket.write('x')
    const opening = []
    for (let n = 0; n < 10; n++) {
      await stat('.')
      opening.push(open(inMemory).then(() => 'open', ({ message }) => message))
    }
    for (let n = 0; n < 3; n++) await new Promise(setImmediate)
    isBusy = false
    console.log(...new Set(await Promise.all(opening)))
    process.exit()`
    assert.equal(await run(await temporary(t), code), 'open')
  },
)

test('under the permission model a store on disk works, or the error names --permission', async (t) => {
  const code = `try {
      const db = await open(base)
      await db.put('a', 1)
      await db.close()
      console.log('written')
    } catch ({ code, message }) {
      console.log(code, message)
    }`
  const known = ['--allow-net', '--allow-worker'].filter((flag) =>
    process.allowedNodeEnvironmentFlags.has(flag),
  )
  const flags = ['--permission', '--allow-fs-read=*', '--allow-fs-write=*', ...known]
  const output = await run(await temporary(t), code, ...flags)
  assert.match(output, /^written$|^STORAGE_FAILED .*without --permission/)
  assert.doesNotMatch(output, /system log/)
})

test('a user without a home directory opens a store from a config file', async (t) => {
  const dir = await temporary(t)
  await writeFile(join(dir, 'concord.config.yaml'), 'storage: { dir: data }\nnode: { id: from-file }')
  // Both throw for a uid that is not in /etc/passwd; only root could take such a uid.
  await writeFile(
    join(dir, 'no-home.cjs'),
    `const os = require('node:os')
    os.homedir = os.userInfo = () => {
      throw Object.assign(new Error('no such file or directory'), { code: 'ERR_SYSTEM_ERROR' })
    }
    require('node:module').syncBuiltinESMExports()`,
  )
  const code = `const db = await open()
    console.log((await db.status()).node.name)
    await db.close()`
  assert.equal(await run(dir, code, '--require=./no-home.cjs'), 'from-file')
})
