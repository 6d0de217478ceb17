// No write gets past a unique index that is in the config, even before the index exists.
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import type { Store } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { clientOf } from '../../support/endpoint.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'

const EMAIL = { name: 'email', prefix: 'user/', path: 'email', unique: true }
const declared = { timeoutMs: 30_000, plugins: { query: { indexes: [EMAIL] } } }
const plain = { plugins: { query: true } }
const notReady = { code: 'NOT_READY', outcome: 'not-applied', details: { requiredIndex: 'email' } }

/** Signs up two users with one address at once, and checks that exactly one gets it. */
async function assertUnique(db: Store, other: Store, name: string): Promise<void> {
  const value = { email: name }
  const calls = [db.put(`user/${name}-1`, value), other.txn((tx) => tx.put(`user/${name}-2`, value))]
  const outcomes = await Promise.all(
    calls.map((call) =>
      call.then(
        () => 'stored',
        ({ code }) => code as string,
      ),
    ),
  )
  assert.deepEqual(outcomes.toSorted(), ['NOT_UNIQUE', 'stored'])
}

/** Stores users with these addresses, and restarts the node with the index in its config. */
async function restarted(t: TestContext, emails: readonly string[], plugins: object = {}) {
  const dir = await temporary(t)
  const before = await fileNode(t, dir, { ...plain, limits: { batch: 5000 } })
  await before.putMany(emails.map((email, n) => ({ key: `user/${n}`, value: { email } })))
  await before.close()
  const db = await fileNode(t, dir, { ...declared, plugins: { ...declared.plugins, ...plugins } })
  return { db, dir }
}

test('writes wait while the index is built, and again after it was dropped', async (t) => {
  const { db } = await restarted(
    t,
    Array.from({ length: 3000 }, (_, n) => `${n}@example.org`),
  )
  await assertUnique(db, db, 'ada')
  await db.indexes.drop({ name: 'email' })
  await assertUnique(db, db, 'bob')
})

test('duplicates refuse the puts under the prefix, until one of them is deleted', async (t) => {
  const { db, dir } = await restarted(t, ['a', 'a', 'b', 'b'])
  const client = await clientOf(t, join(dir, 'data'))
  const refused = { ...notReady, retryable: false, message: /two keys have the same value/ }
  for (const store of [db, client]) await assert.rejects(store.put('user/new', { email: 'c' }), refused)
  await db.put('other', 1)
  await client.delete('user/0')
  await assert.rejects(db.putMany([{ key: 'user/new', value: { email: 'c' } }]), refused)
  await db.deleteWhere({ prefix: 'user/2' })
  await assertUnique(db, client, 'ada')
  assert.deepEqual((await db.status()).reports['query'], { missingIndexes: {} })
})

test('an index with the same name and another definition does not count', async (t) => {
  const { db } = await restarted(t, ['a'])
  await db.put('user/1', {})
  await Promise.all([db.indexes.drop({ name: 'email' }), db.indexes.create({ ...EMAIL, path: 'mail' })])
  await assert.rejects(db.put('user/2', { email: 'a' }), { ...notReady, message: /another definition/ })
  await db.indexes.drop({ name: 'email' })
  await assertUnique(db, db, 'ada')
})

test('the index holds after the restore of a backup that lacks it', async (t) => {
  const backup = { dir: await temporary(t) }
  const dir = await temporary(t)
  const before = await fileNode(t, dir, { plugins: { backup } })
  await before.put('user/0', { email: 'a' })
  const { name } = await before.backup.create()
  await before.close()
  const db = await fileNode(t, dir, { ...declared, plugins: { ...declared.plugins, backup } })
  await assertUnique(db, db, 'ada')
  await db.backup.restore({ name })
  await assertUnique(db, db, 'ada')
})

test('in a rolling deploy, writes are refused while a member lacks the plugin, and then checked', async (t) => {
  const cluster = await testCluster()
  atEnd(t, () => cluster.close())
  await (await cluster.leader()).db.put('user/0', { email: 'a' })
  const deploy = async (name: string): Promise<Store> => {
    await cluster.stop(name)
    return (await cluster.start(name, {}, declared)).db
  }
  const first = await deploy('n1')
  await assert.rejects(first.put('user/1', { email: 'a' }), { ...notReady, message: /cannot apply/ })
  await deploy('n2')
  await cluster.stop('n3')
  await assert.rejects(first.put('user/1', { email: 'a' }, { timeoutMs: 2000 }), notReady)
  await assertUnique(first, (await cluster.start('n3', {}, declared)).db, 'ada')
})

test('locks and messages do not wait for an index on all keys', async (t) => {
  const query = { indexes: [{ name: 'email', path: 'email', unique: true }] }
  const { db } = await restarted(t, ['a', 'a'], { query, coordination: true, 'event-stream': true })
  await assert.rejects(db.put('other', 1), notReady)
  await (await db.lock('job')).release()
  await db.publish('news', 1)
})

test('a put that waits for the index does not delay transactions on other keys', async (t) => {
  const cluster = await testCluster()
  atEnd(t, () => cluster.close())
  await cluster.leader()
  await cluster.stop('n1')
  const { db } = await cluster.start('n1', {}, declared)
  await cluster.stop('n2')
  await cluster.start('n2', {}, plain)
  await cluster.stop('n3')
  await db.put('other', 0)
  const abort = new AbortController()
  const waiting = [1, 2].map((n) => db.put('user/1', { email: `${n}` }, { signal: abort.signal }))
  const aborted = Promise.all(waiting.map((put) => assert.rejects(put, { name: 'AbortError' })))
  await db.put('other', 1)
  assert.equal(await db.txn((tx) => tx.get('other'), { timeoutMs: 5000 }), 1)
  abort.abort()
  await aborted
})
