/** On PostgreSQL, a process that is too small for the data fails by itself, and the others keep writing. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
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
const TOO_SMALL = /too small for the store.* of the 2 MiB that script has .*limits\.memoryBytes/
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

test('a process that is too small for the data cannot open the store, until keys are deleted', async (t) => {
  const store = newStore(t)
  const app = await store.start('app')
  await fill(app, 'documents', 4)
  await assert.rejects(store.start('script', SMALL), { code: 'MEMORY_FULL', message: TOO_SMALL })
  assert.deepEqual(await namesAt(app), ['app'])
  await app.put('session', 1)

  await app.cluster.snapshot()
  for (let n = 0; n < 16; n++) await app.delete(`documents/${n}`)
  assert.equal(await (await store.start('script', SMALL)).get('session'), 1)
})

test('a small process limits only its own writes, and stops when the data outgrows it', async (t) => {
  const store = newStore(t)
  const app = await store.start('app')
  const script = await store.start('script', SMALL)
  assert.deepEqual(await namesAt(app), ['app', 'script'])
  const reported = (await app.cluster.status()).find(({ name }) => name === 'script')
  assert.equal(reported?.state?.memory?.quotaBytes, 2 * MiB)

  await assert.rejects(fill(script, 'own', 3), { code: 'MEMORY_FULL', message: /with this write/ })
  await fill(app, 'documents', 4)
  await assert.rejects(script.get('documents/0'), { code: 'STOPPED', message: TOO_SMALL })
  await until('the script has left', async () => (await namesAt(app)).length === 1)
})

test('a small process does not limit an application that restarts beside it', async (t) => {
  const store = newStore(t)
  const first = await store.start('app')
  const script = await store.start('script', SMALL)
  await closeAndLeave(server, first)
  assert.deepEqual(await namesAt(script), ['script'])
  const second = await store.start('app')
  await namesAt(script)
  await fill(second, 'documents', 4)
  await assert.rejects(script.get('documents/0'), { code: 'STOPPED', message: TOO_SMALL })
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
  await assert.rejects(store.start('script', SMALL), { code: 'MEMORY_FULL', message: TOO_SMALL })

  for (let n = 0; n < 32; n++) await app.delete(`documents/${n}`)
  await store.start('script', SMALL)
  await namesAt(app)
  await fill(app, 'documents', 4)
})

test('a small process does not evict the cache of the application', async (t) => {
  const store = newStore(t, { plugins: { cache: true } })
  const pages = (await store.start('app')).cache<Uint8Array>('pages')
  for (let n = 0; n < 30; n++) await pages.set(`page${n}`, new Uint8Array(50_000))
  await (await store.start('script', SMALL)).cache('reports').set('nightly', 1)
  for (let n = 0; n < 30; n++) assert.ok(await pages.get(`page${n}`), `page${n} was evicted`)
})

test('a process with a small heap fails with an error before its heap is exhausted', async (t) => {
  const message = /too small for the store.* of heap that script has .*--max-old-space-size/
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
