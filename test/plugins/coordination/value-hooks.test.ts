/** Tickets and registrations are safe from `write` and `read` taps, and the keys of applications beside them are not. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type PluginHooks, type Write, definePlugin } from '../../../engine/plugin.ts'
import type { Config, Store } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { memoryNode } from '../../support/node.ts'

function configWith(tap: (hooks: PluginHooks) => void, coordination = true): Config {
  const plugin = definePlugin({
    name: 'taps',
    version: '1.0.0',
    apiVersion: 1,
    setup: ({ hooks }) => tap(hooks),
  })
  return { use: [plugin], plugins: { coordination, taps: true } as never }
}

const rewriting = (change: (write: Write) => Write) => (hooks: PluginHooks) =>
  hooks.write.tap(async ({ writes }) => ({ writes: writes.map(change) }))

function refuse(): never {
  throw new Error('an unknown value')
}

function wrapping(hooks: PluginHooks): void {
  rewriting((write) => (write.op === 'put' ? { ...write, value: { wrapped: write.value } } : write))(hooks)
  hooks.read.tap((value) => ({ unwrapped: (value as { wrapped?: unknown }).wrapped ?? refuse() }))
}

const TAPS: Readonly<Record<string, (hooks: PluginHooks) => void>> = {
  'wrap every value': wrapping,
  'drop all fields': rewriting((write) => (write.op === 'put' ? { ...write, value: {} } : write)),
  'shorten TTLs': rewriting((write) => (write.op === 'delete' ? write : { ...write, ttlMs: 1 })),
  'refuse every write': (hooks) => hooks.write.tap(refuse),
  'refuse every read': (hooks) => hooks.read.tap(refuse),
}

for (const [what, tap] of Object.entries(TAPS)) {
  test(`locks, elections, services and limits work beside taps that ${what}`, async (t) => {
    const cluster = await testCluster({ nodes: 2, config: configWith(tap) })
    t.after(() => cluster.close())
    const [one, other] = [cluster.node('n1').db, cluster.node('n2').db]
    const services = await other.services('api')
    const observer = await other.observeLeader('job')
    const lock = await one.lock('job', { ttl: 1, value: 'one' })
    const registration = await one.register('api', { address: 'a:1', meta: { zone: 'a' }, ttl: 1 })
    const { id, revision } = registration
    await cluster.advance(2500)
    assert.deepEqual([lock.signal.aborted, registration.revision], [false, revision])
    await assert.rejects(other.lock('job', { waitMs: 0 }), { code: 'LOCK_HELD' })
    assert.deepEqual([(await other.leader('job'))?.value, observer.leader?.value], ['one', 'one'])
    const instance = { id, address: 'a:1', meta: { zone: 'a' } }
    assert.deepEqual(services.get(id), instance)
    const { process } = (await cluster.settle(other.locks.list()))[0]!.holders[0]!
    const all = await cluster.settle(other.entries().toArray())
    assert.deepEqual(
      all.map(({ value }) => value),
      [{ permits: 1, value: 'one', process }, instance],
    )

    await cluster.settle(Promise.all([lock.release(), registration.close()]))
    assert.deepEqual(await cluster.settle(other.entries().toArray()), [])
    const take = async () => (await one.limit('a', { limit: 1, window: 60, algorithm: 'token-bucket' })).ok
    assert.deepEqual([await take(), await take()], [true, false])
  })
}

test('other values below the same prefixes pass the taps, also in one batch with a record', async (t) => {
  const db = await memoryNode(t, configWith(wrapping))
  const own = [
    { key: 'locks/door', value: { permits: 1 } },
    { key: 'locks/door/front', value: { permits: 1, code: 1234 } },
    { key: 'locks/door/back', value: 'secret' },
    { key: 'services/db/primary', value: { id: 'db', address: 'secret' } },
    { key: 'services/db/replica', value: { id: 'replica', address: 'a', password: 'secret' } },
  ]
  const ticket = { key: 'locks/job/1', value: { permits: 1 } }
  await db.putMany([own[0]!, ticket, ...own.slice(1)])
  for (const { key, value } of own) assert.deepEqual(await db.get(key), { unwrapped: value }, key)
  assert.deepEqual(await db.get(ticket.key), ticket.value)
})

test('taps see the touch and the delete of another value below these prefixes', async (t) => {
  const onlyPuts = rewriting((write) => (write.op === 'put' ? write : refuse()))
  const db = await memoryNode(t, configWith(onlyPuts))
  await db.put('locks/door/front', 'own')
  await assert.rejects(db.touch('locks/door/front', 1), { code: 'PLUGIN_FAILED' })
  await assert.rejects(db.delete('locks/door/front'), { code: 'PLUGIN_FAILED' })
})

/** Refuses every write that it sees, except the put of the value `own`. */
const protecting = rewriting((write) => (write.op === 'put' && write.value === 'own' ? write : refuse()))
const REFUSED = { code: 'PLUGIN_FAILED' }
const RECORDS = [
  { key: 'locks/door/front', value: { permits: 1 } },
  { key: 'services/db/primary', value: { id: 'primary', address: 'a:1' } },
  { key: 'schedules/report/state', value: { scheduleFormat: 1 } },
  { key: 'schedules/report/run', value: { scheduleFormat: 1, id: 'a' } },
]

