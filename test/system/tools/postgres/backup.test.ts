// Backups of a store in PostgreSQL, and moving between Raft and PostgreSQL with them.
import assert from 'node:assert/strict'
import { type TestContext, after, test } from 'node:test'
import { type Concord, type Config, open } from '../../../../runtime/index.ts'
import { memoryPlace } from '../../../plugins/backup/memory-place.ts'
import { atEnd, fileNode, temporary } from '../../../support/node.ts'
import { startPostgres } from '../../../support/postgres.ts'
import { until } from '../../../support/until.ts'

const server = await startPostgres()
after(() => server.close())

async function join(t: TestContext, name: string, config: Config): Promise<Concord> {
  const storage = { postgres: { url: server.url, name, pollMs: 20 } }
  const db = await open({ log: { level: 'silent' }, timeoutMs: 60_000, storage, ...config })
  atEnd(t, () => db.close())
  return db
}

async function withBackups(t: TestContext): Promise<Config> {
  return { plugins: { backup: { dir: await temporary(t) }, coordination: true, 'event-stream': true } }
}

const tokenOf = (db: Concord): Promise<number> => db.lock('job', ({ token }) => token)

async function values(db: Concord): Promise<Record<string, unknown>> {
  const found: Record<string, unknown> = {}
  for await (const { key, value } of db.entries()) found[key] = value
  return found
}

test('a store moves from Raft to PostgreSQL and back, and its fencing tokens keep rising', async (t) => {
  const config = await withBackups(t)
  const raft = await fileNode(t, await temporary(t), config)
  await raft.put('plain', { at: new Date(0), bytes: Buffer.from('abc') })
  await raft.put('session', 's', { ttl: 3600 })
  const there = await raft.backup.create()
  const saved = await values(raft)
  const tokens = [await tokenOf(raft)]
  await raft.close()

  const [a, b] = [await join(t, 'moved', config), await join(t, 'moved', config)]
  const mirror = await b.mirror({ prefix: '' })
  await a.backup.restore({ name: there.name })
  assert.deepEqual(await values(b), saved)
  await until('the mirror has the restored keys', () => mirror.get('session') === 's')
  const replayed = await join(t, 'moved', config)
  await a.cluster.snapshot()
  for (const db of [replayed, await join(t, 'moved', config)]) assert.deepEqual(await values(db), saved)
  await b.put('added', 1)
  const back = await b.backup.create()
  tokens.push(await tokenOf(b))

  const again = await fileNode(t, await temporary(t), config)
  await again.backup.restore({ name: back.name })
  assert.deepEqual(await values(again), { ...saved, added: 1 })
  assert.ok((await again.ttl('session'))! > 0)
  tokens.push(await tokenOf(again))
  assert.ok(tokens[0]! < tokens[1]! && tokens[1]! < tokens[2]!, tokens.join())
})

test('a restore elsewhere exceeds the tokens that the store issued after a later crash', async (t) => {
  const config = await withBackups(t)
  await (await join(t, 'old', config)).close()
  await server.query(`update concord.stores set created_ms = created_ms - 86400000 where name = 'old'`)
  const old = await join(t, 'old', config)
  await old.put('k', 1)
  const { name } = await old.backup.create()
  await server.crash()
  await server.start()
  await old.get('k')
  const last = await tokenOf(old)
  assert.ok(last > 8e10, 'the revision has jumped by the age of the store')
  for (const db of [await join(t, 'new', config), await fileNode(t, await temporary(t), config)]) {
    await db.backup.restore({ name })
    assert.ok((await tokenOf(db)) > last)
  }
})

test('a watch cannot resume across a restore on a new process either', async (t) => {
  const config = await withBackups(t)
  const a = await join(t, 'own', config)
  const { revision } = await a.put('k', 1)
  const { name } = await a.backup.create()
  await a.put('k', 2)
  await a.cluster.snapshot()
  await a.backup.restore({ name })
  await a.cluster.snapshot()
  const b = await join(t, 'own', config)
  assert.equal(await b.get('k'), 1)
  const read = async (): Promise<void> => {
    for await (const { revision: at } of b.watch({ after: revision })) assert.ok(at <= revision + 5)
  }
  await assert.rejects(read(), { code: 'COMPACTED' })
})

test('each scheduled time has one backup, however many processes run', async (t) => {
  const place = memoryPlace()
  const config = { plugins: { backup: { place: () => place, schedule: '* * * * * *', keepCount: 100 } } }
  const startedMs = Date.now()
  const all = [await join(t, 'plan', config), await join(t, 'plan', config), await join(t, 'plan', config)]
  await until('there are three backups', () => place.files.size >= 3)
  await Promise.all(all.map((db) => db.close()))
  const times = Math.floor(Date.now() / 1000) - Math.floor(startedMs / 1000)
  assert.ok(place.files.size <= times, `${place.files.size} backups for ${times} scheduled times`)
})

test('one process makes the backups after a change, and another takes over when it closes', async (t) => {
  const place = memoryPlace()
  const config = { plugins: { backup: { place: () => place, afterChangeMs: 100 } } }
  const [a, b] = [await join(t, 'recent', config), await join(t, 'recent', config)]
  const save = async (): Promise<void> => {
    const { revision } = await b.put('k', 1)
    await until('a backup', async () => (await b.backup.list()).some((one) => one.revision! >= revision))
  }
  for (let count = 0; count < 4; count++) await save()
  assert.partialDeepStrictEqual((await b.status()).reports['backup'], { afterChange: { made: 0 } })
  await a.close()
  await save()
  await until('three are left', () => place.files.size === 3)
})

test('the backups after a change are made although older processes lack the plugin or the option', async (t) => {
  const place = memoryPlace()
  const web = await join(t, 'mixed', {})
  const { revision } = await web.put('k', 1)
  const admin = await join(t, 'mixed', { plugins: { backup: { place: () => place } } })
  const config = { plugins: { backup: { place: () => place, afterChangeMs: 100 } } }
  const [first, second] = [await join(t, 'mixed', config), await join(t, 'mixed', config)]
  await until('a backup', () => place.files.size > 0)
  assert.ok((await admin.backup.list())[0]!.revision! >= revision)

  const save = async (value: number): Promise<void> => {
    const put = await web.put('k', value)
    await until('the change is saved', async () =>
      (await admin.backup.list()).some((one) => one.revision! >= put.revision),
    )
  }
  for (let value = 2; value < 8; value++) await save(value)
  assert.partialDeepStrictEqual((await second.status()).reports['backup'], { afterChange: { made: 0 } })
  await first.close()
  await save(8)
})

test('a process removes its own failed upload, but not the running one of a process with the same id', async (t) => {
  const removed: string[] = []
  const removeUnfinished = async (name: string): Promise<void> => void removed.push(name)
  const place = Object.assign(memoryPlace(), { removeUnfinished })
  const config = { node: { id: 'app' }, plugins: { backup: { place: () => place } } }
  const [a, b] = [await join(t, 'twins', config), await join(t, 'twins', config)]
  const bytes = place.files.get((await a.backup.create()).name)!
  const [begun, ended] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  place.before = async (name) => {
    if (name !== 'copy.backup') return
    begun.resolve()
    await ended.promise
    throw new Error('access denied')
  }
  const upload = a.backup.upload({ name: 'copy.backup', at: 0, bytes, isLast: true })
  await begun.promise
  await b.backup.create()
  ended.resolve()
  await assert.rejects(upload, /access denied/)
  assert.equal(removed.length, 0)
  await a.backup.create()
  assert.deepEqual(removed, ['copy.backup'])
})
