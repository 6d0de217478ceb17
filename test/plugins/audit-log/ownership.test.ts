// The log has one writer, notices when its files or their contents are lost, and touches no files of others.

import assert from 'node:assert/strict'
import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { join } from 'node:path'
import { suite, test, type TestContext } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import type { LockResult } from '../../../plugins/audit-log/writer/log-writer.ts'
import { verify } from '../../../plugins/audit-log/chain/verify.ts'
import { WriterHandler } from '../../../plugins/audit-log/writer/writer-handler.ts'
import type { FromWriter } from '../../../plugins/audit-log/writer/writer-messages.ts'
import type { Concord } from '../../../runtime/index.ts'
import { memoryNode, temporary, atEnd } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { rejection } from '../../support/outcome.ts'
import { all, audited, entriesOf, filesOf, reopened } from './log.ts'
import { DAY_MS, NOON, batchOf, puts, writerFor } from './written.ts'
import { needs } from '../../support/features.ts'

const FIRST = 'audit_2026-01-31.jsonl'
const MOVES_DIRECTORY = needs('deletion and renaming of open directories')

const systemError = (code: string): Error => Object.assign(new Error(code), { code })

function replace<K extends 'fdatasyncSync' | 'ftruncateSync' | 'openSync'>(
  t: TestContext,
  name: K,
  fn: (typeof fs)[K],
): void {
  const real = fs[name]
  Object.assign(fs, { [name]: fn })
  syncBuiltinESMExports()
  t.after(() => {
    Object.assign(fs, { [name]: real })
    syncBuiltinESMExports()
  })
}

function lockOf(dir: string): LockResult {
  const { dev, ino } = fs.statSync(dir, { bigint: true })
  return { id: `${dev}:${ino}` }
}

suite('a failed fsync', () => {
  /** A writer that has synced its entries up to `a`, and whose fsync of `b` and `c` has failed. */
  async function failed(t: TestContext) {
    const dir = await temporary(t)
    const path = join(dir, FIRST)
    const disk = { isBroken: false }
    const { fdatasyncSync } = fs
    replace(t, 'fdatasyncSync', (fd) => {
      if (disk.isBroken) throw systemError('EIO')
      fdatasyncSync(fd)
    })
    const writer = writerFor(dir)
    atEnd(t, async () => writer.close())
    writer.append(puts(['a']))
    writer.sync()
    const syncedBytes = writer.bytes
    writer.append(puts(['b', 'c']))
    disk.isBroken = true
    assert.throws(() => writer.sync(), /EIO/)
    return { dir, path, disk, writer, syncedBytes }
  }

  test('blocks the log until the entries are written again and synced', async (t) => {
    const { dir, path, disk, writer } = await failed(t)
    assert.throws(() => writer.append(puts(['d'])), /EIO/)
    assert.throws(() => writer.rotate(NOON), /EIO/)
    disk.isBroken = false
    const { bytes } = writer
    let syncedAfterWrite = false
    fs.utimesSync(path, 1, 1)
    const check = t.mock.method(fs, 'fdatasyncSync', (fd: number) => {
      const { size, mtimeMs } = fs.fstatSync(fd)
      syncedAfterWrite = size === bytes && mtimeMs > 1000
    })
    syncBuiltinESMExports()
    writer.append()
    check.mock.restore()
    syncBuiltinESMExports()
    assert.ok(syncedAfterWrite)
    const { result, entries } = await verify(dir, [])
    assert.deepEqual([result, entries, writer.takeLost()], ['intact', 5, 0])
  })

  test('loses the entries that the kernel has dropped, and counts them', async (t) => {
    const { dir, path, disk, writer, syncedBytes } = await failed(t)
    fs.writeFileSync(path, fs.readFileSync(path).fill(0, syncedBytes))
    disk.isBroken = false
    assert.throws(() => writer.append(puts(['d'])), /has lost the entries whose fsync failed/)
    assert.throws(() => writer.append(), /was changed/)
    writer.append()
    assert.equal(writer.takeLost(), 2)
    const { problems } = await verify(dir, [])
    assert.deepEqual(
      problems.map(({ kind, seq, to }) => [kind, seq, to]),
      [['missing', 3, 4]],
    )
  })

  test('in the background is reported without a further entry', async (t) => {
    const dir = await temporary(t)
    replace(t, 'fdatasyncSync', () => {
      throw systemError('EIO')
    })
    const answers: FromWriter[] = []
    const start = { dir, node: 'n1', rotateBytes: 1e9, retentionDays: 90, plainKeys: true, key: undefined }
    const handler = new WriterHandler({ ...start, nowMs: NOON, sync: 1 }, (answer) => answers.push(answer))
    handler.handle({ kind: 'entries', id: 1, batch: batchOf(puts(['a'])), isBehind: false })
    await until('the fsync has failed', () => answers.length === 2)
    handler.handle({ kind: 'check', id: 2 })
    handler.handle({ kind: 'close', id: 3 })
    assert.deepEqual(
      answers.map(({ id, error }) => `${id} ${error?.code}`),
      ['1 undefined', '0 EIO', '2 EIO', '3 EIO'],
    )
  })
})

