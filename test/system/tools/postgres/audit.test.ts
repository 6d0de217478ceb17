/** The audit logs of processes that share a `node.id`. */
import assert from 'node:assert/strict'
import { copyFile, readFile, rename, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { after, test, type TestContext } from 'node:test'
import { gunzipSync } from 'node:zlib'
import { type Concord, open } from '../../../../runtime/index.ts'
import { unpack } from '../../../golden/files.ts'
import { filesOf } from '../../../plugins/audit-log/log.ts'
import { puts, writerFor } from '../../../plugins/audit-log/written.ts'
import { atEnd, temporary } from '../../../support/node.ts'
import { startPostgres } from '../../../support/postgres.ts'
import { until } from '../../../support/until.ts'

const server = await startPostgres()
after(() => server.close())
// test/golden/README.md describes the dump. It has the records of n1 and n2, so the other tests use other ids.
const dump = gunzipSync(await readFile(new URL('../../../golden/postgres-audit.sql.gz', import.meta.url)))
await server.query(`set role app; ${dump.toString()}`)

const TIMEOUT_MS = 60_000
const OLD = 'the signing key of last year'
const NEW = 'the signing key of this year'

async function started(t: TestContext, id: string, dir: string, key?: string): Promise<Concord> {
  const db = await open({
    node: { id },
    storage: { postgres: { url: server.url } },
    log: { level: 'silent' },
    timeoutMs: TIMEOUT_MS,
    plugins: {
      'audit-log': {
        dir,
        ...(key && { key }),
        oldKeys: [OLD],
        retentionDays: 36_500,
        deadlineMs: TIMEOUT_MS,
      },
    },
  })
  atEnd(t, () => db.close())
  return db
}

/** What the processes with this id have reported. A process reports after it has written its other records. */
async function reportOf(db: Concord, id: string): Promise<string | null | undefined> {
  const { members } = (await db.status()).reports['audit-log'] as { members: Record<string, string | null> }
  return members[id]
}

/** Runs a process until it has recorded its key, and returns the kinds of problems in its log. */
async function problems(
  t: TestContext,
  id: string,
  dir: string,
  key?: string,
  writes = 0,
): Promise<string[]> {
  const db = await started(t, id, dir, key)
  await until('the process has reported', async () => (await reportOf(db, id)) === null)
  for (let at = 0; at < writes; at++) await db.audit.log({ operation: 'login' })
  const report = await db.audit.verify()
  await db.close()
  return [...new Set(report.problems.map(({ kind }) => kind))]
}

/** Replaces the entries with a valid chain of ten. */
async function rewrite(dir: string, key: string | undefined): Promise<void> {
  for (const name of (await filesOf(dir)).keys()) await rm(join(dir, name))
  const writer = writerFor(dir, { key })
  writer.append(puts(Array.from({ length: 9 }, () => 'rewritten')))
  writer.close()
}

test('each log changes its key at its own entry, and keeps that record whatever happens to its id', async (t) => {
  const root = await temporary(t)
  const [quiet, busy, moved] = [join(root, 'quiet'), join(root, 'busy'), join(root, 'moved')]
  for (const key of [OLD, NEW]) {
    assert.deepEqual(await problems(t, 'paths', quiet, key), [])
    assert.deepEqual(await problems(t, 'paths', busy, key, 20), [])
  }
  await rewrite(quiet, OLD)
  assert.deepEqual(await problems(t, 'paths', quiet, NEW), ['old-key'])
  await copyFile(join(busy, 'log.id'), join(quiet, 'log.id'))
  assert.deepEqual(await problems(t, 'paths', quiet, NEW), ['old-key'])
  await rm(join(quiet, 'log.id'))
  assert.deepEqual(await problems(t, 'paths', quiet, NEW), ['old-key'])
  await rename(quiet, moved)
  await rewrite(moved, undefined)
  assert.deepEqual(await problems(t, 'paths', moved, NEW), ['unsigned'])
})

test('a log keeps its record of keys if its node.id changes at each start, as the default does', async (t) => {
  const dir = join(await temporary(t), 'audit')
  assert.deepEqual(await problems(t, 'host-1', dir, undefined, 1), [])
  assert.deepEqual(await problems(t, 'host-2', dir, OLD), [])
  assert.deepEqual(await problems(t, 'host-3', dir, NEW), [])
  await rewrite(dir, OLD)
  assert.deepEqual(await problems(t, 'host-4', dir, NEW), ['old-key'])
  await rm(join(dir, 'log.id'))
  await rewrite(dir, undefined)
  assert.deepEqual(await problems(t, 'host-5', dir, NEW), ['unsigned'])
})

test('volumes that are mounted at one path turn on signing and change their keys independently', async (t) => {
  const volumes = [await temporary(t), await temporary(t)]
  const mount = join(await temporary(t), 'audit')
  for (const key of [undefined, OLD, NEW]) {
    for (const [at, volume] of volumes.entries()) {
      await rename(volume, mount)
      assert.deepEqual(await problems(t, 'volumes', mount, key, at * 20), [])
      await rename(mount, volume)
    }
  }
})

test('logs of 9ecd9075 verify, can change their keys, and are still held to their record', async (t) => {
  const root = await temporary(t)
  unpack('postgres-audit', root)
  assert.deepEqual(await problems(t, 'n1', join(root, 'quiet'), NEW), [])
  assert.deepEqual(await problems(t, 'n1', join(root, 'busy'), NEW), [])
  assert.deepEqual(await problems(t, 'n2', join(root, 'rotated'), NEW), [])
  const rewritten = join(root, 'rewritten')
  unpack('postgres-audit/rotated', rewritten)
  await rewrite(rewritten, OLD)
  assert.deepEqual(await problems(t, 'n2', rewritten, NEW), ['old-key'])
})

test('a healthy process neither hides the failure of another, nor logs its gap', async (t) => {
  const blocked = join(await temporary(t), 'audit')
  await writeFile(blocked, 'not a directory')
  const gapsOf = async (db: Concord): Promise<number> =>
    (await db.audit.query({ operation: 'audit.lost' }).toArray()).length
  const failing = await started(t, 'failures', blocked)
  await until('the failure is reported', () => reportOf(failing, 'failures'))
  const before = (await failing.status()).revision
  const healthy = await started(t, 'failures', await temporary(t))
  await until(
    'its key record and report are written',
    async () => (await healthy.status()).revision >= before + 2,
  )
  assert.equal(typeof (await reportOf(healthy, 'failures')), 'string')
  await failing.close()
  await until('only the healthy one counts', async () => (await reportOf(healthy, 'failures')) === null)
  assert.equal(await gapsOf(healthy), 0)
  await rm(blocked)
  const repaired = await started(t, 'failures', blocked)
  await until('the gap is in the right log', async () => (await gapsOf(repaired)) === 1)
})
