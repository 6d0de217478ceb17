// Verifications and searches that take longer than an ordinary call may.
import assert from 'node:assert/strict'
import { AsyncLocalStorage } from 'node:async_hooks'
import { type FileHandle, open, readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import { connect } from '../../../runtime/index.ts'
import { commands, launch } from '../../support/cli/command.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { apiOf } from '../../support/http-api.ts'
import { atEnd } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { all, audited } from './log.ts'

/** Runs `during` in each read that returns entries of an audit log. */
async function whileReading(t: TestContext, during: () => Promise<unknown>): Promise<void> {
  const file = await open(import.meta.filename)
  await file.close()
  const files = Object.getPrototypeOf(file) as {
    read: (...given: unknown[]) => ReturnType<FileHandle['read']>
  }
  const { read } = files
  t.mock.method(files, 'read', async function (this: FileHandle, ...given: unknown[]) {
    const result = await read.apply(this, given)
    if (result.bytesRead > 0 && (result.buffer as Buffer).includes('{"v":1,"seq":')) await during()
    return result
  })
}

test('verify outlasts timeoutMs in the application, a client, HTTP and a command', async (t) => {
  const clock = stopSystemClock(t)
  const { db, dir } = await audited(t, {}, { timeoutMs: 1000, plugins: { http: { port: 0 } } })
  const client = await connect(join(dir, 'data'))
  atEnd(t, () => client.close())
  const { call, url } = apiOf(db)
  // A timer renews the anchor, which reads the log too. If time passed in those reads, it would end unrelated calls.
  const inTimers = new AsyncLocalStorage<true>()
  await whileReading(t, async () => inTimers.getStore() ?? inTimers.run(true, () => clock.advance(3000)))
  assert.equal((await db.audit.verify()).result, 'intact')
  assert.equal((await client.audit.verify()).result, 'intact')
  assert.equal((await call('GET', '/api/v1/audit/verify')).body.data.result, 'intact')
  const { code, stderr } = await commands(t, dir)(['audit', 'verify', '--endpoint', url])
  assert.equal(code, 0, stderr)
  // A search reads the whole log too.
  for (const { audit } of [db, client]) assert.deepEqual(await audit.query({ key: 'none' }).toArray(), [])
  assert.equal((await call('GET', '/api/v1/audit/export?key=none')).status, 200)
  await assert.rejects(db.audit.verify({ timeoutMs: 1000 }), { code: 'TIMEOUT' })
})

test('closing the node ends a verification', async (t) => {
  const { db } = await audited(t)
  await whileReading(t, () => db.close())
  await assert.rejects(db.audit.verify(), { code: 'STOPPED' })
})

test('a search that finds nothing stops reading when its call is aborted, or the node closes', async (t) => {
  stopSystemClock(t) // Each new anchor would read the log too.
  const { db, log } = await audited(t)

  for (let at = 0; at < 50; at++) await db.audit.rotate()
  let reads = 0
  let stop: () => unknown
  await whileReading(t, async () => {
    if (++reads === 1) await stop()
  })
  /** Reads all files, which gives a search that has not stopped the time to read another one. */
  async function assertStopped(readsOfAnchors = 0): Promise<void> {
    for (const name of await readdir(log)) if (name.endsWith('.jsonl')) await readFile(join(log, name))
    assert.equal(reads, 1 + readsOfAnchors)
    reads = 0
  }
  for (const method of ['query', 'export'] as const) {
    const abort = new AbortController()
    stop = () => abort.abort()
    const found: AsyncIterable<unknown> = db.audit[method]({ key: 'none', signal: abort.signal })
    await assert.rejects(all(found), { name: 'AbortError' })
    await assertStopped()
  }
  stop = () => db.close()
  await assert.rejects(db.audit.query({ key: 'none' }).toArray(), { code: 'STOPPED' })
  await db.closed
  await assertStopped(1)
})

test('ending the command audit tail ends its search on the node', async (t) => {
  let hasEnded = false
  const listener = definePlugin({
    name: 'listener',
    version: '1.0.0',
    apiVersion: 1,
    setup: ({ telemetry }) =>
      void telemetry.on('call.finished', ({ operation }) => {
        hasEnded ||= operation === 'audit.query'
      }),
  })
  const plugins = { http: { port: 0 }, listener: true } as object
  const { db, dir } = await audited(t, {}, { plugins, use: [listener] })
  const held = Promise.withResolvers<void>()
  atEnd(t, async () => held.resolve())
  await whileReading(t, () => {
    tail.child.kill('SIGKILL')
    return held.promise
  })
  const tail = launch(t, ['audit', 'tail', '--key', 'none', '--endpoint', apiOf(db).url], { cwd: dir })
  await until('the search has ended', () => hasEnded)
})
