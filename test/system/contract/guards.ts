/** Every write takes a guard, as an option and from `with`. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import type { Guard, Store } from '../../../runtime/index.ts'
import { unrefused } from './refusals.ts'
import type { Subject, Surface } from './surfaces.ts'

type Writes = Readonly<Record<string, (db: Store, options: { readonly guard?: Guard }) => Promise<unknown>>>

const key = 'guards/data/k'
const LOCK = 'guards/lock: é&'
const OUTER = 'guards/outer'
const put = { op: 'put', key, value: 2 } as const

const JSON_WRITES: Writes = {
  put: (db, options) => db.put(key, 2, options),
  'a compressed put': (db, options) => db.put(key, 'x'.repeat(4000), options),
  putMany: (db, options) => db.putMany([{ key, value: 2 }], options),
  'txn as data': (db, options) => db.txn({ success: [put] }, options),
  'the failure branch': (db, options) =>
    db.txn({ compare: [{ key, revision: 0 }], success: [], failure: [put] }, options),
  deleteWhere: (db, options) => db.deleteWhere({ prefix: 'guards/data/', ...options }),
}
const WRITES: Writes = {
  ...JSON_WRITES,
  revert: async (db, options) => db.revert({ key, revision: (await db.getEntry(key))!.revision, ...options }),
  'a put of a Buffer': (db, options) => db.put(key, Buffer.from('hi'), options),
  delete: (db, options) => db.delete(key, options),
  touch: (db, options) => db.touch(key, 3600, options),
  increment: (db, options) => db.increment(key, options),
  'putIf with expected': (db, options) => db.putIf(key, 2, { expected: 1, ...options }),
  'putIf with condition': (db, options) => db.putIf(key, 2, { condition: () => true, ...options }),
  deleteIf: async (db, options) =>
    db.deleteIf(key, { ifRevision: (await db.getEntry(key))!.revision, ...options }),
  deleteMany: (db, options) => db.deleteMany([key], options),
  touchMany: (db, options) => db.touchMany([{ key, ttl: 3600 }], options),
  'txn as a function': (db, options) =>
    db.txn(async (tx) => tx.put(key, (await tx.get<number>(key))! + 1), options),
}

export function guardTests(subject: Subject, { api }: Surface): void {
  const writes = Object.entries(unrefused(subject, api === 'full' ? WRITES : JSON_WRITES))
  const revisionOfKey = async (): Promise<number | undefined> =>
    (await subject.direct.getEntry(key))?.revision

  /** Creates the lock's key anew, which voids earlier guards. */
  async function newGuard(lock = LOCK): Promise<Guard> {
    await subject.direct.delete(lock)
    return { key: lock, createRevision: (await subject.direct.put(lock, 'holder')).revision }
  }

  describe('guards', () => {
    test('a write is applied while the key exists, also after the key has changed', async () => {
      const guard = await newGuard()
      await subject.direct.put(LOCK, 'changed', { ttl: 3600 })
      for (const [name, write] of writes) {
        const { revision } = await subject.direct.put(key, 1)
        await write(subject.db, { guard })
        assert.notEqual(await revisionOfKey(), revision, name)
      }
    })

    test('a write is refused once the key is deleted or created again', async () => {
      const guard = await newGuard()
      const { revision } = await subject.direct.put(key, 1)
      const refusal = { code: 'GUARD_FAILED', outcome: 'not-applied', retryable: false, details: guard }
      await subject.direct.delete(LOCK)
      for (const [name, write] of writes) await assert.rejects(write(subject.db, { guard }), refusal, name)
      await newGuard()
      for (const [name, write] of writes)
        await assert.rejects(write(subject.db.with({ guard }), {}), refusal, name)
      assert.equal(await revisionOfKey(), revision)
    })

    test('a call may repeat the guard of its store, and reads ignore it', async () => {
      const guard = await newGuard()
      const db = subject.db.with({ guard })
      await db.put(key, 5, { guard })
      assert.equal((await db.deleteWhere({ prefix: key, guard })).deleted, 1)
      await subject.direct.put(key, 5)
      await newGuard()
      assert.deepEqual([await db.get(key), await db.getMany([key])], [5, [5]])
      assert.equal((await db.queryPage({ prefix: key })).entries.length, 1)
    })

    test('the retry of an applied write gets its result although the guard is lost', async () => {
      const options = { guard: await newGuard(), requestId: 'guards/retry' }
      const first = await subject.db.put(key, 3, options)
      await newGuard()
      assert.deepEqual(await subject.db.put(key, 3, options), first)
      await assert.rejects(subject.db.put(key, 3, { ...options, requestId: 'guards/new' }), {
        code: 'GUARD_FAILED',
      })
    })

    test("the caller needs the permission to read the guard's key", async () => {
      const guard = await newGuard()
      const data = { prefix: 'guards/data/', permissions: ['read', 'write', 'delete'] } as const
      const { token } = await subject.direct.tokens.create({ name: 'guards', grants: [data] })
      await subject.direct.put(key, 1)
      for (const [name, write] of writes)
        await assert.rejects(write(subject.db.with({ token }), { guard }), { code: 'FORBIDDEN' }, name)
      const grants = [data, { prefix: LOCK, permissions: ['read'] }] as const
      const reader = await subject.direct.tokens.create({ name: 'guards-reader', grants })
      await subject.db.put(key, 2, { guard, token: reader.token })
    })

    if (api !== 'full') return

    test('the guards of a call and of its stores all apply', async () => {
      const lost = await newGuard()
      const [guard, outer] = [await newGuard(), await newGuard(OUTER)]
      const { db } = subject
      const refusal = { code: 'GUARD_FAILED', outcome: 'not-applied', details: lost }
      for (const [name, write] of writes) {
        const { revision } = await subject.direct.put(key, 1)
        await assert.rejects(write(db.with({ guard: lost }), { guard: outer }), refusal, name)
        await assert.rejects(write(db.with({ guard: outer }), { guard: lost }), refusal, name)
        await assert.rejects(write(db.with({ guard: lost }).with({ guard: outer }), {}), refusal, name)
        await write(db.with({ guard: outer }), { guard })
        assert.notEqual(await revisionOfKey(), revision, name)
      }
      const role = { name: 'twice-guarded', grants: [], guard }
      await assert.rejects(db.with({ guard: lost }).with({ guard: outer }).roles.create(role), refusal)
      await db.with({ guard: outer }).roles.create(role)
    })

    test('the caller needs the permission to read the key of each guard', async () => {
      const [guard, outer] = [await newGuard(), await newGuard(OUTER)]
      const grants = [key, LOCK].map((prefix) => ({ prefix, permissions: ['read', 'write'] }) as const)
      const { token } = await subject.direct.tokens.create({ name: 'guards-inner', grants })
      const db = subject.db.with({ token, guard: outer })
      await assert.rejects(db.put(key, 2, { guard }), { code: 'FORBIDDEN' })
    })

    test('a write has at most 16 different guards', async () => {
      let { db } = subject
      for (let createRevision = 1; createRevision <= 16; createRevision++)
        db = db.with({ guard: { key: 'guards/absent', createRevision } })
      await assert.rejects(db.put(key, 1), { code: 'GUARD_FAILED' })
      await assert.rejects(db.put(key, 1, { guard: await newGuard() }), {
        code: 'INVALID_OPTION',
        message: /^guard: found 17 guards with those of the store, expected at most 16/,
      })
    })

    test('guard: undefined is refused, also on a store with a guard', async () => {
      const db = subject.db.with({ guard: await newGuard() })
      await newGuard()
      await subject.direct.put(key, 1)
      const missing = { guard: undefined as never }
      const refusal = { code: 'INVALID_OPTION', message: /guard: found undefined/ }
      assert.throws(() => db.with(missing), refusal)
      await assert.rejects(db.deleteWhere({ prefix: key, ...missing }), refusal)
      for (const [name, write] of writes) await assert.rejects(write(subject.db, missing), refusal, name)
    })

    test("a guard covers a plugin's own keys and the commands of its slice", async () => {
      const lost = await newGuard()
      const guard = await newGuard()
      const index = { name: 'guarded', prefix: 'guards/indexed/', path: 'a' }
      const role = { name: 'guarded', grants: [] }
      const refusal = { code: 'GUARD_FAILED', outcome: 'not-applied' }
      await assert.rejects(subject.db.indexes.create({ ...index, guard: lost }), refusal)
      await assert.rejects(subject.db.with({ guard: lost }).roles.create(role), refusal)
      await subject.db.indexes.create({ ...index, guard })
      await subject.db.roles.create({ ...role, guard })
      await subject.db.indexes.drop({ name: 'guarded' })
    })

    test('a change of the cluster refuses a guard', async () => {
      const db = subject.db.with({ guard: await newGuard() })
      await assert.rejects(db.cluster.snapshot(), { code: 'INVALID_OPTION', details: { option: 'guard' } })
      await db.cluster.members()
    })

    test('an invalid guard is refused by its field', async () => {
      for (const [guard, message] of [
        [null, /^guard: found null, expected \{ key, createRevision \}/],
        [{ key: '', createRevision: 1 }, /^guard\.key: /],
        [{ key: LOCK, revision: 1 }, /^guard\.createRevision: found undefined/],
        [{ key: LOCK, createRevision: 0 }, /^guard\.createRevision: found 0/],
      ] as const) {
        const refusal = { code: 'INVALID_OPTION', message }
        await assert.rejects(subject.db.put(key, 1, { guard } as never), refusal)
        await assert.rejects(subject.db.deleteWhere({ prefix: key, guard } as never), refusal)
      }
    })
  })
}