suite('the writer', () => {
  test('cuts a torn entry where an appending descriptor cannot truncate, as on Windows', async (t) => {
    const dir = await temporary(t)
    const { openSync, ftruncateSync } = fs
    const appends = new Map<number, boolean>()
    replace(t, 'openSync', (path, flags, mode) => {
      const fd = openSync(path, flags, mode)
      appends.set(fd, String(flags).includes('a'))
      return fd
    })
    replace(t, 'ftruncateSync', (fd, bytes) => {
      if (appends.get(fd) === true) throw systemError('EPERM')
      ftruncateSync(fd, bytes)
    })
    for (const key of ['a', 'b']) {
      // The first time, the torn entry is all that the file has.
      fs.appendFileSync(join(dir, FIRST), '{"v":1,"se')
      const writer = writerFor(dir)
      writer.append(puts([key]))
      writer.close()
    }
    const { result, entries } = await verify(dir, [])
    assert.deepEqual([result, entries, fs.readdirSync(dir)], ['intact', 4, [FIRST]])
  })

  test('neither continues nor removes files of other programs and other nodes', async (t) => {
    const [dir, other] = [await temporary(t), await temporary(t)]
    const foreign = { 'audit_2020-01-01.jsonl': '{"login":"ada"}\n', [FIRST]: '{"login":"bob"}\n{"log' }
    for (const [name, text] of Object.entries(foreign)) fs.writeFileSync(join(dir, name), text)
    const writer = writerFor(dir, { retentionDays: 1 })
    writer.append(puts(['a', 'b']))
    const second = writerFor(other, { node: 'n2', nowMs: NOON - DAY_MS })
    second.append()
    second.close()
    fs.cpSync(other, dir, { recursive: true })
    const before = await filesOf(dir)
    for (const day of [1, 2]) writer.append(puts(['c'], NOON + day * DAY_MS))
    assert.deepEqual(writer.cleanup(NOON + 2 * DAY_MS).removed, ['audit_2026-01-31_2.jsonl'])
    writer.close()
    const after = await filesOf(dir)
    for (const [name, text] of Object.entries(foreign)) assert.equal(after.get(name), text)
    assert.equal(after.get('audit_2026-01-30.jsonl'), before.get('audit_2026-01-30.jsonl')!)
  })

  test('removes own files across node id changes and gaps', async (t) => {
    const dir = await temporary(t)
    for (const [day, node] of ['old', 'old', 'old', 'new'].entries()) {
      const writer = writerFor(dir, { node, nowMs: NOON + day * DAY_MS })
      writer.append()
      writer.close()
    }
    fs.rmSync(join(dir, 'audit_2026-02-01.jsonl'))
    const nowMs = NOON + 3 * DAY_MS
    const writer = writerFor(dir, { node: 'new', retentionDays: 5, nowMs: nowMs + 5 * DAY_MS })
    writer.append()
    assert.deepEqual(writer.cleanup(nowMs + 5 * DAY_MS).removed, [FIRST, 'audit_2026-02-02.jsonl'])
    writer.check()
    assert.equal(writer.takeLost(), 0)
    writer.close()
  })

  test('removes files of a chain forked by an unlocked start', async (t) => {
    const dir = await temporary(t)
    const writer = writerFor(dir, { retentionDays: 1 })
    const startAgain = (nowMs: number): void => {
      const second = writerFor(dir, { nowMs })
      second.append()
      second.close()
    }
    writer.append(puts(['a']))
    startAgain(NOON)
    assert.throws(() => writer.append(puts(['b'])), /was changed/)
    writer.append()
    // On a later day it begins a file of its own.
    startAgain(NOON + DAY_MS)
    writer.append(puts(['c'], NOON + DAY_MS))
    for (const day of [2, 3]) writer.append(puts(['d'], NOON + day * DAY_MS))
    assert.deepEqual(writer.cleanup(NOON + 3 * DAY_MS).removed, [
      FIRST,
      'audit_2026-01-31_2.jsonl',
      'audit_2026-02-01.jsonl',
      'audit_2026-02-01_2.jsonl',
    ])
    writer.close()
    assert.equal((await verify(dir, [])).result, 'intact')
  })

  test('counts the entries of removed and truncated files once', async (t) => {
    const dir = await temporary(t)
    const earlier = writerFor(dir)
    earlier.append(puts(['a', 'b']))
    earlier.close()
    const writer = writerFor(dir, { nowMs: NOON + DAY_MS })
    writer.append()
    const { bytes, file } = writer
    writer.append(puts(['c', 'd'], NOON + DAY_MS))
    fs.rmSync(join(dir, FIRST))
    writer.check()
    assert.equal(writer.takeLost(), 3)
    fs.truncateSync(join(dir, file!), bytes)
    assert.throws(() => writer.check(), /was changed, moved or removed/)
    writer.check()
    assert.equal(writer.takeLost(), 2)
    writer.close()
  })

  test('never writes to an unlocked directory or another log', MOVES_DIRECTORY, async (t) => {
    const dir = join(await temporary(t), 'log')
    fs.mkdirSync(dir)
    const writer = writerFor(dir, { lock: lockOf(dir), plainKeys: false })
    writer.append(puts(['a']))
    fs.renameSync(dir, `${dir}.old`)
    const successor = writerFor(dir)
    successor.append(puts(['x', 'y']))
    successor.close()
    const before = await filesOf(dir)
    assert.throws(() => writer.append(puts(['b'])), /was changed, moved or removed/)
    assert.throws(() => writer.append(), /was replaced by another process/)
    writer.check({ error: 'in use', code: 'DIRECTORY_LOCKED' })
    assert.throws(() => writer.append(), /in use/)
    writer.check(lockOf(dir))
    assert.throws(() => writer.append(), /contains another log/)
    writer.close()
    assert.deepEqual([await filesOf(dir), fs.readdirSync(dir)], [before, [FIRST]])
  })
})

