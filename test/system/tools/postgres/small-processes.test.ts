/** On PostgreSQL, a process that is too small for the data refuses its own writes or stops, and the others keep writing. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { type TestContext, after, test } from 'node:test'
import { type Concord, type Config, open } from '../../../../runtime/index.ts'
import { atEnd, temporary } from '../../../support/node.ts'
import { startPostgres } from '../../../support/postgres.ts'
import { until } from '../../../support/until.ts'
import { closeAndLeave, currentMembers } from './brief-waits.ts'

const server = await startPostgres({ settings: { fsync: 'off' } })
after(() => server.close())

const MiB = 1024 * 1024
const SMALL = { limits: { memoryBytes: 2 * MiB } } as const
const TOO_SMALL = /too small for the store.* of its container or machine/
let stores = 0

/** Opens the store and prints `open`. It then reads until a call fails, and prints the error. */
const READER = `
  const { open } = await import(${JSON.stringify(import.meta.resolve('concord-kv'))})
  try {
    const db = await open(JSON.parse(process.argv[1]))
    console.log('open')
    for (;;) await db.get('key')
  } catch (error) {
    console.log(error.code + ' ' + error.message)
  }`

function newStore(t: TestContext, shared: Config = {}) {
  const storage = { postgres: { url: server.url, name: `store${++stores}`, pollMs: 20 } }
  const configOf = (id: string): Config => ({
    storage,
    node: { id },
    log: { level: 'silent' },
    timeoutMs: 60_000,
    ...shared,
  })
  return {
    async start(id: string, config: Config = {}): Promise<Concord> {
      const db = await open({ ...configOf(id), ...config })
      atEnd(t, () => db.close())
      return db
    },
    /** Starts a process with a quota of 2 MiB that takes itself to be in a container of this size. */
    async startInContainer(id: string, containerBytes: number): Promise<Concord> {
      const { mock } = t.mock.method(process, 'constrainedMemory', () => containerBytes)
      return this.start(id, SMALL).finally(() => mock.restore())
    },
    /** Runs `READER` with a heap of 48 MiB, whose quota is 12 MiB, and returns a function that gives its next line. */
    startWithSmallHeap(): () => Promise<string> {
      const flags = ['--max-old-space-size=48', '--max-semi-space-size=8', '--input-type=module']
      const args = [...flags, '--eval', READER, JSON.stringify(configOf('script'))]
      const child = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'inherit'] })
      const exited = once(child, 'exit')
      atEnd(t, async () => {
        child.kill()
        await exited
      })
      const lines = createInterface(child.stdout)[Symbol.asyncIterator]()
      return async () => String((await lines.next()).value)
    },
  }
}

/** Writes values of a quarter of a MiB. */
async function fill(db: Concord, prefix: string, mebibytes: number): Promise<void> {
  for (let n = 0; n < mebibytes * 4; n++) await db.put(`${prefix}/${n}`, new Uint8Array(MiB / 4))
}

/** Writes long keys, which take about this much of the heap. */
async function fillHeap(db: Concord, mebibytes: number): Promise<void> {
  const keyOf = (batch: number, n: number): string => `${batch}/${n}/`.padEnd(1000, 'k')
  for (let batch = 0; batch < mebibytes * 2; batch++)
    await Promise.all(Array.from({ length: 500 }, (_, n) => db.put(keyOf(batch, n), 1)))
}

const namesAt = async (db: Concord): Promise<string[]> => (await currentMembers(db)).map(({ name }) => name)

const quotaAt = async (db: Concord): Promise<number> => {
  await namesAt(db)
  return (await db.status()).memory.quotaBytes
}

