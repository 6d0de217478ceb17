// What a start, a takeover and a new member replay depends on the data, not on the calls that have made it.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { type Config, type Store, open } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

const LIMITS = { plugins: { coordination: true }, timeoutMs: 60_000, shutdownMs: 120_000 } satisfies Config
const RATE = { limit: 1_000_000, window: 3600 }

/** Calls of rate limits on 50 counters: little log, and much work for a replay. */
async function countCalls(db: Pick<Store, 'limit'>, calls: number): Promise<void> {
  for (let done = 0; done < calls; done += 500)
    await Promise.all(Array.from({ length: 500 }, (_, at) => db.limit(`user-${at % 50}`, RATE)))
}

const usedBy = async (db: Pick<Store, 'limit'>): Promise<number> => (await db.limit('user-0', RATE)).used - 1

test('many small commands make a snapshot due long before snapshot.logBytes', async (t) => {
  const db = await fileNode(t, await temporary(t), LIMITS)
  await countCalls(db, 5000)
  assert.equal((await db.status()).snapshotIndex, 0)
  await countCalls(db, 20_000)
  await until('a snapshot is taken', async () => (await db.status()).snapshotIndex > 0)
})

test('a larger store takes its snapshots less often', async (t) => {
  const db = await fileNode(t, await temporary(t), LIMITS)
  for (let from = 0; from < 400_000; from += 500)
    await db.putMany(Array.from({ length: 500 }, (_, at) => ({ key: `k/${from + at}`, value: 0 })))
  // The first call may join a snapshot that began earlier.
  await db.cluster.snapshot()
  const { index } = await db.cluster.snapshot()
  await countCalls(db, 25_000)
  assert.equal((await db.status()).snapshotIndex, index)
})

test('an orderly close leaves nothing to replay, but takes no snapshot for a few writes', async (t) => {
  const dir = await temporary(t)
  const first = await fileNode(t, dir, LIMITS)
  await countCalls(first, 500)
  await first.close()
  const second = await fileNode(t, dir, LIMITS)
  assert.equal((await second.status()).snapshotIndex, 0)
  await countCalls(second, 5000)
  const { appliedIndex } = await second.status()
  await second.close()
  const third = await fileNode(t, dir, LIMITS)
  assert.equal((await third.status()).snapshotIndex, appliedIndex)
  assert.equal(await usedBy(third), 5500 / 50)
})

test('the successor of a shared node starts from the snapshot that the owner took when it closed', async (t) => {
  const config = {
    ...LIMITS,
    shared: true,
    storage: { dir: await temporary(t) },
    log: { level: 'silent' },
  } as const
  const program = `
    const { open } = await import(${JSON.stringify(import.meta.resolve('../../../dist/runtime/index.js'))})
    const db = await open(${JSON.stringify(config)})
    process.stdin.on('end', () => db.close()).resume()
    console.log('open')`
  const owner = spawn(process.execPath, ['--input-type=module', '-e', program], {
    stdio: ['pipe', 'pipe', 'inherit'],
  })
  t.after(() => owner.kill())
  await once(owner.stdout, 'data')
  const successor = await open(config)
  atEnd(t, () => successor.close())
  await countCalls(successor, 5000)
  const { appliedIndex } = await successor.status()
  owner.stdin.end()
  await once(owner, 'exit')
  // A node may add entries of its own after the snapshot.
  assert.ok((await successor.status()).snapshotIndex >= appliedIndex, 'the snapshot has all calls')
  assert.equal(await usedBy(successor), 5000 / 50)
})

test('a member that joins gets the snapshot, although the whole log is smaller than snapshot.keepBytes', async (t) => {
  const cluster = await testCluster({ nodes: 1, config: LIMITS })
  t.after(() => cluster.close())
  const founder = cluster.node('n1').db
  await countCalls(founder, 45_000)
  await cluster.advance(1000)
  const { snapshotIndex } = await founder.status()
  assert.ok(snapshotIndex > 0)
  const { db } = await cluster.start('n2')
  await db.ready()
  assert.equal((await db.status()).snapshotIndex, snapshotIndex)
  assert.equal(await usedBy(db), 45_000 / 50)
})