suite('a node', { ...MOVES_DIRECTORY, concurrency: true }, () => {
  const reportOf = async (db: Concord) =>
    (await db.status()).reports['audit-log'] as { trouble: string | null; lost: number }

  test('refuses a second start on its data or log', async (t) => {
    const { db, dir, log } = await audited(t)
    await db.put('a', 1)
    assert.equal((await rejection(reopened(t, dir))).code, 'DIRECTORY_LOCKED')
    const other = await temporary(t)
    const error = await rejection(reopened(t, other, { dir: log }))
    assert.equal(error.code, 'DIRECTORY_LOCKED')
    assert.match(error.message, /plugins\.audit-log\.dir\): \S+audit is already open in this process/)
    await db.put('a', 2)
    const { result, entries } = await db.audit.verify()
    assert.equal(result, 'intact')
    assert.equal((await all(db.audit.query({ operation: 'audit.start' }))).length, 1, String(entries))
    await db.close()
    await reopened(t, other, { dir: log })
  })

  test('detects a lost log while idle, refuses writes, and recovers', async (t) => {
    const config = { plugins: { prometheus: { listen: false } } } as const
    const { db, log } = await audited(t, { failClosed: true, plainKeys: true }, config)
    await db.put('a', 1)
    const { entries } = await db.audit.verify()
    // The file keeps the log from continuing until the test has seen the refusal.
    fs.rmSync(log, { recursive: true })
    fs.writeFileSync(log, '')
    await until('the loss is reported', async () => (await reportOf(db)).lost >= entries)
    assert.equal((await rejection(db.put('b', 1))).code, 'NOT_READY')
    const metrics = await db.plugin('prometheus').text()
    assert.match(metrics, /^concord_audit_blocked 1$/m)
    assert.match(metrics, /^concord_audit_dropped_total [1-9]/m)
    fs.rmSync(log)
    await db.audit.cleanup()
    await db.put('c', 1)
    assert.equal((await entriesOf(db)).at(-1)!.key, 'c')
    assert.equal((await all(db.audit.query({ operation: 'audit.lost' }))).length, 1)
    assert.equal((await rejection(reopened(t, await temporary(t), { dir: log }))).code, 'DIRECTORY_LOCKED')
  })

  test('writes no log into a directory that has replaced its data directory', async (t) => {
    const { db, dir } = await audited(t)
    const data = join(dir, 'data')
    await db.audit.verify()
    // The node saves its first anchor in the background. That write must not be under way during the replacement.
    await until('the first anchor is saved', () => fs.existsSync(join(data, 'audit.anchor')))
    fs.renameSync(data, `${data}.old`)
    fs.mkdirSync(data)
    await db.put('a', 1).catch(() => undefined)
    await db.audit.rotate().catch(() => undefined)
    assert.equal((await until('the node has stopped', () => db.closed)).reason, 'failed')
    assert.deepEqual(fs.readdirSync(data), [])
  })
})

