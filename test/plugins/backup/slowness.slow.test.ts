// Backups and restores with a busy event loop, a slow disk or a slow destination.
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import fs from 'node:fs'
import { type TestContext, suite, test } from 'node:test'
import { setImmediate as nextPass } from 'node:timers/promises'
import * as zlib from 'node:zlib'

import { testCluster } from '../../../runtime/testing/index.ts'
import { passesOf } from '../../support/busy-loop.ts'
import { stopSystemClock } from '../../support/clock.ts'
import { fileNode, memoryNode, temporary } from '../../support/node.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'
import { until } from '../../support/until.ts'
import { memoryPlace } from './memory-place.ts'
import { ownTemporary } from './own-temporary.ts'

holdTimeDuringRealWork()

ownTemporary()

const MIB = 1024 * 1024

async function backupCluster(t: TestContext) {
  const place = memoryPlace()
  const cluster = await testCluster({ nodes: 3, config: { plugins: { backup: { place: () => place } } } })
  t.after(() => cluster.close())
  const { db, name } = await cluster.leader()
  const slowDisks = (delayMs: number): void => {
    for (const node of cluster.nodes) cluster.slowDisk(node.name, delayMs)
  }
  return { place, cluster, db, name, slowDisks }
}

/** Begins a backup whose upload lasts until `finish` is called. */
async function heldBackup({ place, cluster, db }: Awaited<ReturnType<typeof backupCluster>>) {
  const begun = Promise.withResolvers<void>()
  const finished = Promise.withResolvers<void>()
  place.before = () => {
    begun.resolve()
    return finished.promise
  }
  const outcome = db.backup.create().then(
    () => 'created',
    (error: Error) => error.message,
  )
  await cluster.settle(begun.promise)
  return {
    finish: (): Promise<string> => {
      finished.resolve()
      return cluster.settle(outcome)
    },
  }
}

suite('the backup lock in a slow cluster', () => {
  for (const [when, laterMs] of [
    ['the backup goes on, and keeps its lock', 60_000],
    ['a backup that ends before the next renewal frees its lock', 0],
  ] as const) {
    test(`after a renewal was committed too late, ${when}`, async (t) => {
      const setup = await backupCluster(t)
      const { cluster, db, slowDisks } = setup
      const backup = await heldBackup(setup)
      await cluster.advance(9000)
      slowDisks(7000)
      await cluster.advance(2000)
      slowDisks(0)
      await cluster.advance(12_000 + laterMs)
      await assert.rejects(db.backup.create(), { code: 'CONFLICT' })
      assert.equal(await backup.finish(), 'created')
      await db.backup.create()
    })
  }

  test('a backup is aborted if another node has really taken its lock', async (t) => {
    const setup = await backupCluster(t)
    const { cluster, name } = setup
    const first = await heldBackup(setup)
    cluster.partition([name])
    await cluster.advance(60_000)
    const { db } = cluster.nodes.find((node) => node.name !== name)!
    const second = await heldBackup({ ...setup, db })
    cluster.heal()
    await cluster.advance(30_000)
    assert.match(await first.finish(), /another node has taken the backup lock/)
    assert.equal(await second.finish(), 'created')
  })
})

suite('a restore in a slow cluster', () => {
  test('it finishes although each commit takes longer than the first attempt of a part may', async (t) => {
    const { cluster, db, slowDisks } = await backupCluster(t)
    await db.put('saved', 1)
    const { name } = await db.backup.create()
    await db.backup.restore({ name })
    await db.delete('saved')
    slowDisks(12_000)
    await cluster.settle(db.backup.restore({ name }))
    slowDisks(0)
    assert.equal(await db.get('saved'), 1)
  })

  test('it sends one part at a time while commits are slow, so that other writes wait little', async (t) => {
    const { cluster, db, slowDisks } = await backupCluster(t)
    for (let at = 0; at < 8; at++) await db.put(`saved/${at}`, randomBytes(MIB / 4))
    const { name } = await db.backup.create()
    let mostBytes = 0
    const onAppend = (event: unknown): void => {
      mostBytes = Math.max(mostBytes, (event as { bytes: number }).bytes)
    }
    subscribe('concord.log.append', onAppend)
    t.after(() => unsubscribe('concord.log.append', onAppend))
    slowDisks(1500)
    await cluster.settle(db.backup.restore({ name }))
    assert.ok(mostBytes >= MIB / 4 && mostBytes < MIB / 2, `${mostBytes} bytes in one write of the log`)
  })
})

suite('backups in a busy application', () => {
  test('a file passes the thread pool in few round trips, since each takes a pass of the event loop', async (t) => {
    const db = await fileNode(t, await temporary(t), { plugins: { backup: true } })
    for (let at = 0; at < 16; at++) await db.put(`saved/${at}`, randomBytes(MIB / 4))
    const reads = t.mock.method(fs, 'read')
    const chunks = t.mock.method(zlib.ZstdCompress.prototype, 'push')
    const { name } = await db.backup.create()
    await db.backup.verify({ name })
    assert.ok(reads.mock.callCount() < 20, `${reads.mock.callCount()} reads`)
    assert.ok(chunks.mock.callCount() < 60, `${chunks.mock.callCount()} chunks`)
  })

  test('a verification takes few passes of a slow event loop', async (t) => {
    const clock = stopSystemClock(t)
    const place = memoryPlace()
    const db = await memoryNode(t, { plugins: { backup: { place: () => place } } })
    for (let at = 0; at < 16; at++) await db.put(`saved/${at}`, randomBytes(MIB / 4))
    const { name } = await db.backup.create()
    const passes = await passesOf(() => db.backup.verify({ name }), clock, 100)
    assert.ok(passes < 8, `${passes} passes`)
  })
})

test('an aborted verification stops its download', async (t) => {
  const place = memoryPlace()
  const db = await memoryNode(t, { plugins: { backup: { place: () => place } } })
  for (let at = 0; at < 16; at++) await db.put(`saved/${at}`, randomBytes(MIB / 4))
  const { name, sizeBytes } = await db.backup.create()
  const caller = new AbortController()
  let sentBytes = 0
  let isClosed = false
  place.read = async function* () {
    try {
      for (; sentBytes < sizeBytes; sentBytes += MIB / 4) {
        yield place.files.get(name)!.subarray(sentBytes, sentBytes + MIB / 4)
        caller.abort()
        await nextPass()
      }
    } finally {
      isClosed = true
    }
  }
  await assert.rejects(db.backup.verify({ name, signal: caller.signal }), { name: 'AbortError' })
  await until('the download has ended', () => isClosed)
  assert.ok(sentBytes < sizeBytes / 2, `${sentBytes} bytes`)
})