const writesOver = (db: Store, { key, value }: (typeof RECORDS)[number]): (() => Promise<unknown>)[] => [
  () => db.put(key, value),
  () => db.putMany([{ key, value }]),
  () => db.txn({ success: [{ op: 'put', key, value }] }),
  () => db.delete(key),
  () => db.deleteMany([key]),
  () => db.touch(key, 1),
]

test('taps see a record that would replace another value', async (t) => {
  const db = await memoryNode(t, configWith(protecting))
  for (const { key } of RECORDS) await db.put(key, 'own')
  for (const record of RECORDS)
    for (const write of writesOver(db, record)) await assert.rejects(write, REFUSED)
  await assert.rejects(db.locks.release({ name: 'door', id: 'front' }), REFUSED)
  await assert.rejects(db.schedules.remove({ name: 'report' }), { code: 'INVALID_ARGUMENT' })
  for (const { key } of RECORDS) assert.equal(await db.get(key), 'own')
})

test('taps see a write over another value that is not applied yet', async (t) => {
  const db = await memoryNode(t, configWith(protecting))
  for (const record of RECORDS) {
    const { key } = record
    const success = [{ op: 'put', key, value: 'own' } as const, { op: 'delete', key } as const]
    await assert.rejects(db.txn({ success }), REFUSED)
    const putting = db.put(key, 'own')
    await Promise.all(writesOver(db, record).map((write) => assert.rejects(write, REFUSED)))
    await putting
    assert.equal(await db.get(key), 'own')
  }
})

test('a value that a tap has refused leaves its key to the records', async (t) => {
  const db = await memoryNode(t, configWith(protecting))
  const { key, value } = RECORDS[0]!
  await assert.rejects(db.put(key, 'other'), REFUSED)
  await db.put(key, value)
})

test('taps on a member that is behind see a write over a value that it does not have yet', async (t) => {
  const cluster = await testCluster({ config: configWith(protecting) })
  t.after(() => cluster.close())
  const leader = await cluster.leader()
  const [behind, other] = cluster.nodes.filter(({ name }) => name !== leader.name)
  cluster.partition([leader.name, other!.name], [behind!.name])
  for (const { key } of RECORDS) await leader.db.put(key, 'own')
  const writes = RECORDS.flatMap((record) => writesOver(behind!.db, record))
  const refusals = Promise.all(writes.map((write) => assert.rejects(write, REFUSED)))
  cluster.heal()
  await cluster.settle(refusals)
  for (const { key } of RECORDS) assert.equal(await leader.db.get(key), 'own')
})

test('on a follower, the delete of another value keeps its place before a later write', async (t) => {
  const cluster = await testCluster({ config: configWith(rewriting((write) => write)) })
  t.after(() => cluster.close())
  const leader = await cluster.leader()
  const { db } = cluster.nodes.find(({ name }) => name !== leader.name)!
  await db.put('services/db/primary', 'own')
  const [deleted, put] = await Promise.all([db.delete('services/db/primary'), db.put('later', 1)])
  assert.ok(deleted.revision < put.revision)
})

test('a value below locks/ that a read tap refuses stops no lock', async (t) => {
  const cluster = await testCluster({ nodes: 1, config: configWith(TAPS['refuse every read']!) })
  t.after(() => cluster.close())
  const { db } = cluster.node('n1')
  await db.put('locks/job/notes', 'own')
  await db.lock('job', { waitMs: 0, value: 'one' })
  assert.equal((await db.leader('job'))?.value, 'one')
  await assert.rejects(db.get('locks/job/notes'), { code: 'PLUGIN_FAILED' })
})

test('without coordination no value is a record', async (t) => {
  const db = await memoryNode(t, configWith(wrapping, false))
  await db.put('locks/job/1', { permits: 1 })
  assert.deepEqual(await db.get('locks/job/1'), { unwrapped: { permits: 1 } })
})
