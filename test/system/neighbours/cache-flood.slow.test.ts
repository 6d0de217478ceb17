/** A crawl through the cache, with its default budget, harms nothing else in the store. */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { globSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { getHeapCodeStatistics } from 'node:v8'
import { collect } from '../../support/garbage.ts'
import { fileNode, temporary } from '../../support/node.ts'
import { type Sample, trendsOf } from '../chaos/aging/growth.ts'

const MIB = 2 ** 20
const QUOTA_BYTES = 8 * MIB
/** In each, as many bytes as the quota pass through the cache. */
const ROUNDS = 10
const CALLERS = 32
const PAGE = randomBytes(24_576).toString('base64')

test('while ten times the quota passes through the cache, no session, lock or watch fails, and memory and disk level off', async (t) => {
  const dir = await temporary(t)
  const db = await fileNode(t, dir, {
    storage: { dir: join(dir, 'data'), segmentBytes: MIB },
    snapshot: { logBytes: 2 * MIB, keepBytes: 0 },
    limits: { memoryBytes: QUOTA_BYTES },
    plugins: { cache: true, coordination: true, 'event-stream': { retainBytes: MIB, retainMs: 0 } },
  })
  const pages = db.cache('pages')
  const { revision: after } = await db.put('session/0', 0)
  const held = await db.lock('held')
  const watch = db.watch({ prefix: 'session/', after })[Symbol.asyncIterator]()
  let [sessions, crawled] = [0, 0]

  const crawl = async (): Promise<void> => {
    const key = `page/${++crawled}`
    assert.equal(await pages.set(key, PAGE, { ttl: 3600, tags: ['all', key] }), true)
  }
  const logIn = async (): Promise<void> => {
    const key = `session/${++sessions}`
    await db.lock('login', ({ guard }) => db.put(key, sessions, { ttl: 3600, guard }))
    let batch = await watch.next()
    while (batch.value?.changes.length === 0) batch = await watch.next()
    assert.equal(batch.value?.changes[0]?.key, key)
  }
  const samples: Sample[] = []
  for (let round = 1; round <= ROUNDS; round++) {
    while (crawled * PAGE.length < round * QUOTA_BYTES) {
      const invalidated = pages.invalidate({ tags: [`page/${crawled}`] })
      await Promise.all([invalidated, ...Array.from({ length: CALLERS }, crawl), logIn()])
      const { bytes } = await db.caches.list()
      assert.ok(bytes <= QUOTA_BYTES / 4, `the cache has ${bytes} bytes`)
    }
    samples.push(await sampleOf(dir))
  }

  t.diagnostic(JSON.stringify(trendsOf(samples)))
  assert.deepEqual(
    trendsOf(samples).filter(({ hasGrown }) => hasGrown),
    [],
  )
  assert.equal(await pages.get('page/1'), undefined)
  assert.equal(await pages.get(`page/${crawled}`), PAGE)
  for (let at = 0; at <= sessions; at++) assert.equal(await db.get(`session/${at}`), at)
  assert.equal((await db.history({ key: 'session/0' })).changes.length, 1)
  await db.put('guarded', 1, { guard: held.guard })
  await held.release()
  await watch.return?.()
})

async function sampleOf(dir: string): Promise<Sample> {
  // Buffers are freed after the collection that finds them.
  await collect()
  await collect()
  const { heapUsed, external } = process.memoryUsage()
  const sizes = globSync('**', { cwd: dir }).map(
    (file) => statSync(join(dir, file), { throwIfNoEntry: false })?.size ?? 0,
  )
  const heapBytes = heapUsed - getHeapCodeStatistics().code_and_metadata_size
  return { heapBytes, externalBytes: external, diskBytes: sizes.reduce((sum, size) => sum + size) }
}