test('the entries of writes made one at a time leave the disk, long before they fill a segment', async (t) => {
  const dir = await temporary(t)
  const db = await fileNode(t, dir, { storage: { dir, fsync: 'never' }, timeoutMs: 60_000 })
  // Segments double in size, so this makes them large.
  for (let round = 0; round < 16; round++) await db.put('large', Buffer.alloc(1_000_000))
  const segments = async (): Promise<string[]> =>
    (await readdir(join(dir, 'log'))).filter((name) => name.startsWith('segment-')).sort()
  const large = (await segments()).at(-1)!
  while ((await segments()).includes(large)) {
    for (let put = 0; put < 1000; put++) await db.put('small', put)
    assert.ok((await db.status()).appliedIndex < 80_000, 'the large segment is not deleted')
  }
})

test('a member catches up although its leader takes several snapshots in each election timeout', async (t) => {
  const cluster = await testCluster()
  t.after(() => cluster.close())
  const { name } = await cluster.leader()
  await cluster.stop(name)
  const leader = (await cluster.leader()).db
  await leader.putMany(Array.from({ length: 500 }, (_, at) => ({ key: `k/${at}`, value: at })))
  for (let round = 0; round < 20; round++) await leader.put('large', Buffer.alloc(1_000_000))
  const writeAndSnapshot = async (): Promise<void> => {
    await leader.increment('rounds')
    await leader.cluster.snapshot()
    await cluster.advance(200)
  }
  for (let round = 0; round < 10; round++) await writeAndSnapshot()
  // The leader closes the snapshot that it has chosen for the absent member.
  await cluster.advance(35_000)
  await writeAndSnapshot()
  const { db } = await cluster.start(name)
  for (let round = 0; round < 25; round++) await writeAndSnapshot()
  assert.equal((await db.status()).readiness, 'ready')
  assert.equal(db.local.get('k/499'), 499)
})

test('on a slow disk, close gives up its snapshot instead of waiting for its fsyncs', async (t) => {
  const cluster = await testCluster({ nodes: 1, config: { ...LIMITS, shutdownMs: 4000 } })
  t.after(() => cluster.close())
  await countCalls(cluster.node('n1').db, 5000)
  cluster.slowDisk('n1', 2000)
  await cluster.stop('n1')
  cluster.slowDisk('n1', 0)
  const { db } = await cluster.start('n1')
  assert.equal((await db.status()).snapshotIndex, 0)
  assert.equal(await usedBy(db), 5000 / 50)
})

test('a start replays its log before it takes a snapshot, and lists its keys at once', async (t) => {
  const dir = await temporary(t)
  // Without time to close, the log is left as after a kill.
  const first = await fileNode(t, dir, { timeoutMs: 60_000, shutdownMs: 0 })
  const keyOf = (n: number): string => `k/${(n * 7919) % 30_000}`
  for (let from = 0; from < 30_000; from += 500)
    await first.putMany(
      Array.from({ length: 500 }, (_, at) => ({ key: keyOf(from + at), value: 'v'.repeat(100) })),
    )
  await first.deleteMany(['k/1', 'k/10'])
  const { appliedIndex, snapshotIndex } = await first.status()
  await first.close()
  assert.equal(snapshotIndex, 0)

  const second = await fileNode(t, dir, {
    timeoutMs: 60_000,
    snapshot: { logBytes: 1024 * 1024, keepBytes: 0 },
  })
  const keys: string[] = []
  for await (const { key } of second.entries({ prefix: 'k/1' })) keys.push(key)
  const all = Array.from({ length: 30_000 }, (_, n) => keyOf(n))
  assert.deepEqual(
    keys,
    all
      .filter((key) => key.startsWith('k/1'))
      .sort()
      .slice(2),
  )
  const taken = await until('a snapshot is taken', async () => (await second.status()).snapshotIndex)
  assert.ok(taken >= appliedIndex, `the snapshot is at ${taken}, and the log ended at ${appliedIndex}`)
})

test('a start keeps the data of the first entry after its snapshot, in a log that begins before it', async (t) => {
  const dir = await temporary(t)
  const config = { timeoutMs: 60_000, shutdownMs: 0 }
  // The log is read in parts of 256 KiB, so each of these entries needs a part of its own.
  const valueOf = (key: string): string => key.repeat(200_000)
  const first = await fileNode(t, dir, config)
  for (const key of 'ab') await first.put(key, valueOf(key))
  await first.cluster.snapshot()
  for (const key of 'cde') await first.put(key, valueOf(key))
  await first.close()

  const second = await fileNode(t, dir, config)
  for (const key of 'abcde') assert.ok((await second.get(key)) === valueOf(key), `the value of ${key}`)
})
