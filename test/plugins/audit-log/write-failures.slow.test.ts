// When the log cannot be written, calls continue, losses are counted, and `failClosed` refuses writes, except
// those that help to repair it.

import assert from 'node:assert/strict'
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdir, open, rm, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { describe, test, type TestContext } from 'node:test'
import { fileURLToPath } from 'node:url'
import type { AuditEntry, Config } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { dayOf } from '../../../plugins/audit-log/files.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { rejection } from '../../support/outcome.ts'
import { all, entriesOf, reopened } from './log.ts'

interface Report {
  readonly trouble: string | null
  readonly lost: number
  readonly members: Readonly<Record<string, string | null>>
}

/** Of simulated time, minutes of which may pass while a thread starts. */
const AN_HOUR_MS = 3_600_000

const reportOf = async (db: Awaited<ReturnType<typeof fileNode>>): Promise<Report> =>
  (await db.status()).reports['audit-log'] as Report

/**
 * A log directory on a disk that does not respond, and the pipe that blocks it: opening it blocks until its
 * other end is open.
 */
async function hung(dir: string): Promise<{ readonly log: string; readonly pipe: string }> {
  const log = join(dir, 'log')
  await mkdir(log)
  const pipe = join(log, `audit_${dayOf(Date.now() + 86_400_000)}.jsonl`)
  assert.equal(spawnSync('mkfifo', [pipe]).status, 0)
  return { log, pipe }
}

/** A node with a file in place of its log directory. */
async function blocked(t: TestContext, options: object = {}, config: Config = {}) {
  const dir = await temporary(t)
  const log = join(dir, 'log')
  await writeFile(log, '')
  return { ...(await reopened(t, dir, { dir: log, plainKeys: true, ...options }, config)), log }
}

const LARGE_ENTRY = { operation: 'login', metadata: 'x'.repeat(16_000) }
/** So many of them fill more than one batch. */
const LARGE_ENTRIES = 100

test('a loop that only awaits audit.log loses no entry', async (t) => {
  const { db } = await reopened(t, await temporary(t), { queueBytes: 65_536 })
  for (let count = 0; count < LARGE_ENTRIES; count++) await db.audit.log(LARGE_ENTRY)
  assert.equal((await entriesOf(db)).length, LARGE_ENTRIES)
})

test('calls of audit.log that wait together for room lose no entry', async (t) => {
  const { db } = await reopened(t, await temporary(t), { queueBytes: 65_536 })
  const length = 2 * LARGE_ENTRIES
  await Promise.all(Array.from({ length }, () => db.audit.log({ ...LARGE_ENTRY, timeoutMs: 60_000 })))
  assert.equal((await entriesOf(db)).length, length)
})

