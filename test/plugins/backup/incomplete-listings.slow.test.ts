// A destination that does not show all its files must not pass for one that lacks them.
import assert from 'node:assert/strict'
import { chmod, mkdir, rename, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { type TestContext, suite, test } from 'node:test'

import type { Concord } from '../../../runtime/index.ts'
import { localCluster } from '../../support/local-cluster.ts'
import { memoryNode, temporary } from '../../support/node.ts'
import { asNobody } from '../../support/unprivileged.ts'
import { KEYS, successorOf, untilWaitsFor, withAws } from './bucket-tests.ts'
import { type S3Server, s3Server } from './s3-server.ts'

const DENIED = { status: 403, code: 'AccessDenied' }

async function bucket(
  t: TestContext,
): Promise<{ server: S3Server; s3: { bucket: string; endpoint: string } }> {
  withAws(t, KEYS)
  const server = await s3Server(t)
  server.isVersioned = true
  return { server, s3: { bucket: 'backups', endpoint: server.endpoint } }
}

const namesIn = async (db: Concord): Promise<string[]> => (await db.backup.list()).map(({ name }) => name)

suite('a bucket', () => {
  test('that lists nothing and fails all other requests makes a new cluster wait', async (t) => {
    const { server, s3 } = await bucket(t)
    const start = await successorOf(t, s3)
    server.isListed = () => false
    server.refuse = ({ key }) => (key === '' ? undefined : { status: 500, code: 'InternalError' })
    const db = await start()
    await untilWaitsFor(db, /InternalError/)
    server.isListed = () => true
    server.refuse = () => undefined
    await db.close()
    const restored = await start()
    assert.equal(await restored.get('k'), 1)
    // Its last backup needs the server, which ends before the nodes do.
    await restored.close()
  })

  test('that comes back right after an empty listing is listed again', async (t) => {
    const { server, s3 } = await bucket(t)
    const db = await memoryNode(t, { plugins: { backup: { s3 } } })
    const { name } = await db.backup.create()
    server.isListed = () =>
      server.requests.some(({ method, key }) => method === 'GET' && !key.endsWith(name) && key !== '')
    server.requests.length = 0
    const files = await db.plugin('backup').place.list()
    assert.deepEqual(
      files.map((file) => file.name),
      [name],
    )
  })

  test('whose listing ends before the newest backup makes a new cluster wait', async (t) => {
    const { server, s3 } = await bucket(t)
    const start = await successorOf(t, s3)
    const [oldest] = [...server.objects.keys()].toSorted()
    server.isListed = (key, prefix) => prefix !== '' || key === oldest
    await untilWaitsFor(await start(), /lacks files that exist.*remove the old versions/)
  })

  test('that does not list a new backup has not stored a good one', async (t) => {
    const { server, s3 } = await bucket(t)
    const db = await memoryNode(t, { plugins: { backup: { s3 } } })
    server.isListed = () => false
    const message = /not listed after its upload.*remove the old versions/
    await assert.rejects(db.backup.create(), { code: 'STORAGE_FAILED', message })
    assert.partialDeepStrictEqual((await db.status()).reports['backup'], { failed: 1, lastGood: null })
  })

  test('may list a new backup late, or permit no listing', async (t) => {
    const { server, s3 } = await bucket(t)
    const db = await memoryNode(t, { plugins: { backup: { s3 } } })
    assert.deepEqual(await namesIn(db), [])
    let listings = 0
    server.isListed = () => ++listings > 1
    await db.backup.create()
    server.refuse = ({ method }) => (method === 'GET' ? DENIED : undefined)
    await db.backup.create()
  })

  test('may leave all fields out of an empty listing of the founding records', async (t) => {
    const { server, s3 } = await bucket(t)
    server.intercept = ({ query }, response) => {
      if (query.get('prefix') !== 'concord_founding_') return false
      response.end('<ListBucketResult></ListBucketResult>')
      return true
    }
    const db = await memoryNode(t, { plugins: { backup: { s3 } } })
    const { name } = await db.backup.create()
    assert.deepEqual(await namesIn(db), [name])
  })

  test('may refuse large pages, other prefixes, and reads of missing objects', async (t) => {
    const { server, s3 } = await bucket(t)
    server.refuse = ({ method, key, query }) => {
      if (Number(query.get('max-keys')) > 1000) return { status: 400, code: 'InvalidArgument' }
      if (query.has('list-type')) return query.get('prefix') === 'shop/' ? undefined : DENIED
      return method === 'GET' && !server.objects.has(key) ? DENIED : undefined
    }
    const start = await successorOf(t, { ...s3, prefix: 'shop/' })
    const db = await start()
    assert.equal(await db.get('k'), 1)
    server.requests.length = 0
    await db.backup.list()
    assert.ok(!server.requests.some(({ query }) => query.has('max-keys')), 'the refusal is remembered')
    await db.close()
  })
})

suite('a directory', { skip: process.platform !== 'linux' }, () => {
  test('whose files cannot be examined is not empty, but other entries do not matter', async (t) => {
    const [dir, closed] = [await temporary(t), await temporary(t)]
    const db = await memoryNode(t, { plugins: { backup: { dir } } })
    const { name } = await db.backup.create()
    await symlink(join(closed, 'file'), join(dir, 'notes'))
    await symlink('deleted', join(dir, 'latest.backup'))
    await symlink('loop.backup', join(dir, 'loop.backup'))
    try {
      await chmod(closed, 0o000)
      await chmod(dir, 0o755)
      assert.deepEqual(await asNobody(() => namesIn(db)), [name])
      await chmod(dir, 0o644)
      await assert.rejects(
        asNobody(() => namesIn(db)),
        { code: 'STORAGE_FAILED', message: /EACCES/ },
      )
    } finally {
      for (const path of [dir, closed]) await chmod(path, 0o700)
    }
  })

  test('behind a link to a volume that is missing makes a new cluster wait', async (t) => {
    const volume = join(await temporary(t), 'volume')
    const dir = join(await temporary(t), 'backups')
    await mkdir(volume)
    await symlink(volume, dir)
    const cluster = await localCluster(t, ['a'], { plugins: { autopilot: true, backup: { dir } } })
    const start = (): Promise<Concord> => {
      cluster.wipe('a')
      return cluster.start('a')
    }
    const first = await start()
    await first.put('k', 1)
    await first.close()
    await rename(volume, `${volume}.away`)
    const waiting = await start()
    await untilWaitsFor(waiting, /ENOENT/)
    await waiting.close()
    await rename(`${volume}.away`, volume)
    assert.equal(await (await start()).get('k'), 1)
  })
})
