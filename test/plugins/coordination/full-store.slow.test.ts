// At the memory quota, the records of plugins have a reserve, which is bounded.
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import { type Config, type Store, connect } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { atEnd, fileNode, memoryNode, temporary } from '../../support/node.ts'

const MiB = 1024 * 1024
const FULL = { code: 'MEMORY_FULL' }
const CONFIG = { limits: { memoryBytes: MiB }, plugins: { coordination: true } } satisfies Config

/** Writes ever smaller values below the prefix, until not even an empty one fits. */
async function fill(db: Store, prefix = 'cache/', valueOf = (text: string): {} => text): Promise<void> {
  for (const size of [100_000, 5000, 0]) {
    await assert.rejects(async () => {
      for (let at = 0; at < 200; at++) await db.put(`${prefix}${size}/${at}`, valueOf('x'.repeat(size)))
    }, FULL)
  }
}

async function coordinate(db: Store): Promise<void> {
  assert.equal(await db.lock('checkout', () => 'held'), 'held')
  const candidacy = await db.elect('main')
  while ((await db.leader('main')) === undefined);
  const instance = await db.register('api', { address: 'a:1' })
  const schedule = await db.schedule('clean-up', '0 3 1 1 *', () => undefined)
  assert.equal((await db.schedules.run({ name: 'clean-up', wait: true })).run?.outcome, 'ok')
  for (const held of [candidacy, instance, schedule]) await held.close()
}

const usedBy = async (db: Store): Promise<number> => (await db.status()).memory.usedBytes

test('a follower of a full store coordinates, and refuses other values below the same prefixes', async (t) => {
  const cluster = await testCluster({ nodes: 3, config: CONFIG })
  t.after(() => cluster.close())
  const leader = await cluster.leader()
  const { db } = cluster.nodes.find((node) => node !== leader)!
  await fill(db)
  await coordinate(db)
  const value = 'x'.repeat(1000)
  await assert.rejects(db.put('locks/mine/1', { value }), FULL)
  const ticket = { key: 'locks/mine/1', value: { permits: 1 } }
  await assert.rejects(db.putMany([ticket, { key: 'other', value }]), FULL)
})

test('bursts of counters and of locks each stay within their own reserve', async (t) => {
  const db = await memoryNode(t, { ...CONFIG, plugins: { coordination: { limitsMemoryShare: 1 } } })
  await fill(db)
  const names = Array.from({ length: 4000 }, (_, at) => `${at}`.padEnd(500))
  await Promise.allSettled(names.map((name) => db.limit(name, { limit: 1, window: 3600 })))
  await coordinate(db)
  const before = await usedBy(db)
  const locks = await Promise.allSettled(names.map((name) => db.locks.enqueue({ name, id: 'a', ttl: 3600 })))
  assert.ok(locks.some((lock) => lock.status === 'rejected' && lock.reason.code === FULL.code))
  const after = await usedBy(db)
  assert.ok(after > before + 0.9 * MiB && after < 3.03 * MiB, `from ${before} to ${after} bytes`)
})

test('after a restart with a far lower quota, a client with a narrow token coordinates', async (t) => {
  const dir = await temporary(t)
  const plugins = { coordination: true, auth: { embedded: 'trusted' } } as const
  const old = await fileNode(t, dir, { limits: { memoryBytes: 4 * MiB }, plugins })
  const permissions = ['read', 'write', 'delete'] as const
  const grants = ['locks/', 'services/', 'schedules/'].map((prefix) => ({ prefix, permissions }))
  const { token } = await old.tokens.create({ name: 'app', grants })
  await fill(old)
  await old.close()
  const db = await fileNode(t, dir, { ...CONFIG, plugins })
  const client = await connect(join(dir, 'data'), { token })
  atEnd(t, () => client.close())
  await coordinate(client)
  const before = await usedBy(db)
  await fill(client, 'locks/', (value) => ({ permits: 1, value }))
  assert.ok((await usedBy(db)) < before + 1.01 * MiB)
})

test("a third party's records have the reserve, and a store that has used it restores its backup", async (t) => {
  const records = [{ prefix: 'jobs/', matches: (value: object) => 'job' in value }]
  const definition = { name: 'jobs', version: '1.0.0', apiVersion: 1, setup: () => undefined } as const
  assert.throws(
    () => definePlugin({ ...definition, records: [{ ...records[0]!, prefix: '' }] }),
    /records\[0]\.prefix/,
  )
  const db = await memoryNode(t, {
    limits: CONFIG.limits,
    use: [definePlugin({ ...definition, records })],
    plugins: { jobs: true, backup: { dir: join(await temporary(t), 'backups') } } as Config['plugins'],
  })
  await fill(db)
  await fill(db, 'jobs/', (job) => ({ job }))
  const used = await usedBy(db)
  assert.ok(used > 1.9 * MiB && used < 2.01 * MiB, `${used} bytes`)
  const { name } = await db.backup.create()
  await db.delete('jobs/100000/0')
  await db.backup.restore({ name })
  assert.notEqual(await db.get('jobs/100000/0'), undefined)
})
