// A node stays inside a container of 256 MiB, while it runs and when it starts after a crash.
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { test } from 'node:test'
import { type Config, connect } from '../../../runtime/index.ts'
import { runInContainer, startInContainer } from '../../support/container.ts'
import { atEnd, temporary } from '../../support/node.ts'

const LIMIT_MIB = 256

const usualConfig = (dir: string): Config => ({
  storage: { dir: join(dir, 'data'), fsync: 'never' },
  plugins: {
    http: { port: 0 },
    'event-stream': true,
    query: true,
    coordination: true,
    cache: true,
    backup: { dir: join(dir, 'backups') },
  },
})

test('a node with the usual plugins fills up, is killed, and starts again within 256 MiB', async (t) => {
  const config = usualConfig(await temporary(t))
  const work = `
    void (async () => { for await (const _ of db.watch({ prefix: 'files/' })); })().catch(() => {})
    await overwrite(240, 240, 100_000)
    const small = (batch) => Array.from({ length: 500 }, (_, at) => ({ key: batch + '/' + at, value: 'v'.repeat(200) }))
    for (let batch = 0; (await db.putMany(small(batch)).catch(unless('MEMORY_FULL'))) !== true; batch++);
    const value = randomBytes(100_000)
    const burst = Array.from({ length: 600 }, (_, at) => db.put('files/' + (at % 240), value).catch(unless('OVERLOADED')))
    if (!(await Promise.all(burst)).includes(true)) throw new Error('a burst of 60 MB was queued')
    await overwrite(1200, 240, 100_000)`
  const before = await runInContainer(LIMIT_MIB, config, work)
  const after = await runInContainer(LIMIT_MIB, config)
  t.diagnostic(`ran within ${before.peakMiB} MiB, and started within ${after.peakMiB} MiB`)
  assert.equal(before.quotaMiB, 32)
  assert.ok(before.peakMiB <= LIMIT_MIB, `ran within ${before.peakMiB} MiB`)
  assert.ok(after.peakMiB <= LIMIT_MIB, `started within ${after.peakMiB} MiB`)
  assert.equal(after.keys, before.keys)
})

test('a store starts with a log that is larger than its container, and with more data than its quota', async (t) => {
  const config: Config = {
    storage: { dir: await temporary(t), fsync: 'never' },
    snapshot: { logBytes: 2 ** 30 },
    plugins: { coordination: true },
  }
  const before = await runInContainer(4096, config, 'await overwrite(300, 40, 1_000_000)')
  const after = await runInContainer(LIMIT_MIB, config)
  t.diagnostic(`started within ${after.peakMiB} MiB`)
  assert.ok(after.peakMiB <= LIMIT_MIB, `started within ${after.peakMiB} MiB`)
  assert.deepEqual([after.keys, after.revision], [40, before.revision])
  assert.match(after.unsafe.join(), /set limits.memoryBytes to more than 400\d{5}/)
})

test('a backup succeeds in 256 MiB while callers overwrite more than it may keep', async (t) => {
  const dir = await temporary(t)
  const config: Config = {
    storage: { dir: join(dir, 'data'), fsync: 'never' },
    // Twice the old values that a backup may keep.
    limits: { memoryBytes: 64 * 2 ** 20 },
    // No snapshot runs, which would slow down the callers too.
    snapshot: { logBytes: 2 ** 30 },
    plugins: { backup: { dir: join(dir, 'backups') } },
  }
  const work = `
    await overwrite(62, 62, 1_000_000)
    const value = randomBytes(1_000_000)
    let isDone = false
    let writes = 0
    const caller = async () => {
      while (!isDone) await db.put('files/' + ((writes++ * 37) % 62), value).catch(unless('OVERLOADED'))
    }
    await Promise.all([db.backup.create().then(() => (isDone = true)), ...Array.from({ length: 8 }, caller)])`
  assert.equal((await runInContainer(LIMIT_MIB, config, work)).keys, 62)
})

test(
  'a full `concord start` stays within 256 MiB while four clients write bursts during a backup',
  { skip: process.platform !== 'linux' },
  async (t) => {
    const dir = await temporary(t)
    const peakMiB = await startInContainer(t, LIMIT_MIB, dir, { ...usualConfig(dir), timeoutMs: 120_000 })
    const clients = await Promise.all([1, 2, 3, 4].map(() => connect(join(dir, 'data'))))
    for (const client of clients) atEnd(t, () => client.close())
    const db = clients[0]!
    const value = randomBytes(100_000)
    const keys = Math.floor((0.97 * (await db.status()).memory.quotaBytes) / value.length)
    let writes = 0
    const burst = (client: typeof db, length: number): Promise<unknown>[] =>
      Array.from({ length }, () =>
        client
          .put(`files/${writes++ % keys}`, value)
          .catch((error) => assert.equal(error.code, 'OVERLOADED')),
      )
    await Promise.all(burst(db, keys))
    await Promise.all([db.backup.create(), ...clients.flatMap((client) => burst(client, 300))])
    t.diagnostic(`ran within ${peakMiB()} MiB`)
    assert.equal((await db.status()).keys, keys)
    assert.ok(peakMiB() <= LIMIT_MIB, `ran within ${peakMiB()} MiB`)
  },
)