test('a small process limits only its own writes, and still reads and deletes above its quota', async (t) => {
  const store = newStore(t)
  const app = await store.start('app')
  const script = await store.start('script', SMALL)
  assert.deepEqual(await namesAt(app), ['app', 'script'])
  const reported = (await app.cluster.status()).find(({ name }) => name === 'script')
  assert.equal(reported?.state?.memory?.quotaBytes, 2 * MiB)

  await assert.rejects(fill(script, 'own', 3), { code: 'MEMORY_FULL', message: /with this write/ })
  await fill(app, 'documents', 4)
  for (const db of [script, await store.start('script', SMALL)]) {
    assert.ok(await db.get('documents/15'))
    await assert.rejects(db.put('session', 1), { code: 'MEMORY_FULL' })
    assert.match((await db.status()).unsafe.join('\n'), /2 MiB that script has.*add data are refused/)
    await db.delete('documents/0')
  }
})

test('a small process stops above its quota if its container is nearly full', async (t) => {
  const store = newStore(t)
  const app = await store.start('app')
  const script = await store.startInContainer('script', 512 * MiB)
  t.mock.method(process.memoryUsage, 'rss', () => 500 * MiB)
  await fill(app, 'first', 1)
  assert.ok(await script.get('first/3'))
  await fill(app, 'documents', 3)
  await assert.rejects(script.get('documents/0'), { code: 'STOPPED', message: TOO_SMALL })
  await until('the script has left', async () => (await namesAt(app)).length === 1)
  await assert.rejects(store.startInContainer('script', 512 * MiB), {
    code: 'MEMORY_FULL',
    message: TOO_SMALL,
  })
  await app.put('session', 1)
})

test('the quota of a slightly smaller process applies to all at once', async (t) => {
  const store = newStore(t)
  const old = await store.start('old', { limits: { memoryBytes: 2.25 * MiB } })
  await store.start('new', SMALL)
  assert.equal(await quotaAt(old), 2 * MiB)
})

test('the quota of a small process protects it once the larger process has left', async (t) => {
  const store = newStore(t)
  const old = await store.start('old')
  const app = await store.start('app', SMALL)
  await closeAndLeave(server, old)
  await namesAt(app)
  await assertLimitsAnImport(store)
})

test('the quota of a process that started above it protects it once the data fits', async (t) => {
  const store = newStore(t)
  const filler = await store.start('filler')
  await fill(filler, 'documents', 2)
  await closeAndLeave(server, filler)
  const app = await store.start('app', SMALL)
  for (let n = 0; n < 8; n++) await app.delete(`documents/${n}`)
  await namesAt(app)
  await assertLimitsAnImport(store)
})

/** Starts a large process, and asserts that it keeps to the quota of 2 MiB. */
async function assertLimitsAnImport(store: ReturnType<typeof newStore>): Promise<void> {
  const importer = await store.start('importer')
  await until('the importer keeps to the lower quota', async () => (await quotaAt(importer)) === 2 * MiB)
  await assert.rejects(fill(importer, 'import', 3), { code: 'MEMORY_FULL' })
}

test('a process that started above its quota does not limit a larger one that starts later', async (t) => {
  const store = newStore(t)
  const first = await store.start('app')
  await fill(first, 'documents', 3)
  await closeAndLeave(server, first)
  await namesAt(await store.start('script', SMALL))
  await (await store.start('app')).put('session', 1)
})

test('equal processes above their quota open and delete keys, also beside a larger one', async (t) => {
  const store = newStore(t)
  const filler = await store.start('filler')
  await fill(filler, 'documents', 4)
  await closeAndLeave(server, filler)

  const [a, b] = [await store.start('a', SMALL), await store.start('b', SMALL)]
  await assert.rejects(b.put('session', 1), { code: 'MEMORY_FULL' })
  await a.delete('documents/0')
  const large = await store.start('large')
  await namesAt(a)
  await large.put('session', 1)
  for (let n = 1; n < 16; n++) await a.delete(`documents/${n}`)
  await b.put('session', 2)
})