test(
  'ctx.lockDirectory resolves links, repairs its files, and notices a new directory',
  needs('symbolic links', 'deletion and renaming of open directories'),
  async (t) => {
    const root = fs.realpathSync(await temporary(t))
    const dir = join(root, 'real', 'own')
    fs.mkdirSync(join(root, 'real'))
    fs.symlinkSync('real', join(root, 'link'))
    const files = definePlugin({
      name: 'files',
      version: '1.0.0',
      apiVersion: 1,
      setup: (ctx) => ({ lock: (at: string) => ctx.lockDirectory(at) }),
    })
    const db = await memoryNode(t, { use: [files], plugins: { files: true } as never })
    const { lock } = db.plugin(files)
    await assert.rejects(lock('own'), { code: 'INVALID_ARGUMENT', message: /expected an absolute path/ })
    const first = await lock(join(root, 'link', 'own'))
    assert.equal(first.path, dir)
    await assert.rejects(lock(dir), { code: 'DIRECTORY_LOCKED' })
    for (const name of fs.readdirSync(dir)) fs.rmSync(join(dir, name))
    assert.deepEqual([await first.isHeld(), await first.isHeld()], [true, true])
    assert.deepEqual(fs.readdirSync(dir).sort(), ['.concord.lock', '.concord.pid'])
    fs.rmSync(dir, { recursive: true })
    const second = await lock(dir)
    assert.equal(await first.isHeld(), false)
    await first.release()
    assert.deepEqual(fs.readdirSync(dir).sort(), ['.concord.lock', '.concord.pid'])
    await db.close()
    assert.deepEqual([await second.isHeld(), fs.readdirSync(dir)], [false, ['.concord.lock']])
    await assert.rejects(lock(dir), { code: 'STOPPED' })
  },
)
