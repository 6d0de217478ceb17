// A node whose audit log meets errors of the operating system. They are injected into the thread that writes the log.

import assert from 'node:assert/strict'
import fs, { appendFile, readFile, rm, truncate, writeFile } from 'node:fs/promises'
import { syncBuiltinESMExports } from 'node:module'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import workerThreads, { type WorkerOptions } from 'node:worker_threads'
import { temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { entriesOf, filesOf, inWords, reopened } from './log.ts'

/** Runs `code`, which changes `fs`, first in each thread of an audit log. Resolves to a directory for the node. */
async function withChangedFs(t: TestContext, code: string): Promise<string> {
  const dir = await temporary(t)
  const file = join(dir, 'changed-fs.cjs')
  await writeFile(
    file,
    `const fs = require('node:fs')
    const real = { ...fs }
    const systemError = (code) => Object.assign(new Error(code), { code })
    ${code}
    require('node:module').syncBuiltinESMExports()`,
  )
  const { Worker } = workerThreads
  workerThreads.Worker = class extends Worker {
    constructor(entry: string | URL, options: WorkerOptions = {}) {
      super(entry, options.name === 'concord audit log' ? { ...options, execArgv: ['-r', file] } : options)
    }
  }
  syncBuiltinESMExports()
  t.after(() => {
    workerThreads.Worker = Worker
    syncBuiltinESMExports()
  })
  return dir
}

test('while fsync fails the status reports it and failClosed refuses writes; then the log recovers', async (t) => {
  const dir = await withChangedFs(
    t,
    `for (const name of ['fsyncSync', 'fdatasyncSync'])
      fs[name] = (fd) => {
        if (fs.existsSync(__dirname + '/broken')) throw systemError('EIO')
        real[name](fd)
      }`,
  )
  const { db } = await reopened(t, dir, { failClosed: true, plainKeys: true })
  const trouble = async (): Promise<string | null> =>
    ((await db.status()).reports['audit-log'] as { trouble: string | null }).trouble
  await db.audit.verify()
  await writeFile(join(dir, 'broken'), '')
  await db.put('unsynced', 1)
  assert.match(await until('the status reports the failure', trouble), /EIO/)
  await assert.rejects(db.put('refused', 1), { code: 'NOT_READY' })

  await rm(join(dir, 'broken'))
  await until('the log has recovered', async () => (await trouble()) === null)
  await db.put('later', 1)
  assert.equal((await db.audit.verify()).result, 'intact')
  assert.deepEqual(inWords(await entriesOf(db), 'key'), ['unsynced', 'refused', 'later'])
})

test('the log continues after a torn entry where an appending descriptor cannot truncate', async (t) => {
  const dir = await withChangedFs(
    t,
    `const isAppending = new Map()
    fs.openSync = (path, flags, mode) => {
      const fd = real.openSync(path, flags, mode)
      isAppending.set(fd, typeof flags === 'number' ? flags & fs.constants.O_APPEND : /a/.test(flags))
      return fd
    }
    fs.ftruncateSync = (fd, bytes) => {
      if (isAppending.get(fd)) throw systemError('EPERM')
      real.ftruncateSync(fd, bytes)
    }`,
  )
  const options = { failClosed: true, plainKeys: true, sync: 'answers' }
  const first = await reopened(t, dir, options)
  await first.db.put('before', 1)
  await first.db.close()
  await appendFile(join(first.log, [...(await filesOf(first.log)).keys()].at(-1)!), '{"v":1,"seq')

  const { db } = await reopened(t, dir, options)
  await db.put('after', 1)
  assert.equal((await db.audit.verify()).result, 'intact')
  assert.deepEqual(inWords(await entriesOf(db), 'key'), ['before', 'after'])
})

for (const kept of ['an anchor', 'the head of a verification']) {
  test(`a power cut keeps the entry of ${kept}`, async (t) => {
    const dir = await withChangedFs(
      t,
      `fs.appendFileSync(__dirname + '/synced', '0\\n')
      fs.fdatasyncSync = (fd) => fs.appendFileSync(__dirname + '/synced', fs.fstatSync(fd).size + '\\n')`,
    )
    const { db, log } = await reopened(t, dir, { sync: 'never' })
    await db.put('a', 1)
    if (kept === 'an anchor') await db.audit.accept()
    const head = kept === 'an anchor' ? undefined : (await db.audit.verify()).head
    const { file } = await db.audit.stats()
    const anchorFile = join(dir, 'data', 'audit.anchor')
    const anchor = await until('there is an anchor', () => readFile(anchorFile).catch(() => undefined))
    const syncedBytes = Number((await readFile(join(dir, 'synced'), 'utf8')).split('\n').at(-2))
    await db.close()
    // Undo what the close has written.
    await truncate(join(log, file!), syncedBytes)
    await writeFile(anchorFile, anchor)

    const { db: again } = await reopened(t, dir)
    assert.deepEqual(
      (await again.audit.verify(head ? { head: `${head.seq}:${head.hash}` } : {})).problems,
      [],
    )
  })
}

/** Returns an audit directory whose lock file names a process of an earlier boot. */
async function lockedBeforeBoot(t: TestContext, dir: string): Promise<string> {
  const log = join(dir, 'audit')
  const { db } = await reopened(t, dir, { dir: log })
  const holder = await readFile(join(log, '.concord.pid'), 'utf8')
  await db.close()
  await writeFile(join(log, '.concord.pid'), holder.replace(/"bootId":"[^"]*"/, '"bootId":"an earlier boot"'))
  return log
}

test('failClosed accepts the first write after a power cut, although the lock outlasts deadlineMs', async (t) => {
  // With its usual low priority, the writer itself could miss this deadline on a busy machine.
  const dir = await withChangedFs(t, `require('node:os').setPriority = () => {}`)
  const options = { dir: await lockedBeforeBoot(t, dir), failClosed: true, deadlineMs: 4900 }
  const { db } = await reopened(t, dir, options, { pluginTimeoutMs: 60_000 })
  await db.put('a', 1)
  assert.deepEqual(inWords(await entriesOf(db), 'operation', 'result'), ['put ok'])
})

test('a node starts after a power cut although the disk of its audit log is frozen', async (t) => {
  const dir = await temporary(t)
  const log = await lockedBeforeBoot(t, dir)
  const { mkdir } = fs
  const { mock } = t.mock.method(fs, 'mkdir', (path: string, options: object) =>
    path === log ? new Promise(() => undefined) : mkdir(path, options),
  )
  syncBuiltinESMExports()
  t.after(() => {
    mock.restore()
    syncBuiltinESMExports()
  })
  const { db } = await reopened(t, dir, { dir: log, deadlineMs: 100 })
  await db.put('a', 1)
  await until('the stall is reported', async () =>
    (await db.audit.stats()).trouble?.includes('not responded'),
  )
})
