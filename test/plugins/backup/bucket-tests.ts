/** The tests that every S3 service passes, and helpers for the tests of buckets. */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { writeFile } from 'node:fs/promises'
import { extname, join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { type TestContext, test } from 'node:test'

import type { S3Config } from '../../../plugins/backup/options.ts'
import type { BackupPlace } from '../../../plugins/backup/targets/place.ts'
import { s3Place } from '../../../plugins/backup/targets/s3-place.ts'
import type { Concord } from '../../../runtime/index.ts'
import { systemPorts } from '../../../runtime/system/system-ports.ts'
import { LONG_TIMEOUT } from '../../support/deadlines.ts'
import { localCluster } from '../../support/local-cluster.ts'
import { atEnd, memoryNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

const AWS = /^AWS_/
const MIB = 1024 * 1024

/** The only keys that s3rver accepts. */
export const KEYS = { AWS_ACCESS_KEY_ID: 'S3RVER', AWS_SECRET_ACCESS_KEY: 'S3RVER' }

/** Sets only these variables of AWS: no credentials of this machine are used, and no request leaves it. */
export function withAws(t: TestContext, variables: Record<string, string>): void {
  const before = { ...process.env }
  for (const name of Object.keys(process.env)) if (AWS.test(name)) delete process.env[name]
  const none = {
    AWS_EC2_METADATA_DISABLED: 'true',
    AWS_CONFIG_FILE: '/none',
    AWS_SHARED_CREDENTIALS_FILE: '/none',
  }
  Object.assign(process.env, none, variables)
  t.after(() => {
    for (const name of Object.keys(process.env)) if (AWS.test(name)) delete process.env[name]
    Object.assign(process.env, before)
  })
}

/** Enough for three parts. */
export async function largeFile(t: TestContext): Promise<{ readonly file: string; readonly bytes: Buffer }> {
  const bytes = randomBytes(12 * MIB)
  const file = join(await temporary(t), 'content')
  await writeFile(file, bytes)
  return { file, bytes }
}

/** Stores enough for a backup of two parts. */
export async function fill(db: Concord): Promise<void> {
  for (let at = 0; at < 12; at++) await db.put(`large/${at}`, randomBytes(MIB / 2))
}

async function placeIn(t: TestContext, s3: S3Config): Promise<BackupPlace> {
  const end = new AbortController()
  atEnd(t, async () => end.abort())
  return s3Place(s3, { clock: systemPorts.clock, signal: end.signal })
}

/**
 * Runs a cluster with `autopilot` that makes a backup, sets the key `k` to 1, and stops in order. Returns a function that
 * starts a new cluster of that name on an empty disk.
 */
export async function successorOf(
  t: TestContext,
  s3: S3Config,
): Promise<(changes?: Partial<S3Config>) => Promise<Concord>> {
  const cluster = await localCluster(t, ['a'], { ...LONG_TIMEOUT, pluginTimeoutMs: LONG_TIMEOUT.timeoutMs })
  const start = (changes?: Partial<S3Config>): Promise<Concord> => {
    cluster.wipe('a')
    return cluster.start('a', { plugins: { autopilot: true, backup: { s3: { ...s3, ...changes } } } })
  }
  const first = await start()
  await first.backup.create()
  await first.put('k', 1)
  await first.close()
  return start
}

/** Waits until the node gives this reason for not being ready. Fails if it becomes ready instead. */
export async function untilWaitsFor(db: Concord, reason: RegExp): Promise<void> {
  const status = await until('the node is ready, or gives the reason', async () => {
    const { ready, waitsFor } = await db.status()
    return (ready || reason.test(waitsFor ?? '')) && { ready }
  })
  assert.deepEqual(status, { ready: false })
}

/** @param emptyFolder returns the options for a place without objects, on a service that accepts `keys`. */
export function bucketTests(emptyFolder: (t: TestContext) => Promise<S3Config>, keys = KEYS): void {
  const prepared = (t: TestContext): Promise<S3Config> => {
    withAws(t, keys)
    return emptyFolder(t)
  }

  test('are made, listed, verified, restored and removed', async (t) => {
    const db = await memoryNode(t, { plugins: { backup: { s3: await prepared(t) } } })
    assert.deepEqual(await db.backup.list(), [])
    await db.put('a', randomBytes(1000))
    const value = await db.get('a')
    const made = await db.backup.create()
    await db.put('a', 2)
    assert.deepEqual(await db.backup.list(), [made])
    assert.equal((await db.backup.verify({ name: made.name })).isValid, true)
    await db.backup.restore({ name: made.name })
    assert.deepEqual(await db.get('a'), value)
    const second = await db.backup.create()
    assert.deepEqual(await db.backup.cleanup({ keepCount: 1, keepDays: 0 }), { removed: [made.name] })
    assert.deepEqual(await db.backup.list(), [second])
  })

  test('are uploaded in parts, and read whole or in ranges', async (t) => {
    const place = await placeIn(t, await prepared(t))
    const { file, bytes } = await largeFile(t)
    await place.write('a.backup', file, t.signal)
    assert.deepEqual(
      (await place.list()).map(({ name, sizeBytes }) => [name, sizeBytes]),
      [['a.backup', bytes.length]],
    )
    assert.ok((await buffer(place.read('a.backup'))).equals(bytes))
    // At the start, across two parts, and at the end.
    for (const from of [0, 5 * MIB - 4, bytes.length - 8]) {
      const to = from + 8
      assert.deepEqual(await buffer(place.read('a.backup', { from, to })), bytes.subarray(from, to))
    }
    await place.remove('a.backup')
    await place.remove('a.backup')
    await assert.rejects(buffer(place.read('a.backup')), { code: 'STORAGE_FAILED', message: /NoSuchKey/ })
  })

  test('end with a last one and its mark, from which a new cluster is founded once its credentials are right', async (t) => {
    const s3 = await prepared(t)
    const place = await placeIn(t, s3)
    const kinds = async (): Promise<string[]> => (await place.list()).map(({ name }) => extname(name)).sort()
    const cluster = await localCluster(t, ['a'], {
      ...LONG_TIMEOUT,
      pluginTimeoutMs: LONG_TIMEOUT.timeoutMs,
      plugins: { autopilot: true, backup: { s3 } },
    })
    const first = await cluster.start('a')
    await first.put('k', 1)
    await first.close()
    assert.deepEqual(await kinds(), ['.backup', '.empty', '.ended'])
    cluster.wipe('a')
    process.env['AWS_ACCESS_KEY_ID'] = 'WRONG'
    const refused = await cluster.start('a')
    await until('the reason', async () => /access key/i.test((await refused.status()).waitsFor ?? ''))
    await refused.close()
    Object.assign(process.env, keys)
    assert.equal(await (await cluster.start('a')).get('k'), 1)
    await until('the end is marked as replaced', async () => (await kinds()).includes('.replaced'))
  })
}