test('a small process does not limit a full application that has restarted', async (t) => {
  const store = newStore(t)
  const filler = await store.start('filler')
  await fill(filler, 'documents', 8)
  await closeAndLeave(server, filler)
  const app = await store.start('app', { limits: { memoryBytes: 8 * MiB } })
  const script = await store.start('script', SMALL)

  await namesAt(app)
  for (let n = 0; n < 32; n++) await app.delete(`documents/${n}`)
  assert.equal(await script.get('documents/31'), undefined)
  await namesAt(script)
  await namesAt(app)
  await fill(app, 'documents', 4)
})

test('a small process evicts none of a large cache when it reads, and little when it writes', async (t) => {
  const store = newStore(t, { plugins: { cache: true } })
  const pages = (await store.start('app')).cache<Uint8Array>('pages')
  for (let n = 0; n < 30; n++) await pages.set(`page${n}`, new Uint8Array(50_000))
  const script = await store.start('script', SMALL)
  for (let n = 0; n < 30; n++) assert.ok(await script.cache('pages').get(`page${n}`), `page${n} was evicted`)
  await script.cache('reports').set('nightly', 1)
  assert.equal(await script.cache('reports').get('nightly'), 1)
  for (let n = 1; n < 30; n++) assert.ok(await pages.get(`page${n}`), `page${n} was evicted`)
})

test('a small process keeps its own cache writes within its quota', async (t) => {
  const store = newStore(t, { plugins: { cache: true } })
  await store.start('worker')
  const web = await store.start('web', SMALL)
  const pages = web.cache<Uint8Array>('pages')
  for (let n = 0; n < 40; n++) await pages.set(`page${n}`, new Uint8Array(100_000))
  assert.ok(await pages.get('page39'))
  await web.put('session', new Uint8Array(MiB / 2))
})

test('a small process outlasts a restore that exceeds its quota for a while', async (t) => {
  const store = newStore(t, { plugins: { backup: { dir: await temporary(t) } } })
  const app = await store.start('app')
  for (let n = 0; n < 7; n++) await app.put(`documents/${n}`, randomBytes(MiB / 4))
  const { name } = await app.backup.create()
  const web = await store.start('web', SMALL)
  await app.backup.restore({ name, prefix: 'documents/' })
  await web.put('session', 1)
})

test('a process with a small heap opens a store whose snapshot is larger than its data', async (t) => {
  const store = newStore(t)
  const app = await store.start('app', { plugins: { query: true } })
  await fillHeap(app, 14)
  assert.ok((await app.status()).memory.heapUsedBytes > 13.5 * MiB, 'the snapshot is above the ceiling')
  await app.cluster.snapshot()
  await app.deleteWhere({ prefix: '1' })
  assert.equal(await store.startWithSmallHeap()(), 'open')
})

test('a process with a small heap fails with an error before its heap is exhausted', async (t) => {
  const message = /too small for the store.* of its heap of 48 MiB.*--max-old-space-size/
  const store = newStore(t)
  const app = await store.start('app')
  const failsAtStart = async (): Promise<void> => {
    const line = await store.startWithSmallHeap()()
    assert.match(line, /^MEMORY_FULL/)
    assert.match(line, message)
  }

  const outgrown = store.startWithSmallHeap()
  assert.equal(await outgrown(), 'open')
  await namesAt(app)
  await fillHeap(app, 15)
  assert.match(await outgrown(), message)

  // The start first replays the log, and then loads a snapshot. It fails even without a larger process beside it.
  await failsAtStart()
  await app.cluster.snapshot()
  await closeAndLeave(server, app)
  await failsAtStart()
})

test('a process with a small heap stops during a restore that it cannot hold', async (t) => {
  const store = newStore(t, { plugins: { backup: { dir: await temporary(t) } } })
  const app = await store.start('app')
  await app.put('restored/key', 1)
  await fillHeap(app, 8)
  const { name } = await app.backup.create()
  const script = store.startWithSmallHeap()
  assert.equal(await script(), 'open')
  // The data fits before and afterwards, but the restore of a prefix copies all other keys.
  await app.backup.restore({ name, prefix: 'restored/' })
  assert.match(await script(), /too small for the store/)
})
