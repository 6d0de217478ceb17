/** The cache on members and clients of another build and of this one, as during a deploy and a rollback. */
import assert from 'node:assert/strict'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import type * as Concord from '../../../runtime/index.ts'
import { freePorts } from '../../support/ports.ts'
import { until } from '../../support/until.ts'
import { checkNextHandlers } from './mixed-next.ts'

const timeoutMs = 60_000
const tags = Array.from({ length: 345 }, (_, at) => `tag${at}`)

const REMOVALS: readonly ((cache: Concord.Cache) => Promise<unknown>)[] = [
  (cache) => cache.invalidate({ tags: tags.slice(-1) }),
  (cache) => cache.delete('k'),
  (cache) => cache.set('k', 'new'),
  (cache) => cache.clear(),
]

const load = (build: string): Promise<typeof Concord> =>
  import(pathToFileURL(resolve(build, 'dist/runtime/index.js')).href)

/** Throws unless every caller's removals hold for an item with many tags, and `from` opens a directory that has one. */
export async function checkCache(from: string): Promise<void> {
  const dir = await mkdtemp(join(tmpdir(), 'concord-upgrade-'))
  const [earlier, current] = [await load(from), await load(join(import.meta.dirname, '../../..'))]
  const members = Object.fromEntries((await freePorts(2)).map((port, at) => [`n${at}`, `127.0.0.1:${port}`]))
  const start = (build: typeof Concord, id: string) =>
    build.open({
      node: { id },
      storage: { dir: join(dir, id) },
      cluster: { name: 'mixed', secret: 's'.repeat(64), listen: members[id], members },
      plugins: { cache: true },
      log: { level: 'error' },
      timeoutMs,
    })
  const [oldNode, newNode] = await Promise.all([start(earlier, 'n0'), start(current, 'n1')])
  const newClient = await current.connect(join(dir, 'n0'), { timeoutMs })
  const oldClient = await earlier.connect(join(dir, 'n1'), { timeoutMs })
  const caches = [newNode, newClient, oldNode, oldClient].map((db) => db.cache('a'))
  const assertGone = async (): Promise<void> => {
    for (const cache of caches) assert.equal((await cache.get('k')) ?? 'new', 'new')
  }
  const storeOld = async (): Promise<void> => {
    // An election makes a set give false.
    await until('the item is stored', () => newNode.cache('a').set('k', 'old', { tags }))
    assert.equal(await oldClient.cache('a').get('k'), 'old')
  }
  for (const cache of caches)
    for (const remove of REMOVALS) {
      await storeOld()
      await remove(cache)
      await assertGone()
    }
  const ofNewClient = newClient.cache('a')
  for (const remove of [
    () => ofNewClient.set('k', 'new', { tags }),
    () => ofNewClient.invalidate({ tags }),
  ]) {
    await storeOld()
    await remove()
    assert.equal(await ofNewClient.getOrSet('k', () => 'new', { tags }), 'new')
    await assertGone()
  }

  await checkNextHandlers(from, [oldNode, oldClient], [newNode, newClient])

  await storeOld()
  for (const db of [newClient, oldClient, newNode]) await db.close()
  const rolledBack = await start(earlier, 'n1')
  await rolledBack.cache('a').invalidate({ tags: tags.slice(-1) })
  assert.equal(await rolledBack.cache('a').get('k'), undefined)
  for (const db of [rolledBack, oldNode]) await db.close()
  await rm(dir, { recursive: true })
}
