/** Every option that `with` takes reaches every call, and an option of the call itself takes precedence. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import type { Store } from '../../../runtime/index.ts'
import { changesOf, listOf } from './reads.ts'
import { unrefused } from './refusals.ts'
import type { Subject, Surface } from './surfaces.ts'

type Calls = Readonly<Record<string, (db: Store) => Promise<unknown>>>

const key = 'options/k'
const prefix = 'options/'
const COMPRESSIBLE = 'x'.repeat(4000)

const JSON_READS: Calls = {
  get: (db) => db.get(key),
  getMany: (db) => db.getMany([key]),
  entries: (db) => listOf(db.entries({ prefix })),
  query: (db) => listOf(db.query({ prefix })),
  queryPage: (db) => db.queryPage({ prefix }),
  count: (db) => db.count({ prefix }),
  history: (db) => db.history({ key }),
  watch: (db) => changesOf(db, { prefix, snapshot: true }, 1),
}
const READS: Calls = { ...JSON_READS, getEntry: (db) => db.getEntry(key), ttl: (db) => db.ttl(key) }

const JSON_PUTS: Calls = { put: (db) => db.put(key, COMPRESSIBLE) }
const PUTS: Calls = {
  ...JSON_PUTS,
  putMany: (db) => db.putMany([{ key, value: COMPRESSIBLE }]),
  'putIf with expected': (db) => db.putIf(key, COMPRESSIBLE, { expected: 1 }),
  'putIf with condition': (db) => db.putIf(key, COMPRESSIBLE, { condition: () => true }),
  'txn as data': (db) => db.txn({ compare: [], success: [{ op: 'put', key, value: COMPRESSIBLE }] }),
  'txn as a function': (db) =>
    db.txn(async (tx) => {
      await tx.get(key)
      tx.put(key, COMPRESSIBLE)
    }),
}
const OTHERS: Calls = {
  delete: (db) => db.delete(key),
  deleteIf: (db) => db.deleteIf(key, { ifRevision: 1 }),
  deleteMany: (db) => db.deleteMany([key]),
  deleteWhere: (db) => db.deleteWhere({ prefix }),
  touch: (db) => db.touch(key, 3600),
  touchMany: (db) => db.touchMany([{ key, ttl: 3600 }]),
  increment: (db) => db.increment(key),
  status: (db) => db.status(),
  'cluster.members': (db) => db.cluster.members(),
  'indexes.list': (db) => db.indexes.list(),
}

export function optionTests(subject: Subject, { api }: Surface): void {
  const isFull = api === 'full'
  const reads = isFull ? READS : JSON_READS
  const puts = isFull ? PUTS : JSON_PUTS
  const others = unrefused(subject, OTHERS)
  const calls = { ...reads, ...puts, ...(isFull && others) }
  const withDefaults = (defaults: object): Store => subject.db.with(defaults)

  /** Runs each call while the key has the value 1. */
  async function each(
    some: Calls,
    check: (call: Calls[string], name: string) => Promise<void>,
  ): Promise<void> {
    for (const [name, call] of Object.entries(some)) {
      await subject.direct.put(key, 1)
      subject.options.length = 0
      await check(call, name)
    }
  }
  const seen = (option: string): unknown[] => [...new Set(subject.options.map((options) => options[option]))]

  describe('with', () => {
    test('token', () =>
      each(calls, (call, name) =>
        assert.rejects(call(withDefaults({ token: 'wrong' })), { code: 'UNAUTHORIZED' }, name),
      ))

    test('signal', () => {
      const db = withDefaults({ signal: AbortSignal.abort() })
      return each(calls, async (call, name) => {
        await assert.rejects(call(db), { name: 'AbortError' }, name)
        assert.equal(await subject.direct.get(key), 1, name)
      })
    })

    test('timeoutMs', async () => {
      // A default read would first wait for the leader, and end with NO_LEADER if that takes 20 ms.
      const waiting = withDefaults({ timeoutMs: 20 }).get(key, {
        consistency: 'eventual',
        minRevision: 2 ** 40,
      })
      await assert.rejects(waiting, { code: 'TIMEOUT', outcome: 'not-applied' })
      await each(calls, async (call, name) => {
        await call(withDefaults({ timeoutMs: 600_000 }))
        assert.ok(
          seen('timeoutMs').every((ms) => (ms as number) <= 600_000),
          `${name}: ${seen('timeoutMs').map(String).join(', ')}`,
        )
      })
    })

    test('consistency, which writes ignore', async () => {
      const db = withDefaults({ consistency: 'strong' })
      await each(reads, async (call, name) => {
        await call(db)
        assert.deepEqual(seen('consistency'), ['strong'], name)
      })
      if (isFull) await each({ ...PUTS, ...others }, async (call) => void (await call(db)))
    })

    if (isFull) {
      test('the consistency of status itself takes precedence', async () => {
        const db = withDefaults({ consistency: 'strong' })
        subject.options.length = 0
        await db.status({ consistency: 'leader' })
        assert.deepEqual(seen('consistency'), ['leader'])
      })
    }

    test('compress', async () => {
      const plain = withDefaults({ compress: false })
      await each(puts, async (call, name) => {
        await call(plain)
        assert.ok(subject.storedBytes.get(key)! > COMPRESSIBLE.length, name)
      })
      await plain.put(key, COMPRESSIBLE, { compress: true })
      // Ciphertext does not become smaller.
      assert.equal(subject.storedBytes.get(key)! < 100, !subject.isEncrypted)
    })

    if (!isFull) return
    test('the option of any plugin, also through a second with', () =>
      each(calls, async (call, name) => {
        await call(
          withDefaults({ label: 'old' })
            .with({ label: 'new' } as object)
            .with({ compress: true }),
        )
        assert.deepEqual(seen('label'), ['new'], name)
      }))

    test('an option of a plugin that is an object', () =>
      each(calls, async (call, name) => {
        await call(withDefaults({ label: { tags: ['a'] } }))
        for (const label of seen('label')) assert.deepEqual(label, { tags: ['a'] }, name)
      }))

    test('token: undefined removes the token of the store', () =>
      each(calls, async (call, name) => {
        const anonymous = withDefaults({ token: undefined })
        await assert.rejects(call(anonymous), { code: 'UNAUTHORIZED' }, name)
      }))

    test('refuses an option that no call takes', () => {
      assert.throws(() => withDefaults({ ttl: 1 }), { code: 'INVALID_OPTION', details: { option: 'ttl' } })
    })
  })

  test('a call with the same requestId is applied once', async () => {
    const first = await subject.db.put(key, 1, { requestId: 'once' })
    await subject.db.put(key, 2)
    assert.deepEqual(await subject.db.put(key, 1, { requestId: 'once' }), first)
    assert.equal(await subject.db.get(key, { minRevision: first.revision }), 2)
  })
}