describe('a log that cannot be written', () => {
  test('is reported to all members, delays no call, and catches up', async (t) => {
    const { db, log } = await blocked(t)
    await db.put('a', 1)
    const { trouble } = await reportOf(db)
    assert.match(trouble!, /EEXIST|ENOTDIR/)
    await until('the failure of n1 is reported', async () => (await reportOf(db)).members['n1'] === trouble)
    await rm(log)
    await until('the failure is over', async () => (await reportOf(db)).trouble === null)
    await db.put('b', 1)
    assert.deepEqual(
      (await entriesOf(db)).map(({ key }) => key),
      ['a', 'b'],
    )
    await until('n1 reports no failure', async () => (await reportOf(db)).members['n1'] === null)
  })

  test('is reported where no directory can be created', { skip: process.platform !== 'linux' }, async (t) => {
    const { db } = await reopened(t, await temporary(t), { dir: '/proc/concord/audit' })
    await until(
      'the failure is reported',
      async () =>
        (await reportOf(db)).trouble?.includes("ENOENT: no such file or directory, mkdir '/proc/concord") ===
        true,
    )
  })

  test('is reported in the metrics until it can be written again', async (t) => {
    const { db, log } = await blocked(t, {}, { plugins: { prometheus: { listen: false } } })
    const gauge = async (): Promise<string | undefined> =>
      /^concord_audit_blocked (\d)$/m.exec(await db.plugin('prometheus').text())?.[1]
    await until('the gauge is 1', async () => (await gauge()) === '1')
    await rm(log)
    await until('the gauge is 0', async () => (await gauge()) === '0')
  })

  test('has a gap after a crash, which the next run logs once', async (t) => {
    const { db, log } = await blocked(t)
    const dir = dirname(log)
    await db.put('a', 1)
    await until('n1 has reported', async () => (await reportOf(db)).members['n1'] !== undefined)
    const { trouble } = await reportOf(db)
    await db.close()
    await rm(log)
    const told = { dir: log, plainKeys: true }
    const lines: string[] = []
    const { pino } = await import('pino')
    const logger = pino({ level: 'error' }, { write: (line: string) => void lines.push(line) })
    const { db: next } = await reopened(t, dir, told, { log: { logger } })
    const gaps = (): Promise<AuditEntry[]> => all(next.audit.query({ operation: 'audit.lost' }))
    await until('the gap is recorded', async () => (await gaps()).length > 0)
    assert.equal(lines.filter((line) => line.includes('entries since then may be missing')).length, 1)
    const [{ metadata }] = (await gaps()) as [AuditEntry]
    assert.equal(metadata!['reason'], trouble)
    assert.ok(Math.abs(Date.parse(String(metadata!['since'])) - Date.now()) < 60_000)
    await until('n1 reports no failure', async () => (await reportOf(next)).members['n1'] === null)
    await next.close()
    const { db: last } = await reopened(t, dir, told)
    await until('n1 has reported', async () => 'n1' in (await reportOf(last)).members)
    assert.equal((await all(last.audit.query({ operation: 'audit.lost' }))).length, 1)
  })

  test('is reported on every member of a cluster', async (t) => {
    // Below a file that stays: closing a test cluster does not end the threads that write the logs, and they try again.
    const log = join(fileURLToPath(import.meta.url), 'log')
    const cluster = await testCluster({ seed: 3, config: { plugins: { 'audit-log': { dir: log } } } })
    t.after(() => cluster.close())
    for (const { db } of cluster.nodes) {
      await cluster.until(async () => {
        const reasons = Object.values((await reportOf(db)).members)
        return reasons.length === 3 && reasons.every((reason) => /EEXIST|ENOTDIR/.test(reason ?? ''))
      }, AN_HOUR_MS)
    }
  })

  test('drops entries beyond its queue, and logs the count later', async (t) => {
    const lines: string[] = []
    const dir = await temporary(t)
    const log = join(dir, 'log')
    await writeFile(log, '')
    const { pino } = await import('pino')
    const logger = pino({ level: 'error' }, { write: (line: string) => void lines.push(line) })
    const db = await fileNode(t, dir, {
      log: { logger },
      plugins: { 'audit-log': { dir: log, queueBytes: 65_536 } },
    })
    for (let n = 0; n < 1000; n++) await db.put('key', n)
    const { lost } = await reportOf(db)
    assert.ok(lost > 500 && lost < 1000, String(lost))
    assert.equal(lines.filter((line) => line.includes('are lost')).length, 1)
    await rm(log)
    await until('the failure is over', async () => (await reportOf(db)).trouble === null)
    const told = await all(db.audit.query({ operation: 'audit.lost' }))
    assert.deepEqual(
      told.map(({ metadata }) => metadata),
      [{ count: lost }],
    )
    assert.equal((await db.audit.verify()).result, 'intact')
  })

  test('refuses writes with failClosed, but allows repairs', async (t) => {
    const { db, log } = await blocked(t, { failClosed: true }, { plugins: { query: true } })
    const error = await rejection(db.put('a', 1))
    assert.equal(error.code, 'NOT_READY')
    assert.ok(error.message.includes(log), error.message)
    await rejection(db.txn(async (tx) => tx.put('a', 1)))
    assert.equal((await rejection(db.cluster.removeMember('n2'))).code, 'NOT_READY')
    assert.equal((await rejection(db.indexes.create({ name: 'i', path: 'a' }))).code, 'NOT_READY')
    assert.deepEqual(await db.indexes.list(), [])
    assert.equal((await rejection(db.deleteWhere({ prefix: 'a' }))).code, 'NOT_READY')
    assert.equal((await db.deleteWhere({ prefix: 'a', dryRun: true })).matches, 0)
    assert.equal(await db.get('a'), undefined)
    assert.equal((await db.status()).role, 'leader')
    assert.ok((await db.audit.stats()).trouble)
    await rejection(db.audit.cleanup()) // it is attempted, and fails with the error of the disk
    await rm(log)
    assert.deepEqual(await db.audit.cleanup(), { removed: [] })
    await db.put('a', 1)
  })

  test('refuses an entry of the application with failClosed, instead of dropping it', async (t) => {
    const { db, log } = await blocked(t, { failClosed: true, queueBytes: 65_536 })
    const codes: unknown[] = []
    for (let count = 0; count < LARGE_ENTRIES; count++)
      codes.push(await db.audit.log(LARGE_ENTRY).catch((error: { code: string }) => error.code))
    assert.deepEqual(new Set(codes), new Set([undefined, 'NOT_READY']))
    await rm(log)
    await until('the failure is over', async () => (await reportOf(db)).trouble === null)
    assert.equal((await entriesOf(db)).length, codes.indexOf('NOT_READY'))
  })

  test('refuses restores, and still reports what one would change', async (t) => {
    const { db, log } = await blocked(t, { failClosed: true }, { plugins: { backup: true } })
    await rm(log)
    await until('the failure is over', async () => (await reportOf(db)).trouble === null)
    await db.put('a', 1)
    const { name } = await db.backup.create()
    await rm(log, { recursive: true })
    await writeFile(log, '')
    // The log is found to be unusable only when there is an entry to write.
    await until('the failure is reported', async () => {
      await db.put('b', 1).catch(() => undefined)
      return (await reportOf(db)).trouble !== null
    })
    assert.equal((await rejection(db.backup.restore({ name }))).code, 'NOT_READY')
    assert.equal((await db.backup.restore({ name, dryRun: true })).restored, 1)
  })

  test('refuses changes of tokens and roles, and still lists them', async (t) => {
    const { db } = await blocked(t, { failClosed: true }, { plugins: { auth: true } })
    const { token } = await db.plugin('auth').bootstrap()
    const admin = db.with({ token })
    assert.equal((await rejection(admin.tokens.create({ name: 'app' }))).code, 'NOT_READY')
    assert.equal((await rejection(admin.roles.create({ name: 'cook', grants: [] }))).code, 'NOT_READY')
    assert.equal((await admin.tokens.list()).length, 1)
    assert.ok((await admin.roles.list()).length > 0)
  })

  test(
    'may also be due to a disk that does not respond',
    { skip: process.platform !== 'linux' },
    async (t) => {
      const dir = await temporary(t)
      const { log, pipe } = await hung(dir)
      const { db } = await reopened(t, dir, { dir: log, failClosed: true, deadlineMs: 1000 })
      await until('the stall is reported', async () =>
        /has not responded for 1000 ms/.test((await reportOf(db)).trouble ?? ''),
      )
      assert.equal((await rejection(db.put('a', 1))).code, 'NOT_READY')
      assert.equal(await db.get('a'), undefined)
      const other = await open(pipe, 'r+')
      await until('the failure is over', async () => (await reportOf(db)).trouble === null)
      // The thread that writes the log has a low priority, and may exceed the deadline again on a busy machine.
      await until('a put succeeds', () =>
        db.put('a', 1).then(
          () => true,
          () => false,
        ),
      )
      await db.close()
      await other.close()
    },
  )

  for (const how of ['end', 'exit']) {
    const options = { skip: process.platform !== 'linux' }
    test(`does not keep a process alive that has to ${how}, nor change its exit code`, options, async (t) => {
      const dir = await temporary(t)
      const { log } = await hung(dir)
      const program = fileURLToPath(new URL('stuck.ts', import.meta.url))
      const child = spawn(process.execPath, [program, join(dir, 'data'), log, how], { stdio: 'inherit' })
      const ended = once(child, 'exit')
      atEnd(t, async () => {
        child.kill('SIGKILL')
        await ended
      })
      assert.deepEqual(await ended, [3, null])
    })
  }
})
