/**
 * Calls whose arguments and results the other tests do not reach. The subject changes all of them (mutating.ts), and fails when
 * a result contains an object that it has seen before.
 */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import type { Store } from '../../../runtime/index.ts'
import { changesOf, listOf } from './reads.ts'
import type { Subject } from './surfaces.ts'

const prefix = 'arguments/'
const key = `${prefix}k`
const value = { list: [{ at: new Date(5) }], bytes: Buffer.from('hi'), map: new Map([[1, new Set([2])]]) }

export function argumentTests(subject: Subject): void {
  describe('a call keeps its arguments', () => {
    test('while it waits for earlier calls on its key', async () => {
      const { db } = subject
      await db.put(key, { n: 0 })
      const results = await Promise.all(
        [0, 1, 2].map((n) => subject.db.putIf(key, { n: n + 1 }, { expected: { n } })),
      )
      assert.deepEqual([results.map(({ ok }) => ok), await db.get(key)], [[true, true, true], { n: 3 }])
      await db.putIf(key, value, { condition: () => true, requestId: 'arguments/condition' })
      assert.deepEqual(await db.get(key), value)
    })

    test('in the function of a transaction, whose reads share nothing', async () => {
      const { db } = subject
      await db.putMany([
        { key, value },
        { key: `${prefix}n`, value: 1 },
      ])
      await db.txn(async (tx) => {
        assert.deepEqual([await tx.getMany([key, key]), await tx.get(key)], [[value, value], value])
        if (subject.isEncrypted) tx.put(`${prefix}n`, 3)
        else assert.equal(await tx.increment(`${prefix}n`, { by: 2 }), 3)
        tx.put(`${prefix}copy`, value, { ttl: 3600 })
        assert.deepEqual([await tx.get(`${prefix}copy`), await tx.get(`${prefix}copy`)], [value, value])
      })
      assert.deepEqual(await db.getMany([`${prefix}n`, `${prefix}copy`]), [3, value])
    })

    test('in a stream that is read later', async () => {
      const { db } = subject
      const { revision } = await db.put(key, value)
      const entries = db.entries({ prefix: key })
      const query = db.query({ prefix, where: { and: [{ path: ['map'], eq: value.map }] }, limit: 9 })
      const watch = db.watch({ keys: [key], types: ['put'], after: revision - 1 })
      await db.status()
      assert.deepEqual((await entries.toArray())[0]!.value, value)
      assert.deepEqual((await listOf(query)).at(-1)!.value, value)
      for await (const { changes } of watch) {
        if (changes.length === 0) continue
        return assert.deepEqual(changes[0]!.value, value)
      }
    })

    test('in the methods of plugins', async (t) => {
      const { db } = subject
      assert.equal((await db.limit('arguments', { limit: 5, window: 3600, cost: 2 })).remaining, 3)
      const lock = await db.lock('arguments', { ttl: 3600, value })
      t.after(() => lock[Symbol.asyncDispose]())
      assert.deepEqual((await db.leader('arguments'))!.value, value)
    })
  })

  test('two callers share no object of their results', async (t) => {
    const { revision } = await subject.db.put(key, value)
    const grants = [{ prefix, permissions: ['read'] }] as const
    await subject.db.roles.create({ name: 'arguments', grants })
    const { token } = await subject.db.tokens.create({ name: 'arguments', roles: ['arguments'], grants })
    const indexed = subject.isEncrypted ? 'no keys/' : prefix
    await subject.db.indexes.create({ name: 'arguments', prefix: indexed, path: ['a', 'b'] })
    const lock = await subject.db.lock('arguments/shared', { ttl: 3600, value })
    t.after(() => Promise.all([lock[Symbol.asyncDispose](), subject.db.indexes.drop({ name: 'arguments' })]))
    const calls: Readonly<Record<string, (db: Store) => Promise<unknown>>> = {
      get: (db) => db.get(key),
      getEntry: (db) => db.getEntry(key),
      'a retried write': (db) => db.putMany([{ key: `${prefix}n`, value }], { requestId: 'arguments/twice' }),
      query: (db) => listOf(db.query({ prefix })),
      explain: (db) => db.explain({ prefix, where: { path: ['a', 'b'], eq: 1 } }),
      watch: (db) => changesOf(db, { prefix, after: revision - 1, previous: true }, 1),
      history: (db) => db.history({ key }),
      status: (db) => db.status(),
      'cluster.members': (db) => db.cluster.members(),
      'cluster.status': (db) => db.cluster.status(),
      'tokens.list': (db) => db.tokens.list(),
      'roles.list': (db) => db.roles.list(),
      canI: (db) => db.canI({ permission: 'read', key }),
      'canI with a grant': (db) => db.canI({ permission: 'read', key, token }),
      'indexes.list': (db) => db.indexes.list(),
      'locks.list': (db) => db.locks.list({ name: 'arguments/shared' }),
      leader: (db) => db.leader('arguments/shared'),
    }
    const failures: string[] = []
    for (const [name, call] of Object.entries(calls)) {
      const db = subject.db
      await Promise.all([call(db), call(db)])
        .then(() => call(db))
        .catch((error: Error) => failures.push(`${name}: ${error.message}`))
    }
    assert.deepEqual(failures, [])
  })
}
