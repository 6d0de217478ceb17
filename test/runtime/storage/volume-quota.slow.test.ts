// H37: a store on a real volume stops growing while its next snapshot still fits.
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { rm, statfs, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { suite, test } from 'node:test'
import type { Concord, ConcordError } from '../../../runtime/index.ts'
import { LONG_TIMEOUT } from '../../support/deadlines.ts'
import { localCluster, makeLeader } from '../../support/local-cluster.ts'
import { canMount, mounted } from '../../support/mount.ts'
import { fileNode, temporary } from '../../support/node.ts'
import { until } from '../../support/until.ts'

const MiB = 2 ** 20
const value = (): Buffer => randomBytes(200_000)
const quotaOf = async (db: Concord): Promise<number> => (await db.status()).memory.quotaBytes / MiB

/** Repeats a write while the log waits for a snapshot. Returns the error of any other refusal. */
async function refusalOf(write: () => Promise<unknown>): Promise<ConcordError | undefined> {
  let refusal: ConcordError | undefined
  await until('the log has room', async () => {
    refusal = await write().then(
      () => undefined,
      (error: ConcordError) => error,
    )
    return refusal?.code !== 'STORAGE_FULL'
  })
  return refusal
}

async function grow(db: Concord): Promise<{ keys: string[]; refusal: ConcordError }> {
  for (const keys: string[] = []; keys.length < 500; keys.push(`key/${keys.length}`)) {
    const refusal = await refusalOf(() => db.put(`key/${keys.length}`, value(), LONG_TIMEOUT))
    if (refusal !== undefined) return { keys, refusal }
  }
  assert.fail('no write was refused')
}

/** Writes more than the log can hold. */
async function overwrite(db: Concord, keys: readonly string[]): Promise<void> {
  for (const key of keys) assert.equal(await refusalOf(() => db.put(key, value(), LONG_TIMEOUT)), undefined)
}

suite('the quota of a volume', { skip: !canMount() && 'needs root and tmpfs' }, () => {
  test('refuses only growth, also with limits.memoryBytes and after a restart, and follows the volume', async (t) => {
    const volume = await mounted(t, 64)
    const config = { limits: { memoryBytes: 1024 * MiB }, plugins: { 'event-stream': true } }
    let db = await fileNode(t, volume.path, config)
    const { keys, refusal } = await grow(db)
    assert.equal(refusal.code, 'MEMORY_FULL')
    assert.match(refusal.message, /of the 24 MiB that the volume of n1 has for data/)
    assert.match((await db.status()).unsafe.join(), /volume: the store uses/)
    await overwrite(db, keys)
    await db.close()

    db = await fileNode(t, volume.path, config)
    await db.ready(LONG_TIMEOUT)
    assert.equal((await refusalOf(() => db.put('more', value(), LONG_TIMEOUT)))?.code, 'MEMORY_FULL')
    assert.equal(await refusalOf(() => db.delete(keys[0]!)), undefined)
    await overwrite(db, ['more'])
    volume.resize(128)
    await until('the quota has grown', async () => (await quotaOf(db)) === 52)
    await overwrite(db, ['still more'])
  })

  test('counts other files, until they are deleted', async (t) => {
    const { path } = await mounted(t, 96)
    await writeFile(join(path, 'backups'), Buffer.alloc(48 * MiB))
    const db = await fileNode(t, path)
    await until('the other files count', async () => (await quotaOf(db)) < 20)
    const { keys, refusal } = await grow(db)
    assert.equal(refusal.code, 'MEMORY_FULL')
    await overwrite(db, keys)
    await rm(join(path, 'backups'))
    await until('the quota has grown', async () => (await quotaOf(db)) === 38)
    await overwrite(db, ['more'])
  })

  test('of one small member holds for the cluster, and that member keeps up', async (t) => {
    const { path } = await mounted(t, 48)
    const cluster = await localCluster(t, ['a', 'b', 'c'])
    const [leader, , small] = await Promise.all([
      cluster.start('a'),
      cluster.start('b'),
      cluster.start('c', { storage: { dir: join(path, 'data') } }),
    ])
    await leader.ready(LONG_TIMEOUT)
    await makeLeader(leader, 'a')
    await until('the leader knows the quota', async () => (await quotaOf(leader)) === 17)
    const { keys, refusal } = await grow(leader)
    assert.match(`${refusal.code} ${refusal.message}`, /^MEMORY_FULL .* the volume of c /)
    await overwrite(leader, [...keys, ...keys])
    const { revision } = await leader.delete(keys[0]!)
    await until('the member has all writes', async () => (await small.status()).revision >= revision)
    assert.equal(await refusalOf(() => small.deleteMany(keys)), undefined)
  })

  test('refuses a restore that does not fit, and accepts one that does', async (t) => {
    const plugins = { backup: { dir: await temporary(t) } }
    const { path } = await mounted(t, 64)
    const full = await fileNode(t, path, { plugins })
    const { keys } = await grow(full)
    // The first may join one that began before the last writes.
    await full.cluster.snapshot(LONG_TIMEOUT)
    await full.cluster.snapshot(LONG_TIMEOUT)
    await until('the log has been freed', async () => {
      const { bavail, bsize } = await statfs(path)
      return bavail * bsize > 29 * MiB
    })
    const { name } = await full.backup.create(LONG_TIMEOUT)

    const tiny = await fileNode(t, (await mounted(t, 16)).path, { plugins })
    await assert.rejects(tiny.backup.restore({ name, ...LONG_TIMEOUT }), /more than 90 % of the free space/)

    const smaller = await fileNode(t, (await mounted(t, 48)).path, { plugins })
    await smaller.put(keys[0]!, value(), LONG_TIMEOUT)
    for (const db of [smaller, full]) {
      const before = await db.status()
      await assert.rejects(db.backup.restore({ name, dryRun: true, ...LONG_TIMEOUT }), {
        code: 'MEMORY_FULL',
      })
      await assert.rejects(db.backup.restore({ name, ...LONG_TIMEOUT }), {
        code: 'MEMORY_FULL',
        message: /volume/,
      })
      const after = await db.status()
      assert.equal(after.keys, before.keys)
      assert.ok(after.memory.usedBytes < before.memory.usedBytes + 10_000, 'the staged parts are gone')
      await overwrite(db, [keys[0]!])
    }

    const empty = await fileNode(t, (await mounted(t, 96)).path, { plugins })
    await empty.backup.restore({ name, ...LONG_TIMEOUT })
    assert.equal((await empty.status()).keys, keys.length)
    await overwrite(empty, keys)
  })

  test('keeps a quarter of itself free of the cache, for the writes of the application', async (t) => {
    const config = { limits: { memoryBytes: 1024 * MiB }, plugins: { cache: true } }
    const db = await fileNode(t, (await mounted(t, 256)).path, config)
    const cache = db.cache('pages', { ttl: 3600 })
    for (let n = 0; n < 110; n++) {
      const store = () => cache.getOrSet(`${n}`, () => randomBytes(900_000)).then(() => cache.get(`${n}`))
      await until('the item is stored', store)
    }
    const { usedBytes, quotaBytes } = (await db.status()).memory
    assert.ok(usedBytes > 0.7 * quotaBytes && usedBytes < 0.76 * quotaBytes, `${usedBytes} of ${quotaBytes}`)
    const items = Array.from({ length: 20 }, (_, n) => [`documents/${n}`, randomBytes(MiB - 100)] as const)
    for (const [key, bytes] of items)
      assert.equal(await refusalOf(() => db.put(key, bytes, LONG_TIMEOUT)), undefined)
  })

  test('bounds the cache, which may take more than a quarter of it', async (t) => {
    const db = await fileNode(t, (await mounted(t, 32)).path, { plugins: { cache: true } })
    const cache = db.cache('pages', { ttl: 3600 })
    for (let n = 0; n < 100; n++) {
      const store = () => cache.getOrSet(`${n}`, value).then(() => cache.get(`${n}`))
      await until('the item is stored', store)
    }
    const { usedBytes, quotaBytes } = (await db.status()).memory
    assert.ok(usedBytes > quotaBytes / 2 && usedBytes < 0.8 * quotaBytes, `${usedBytes} of ${quotaBytes}`)
    await overwrite(db, ['other'])
  })
})
