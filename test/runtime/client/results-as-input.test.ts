/**
 * Each result fits the calls that take it, without a cast. `npm run typecheck` checks this file with `strict` and
 * `exactOptionalPropertyTypes`, and the tests show that the calls then do what their types promise.
 */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { type Entry, type Store, type Value, connect } from '../../../runtime/index.ts'
import { atEnd, fileNode, temporary } from '../../support/node.ts'

/** An interface has no index signature, unlike the type of a literal. */
interface Flag {
  readonly isOn: boolean
  readonly since: Date
  readonly owners: readonly { readonly name: string }[]
  note?: string
}

const FLAG: Flag = { isOn: true, since: new Date(5), owners: [{ name: 'ada' }] }
const plugins = { 'event-stream': true, query: true, coordination: true, backup: true, auth: true } as const

async function storeOf(t: TestContext, kind: 'open' | 'connect'): Promise<Store> {
  const dir = await temporary(t)
  const node = await fileNode(t, dir, { plugins })
  const { token } = await node.plugin('auth').bootstrap()
  if (kind === 'open') return node.with({ token })
  const client = await connect(join(dir, 'data'), { token })
  atEnd(t, () => client.close())
  return client
}

async function entryOf<T>(db: Store, key: string): Promise<Entry<T>> {
  return (await db.getEntry<T>(key)) ?? assert.fail(`${key} is absent`)
}

/** Every write that takes a value and a TTL. */
const rewrites = <T extends Value>(db: Store, entry: Entry<T>): (() => Promise<unknown>)[] => {
  const { key, value, ttl } = entry
  return [
    () => db.put(key, value, { ttl }),
    () => db.putIf(key, value, { expected: 0, ttl }),
    () => db.putIf(key, value, { condition: () => true, ttl }),
    async () => db.putIf(key, value, { ifRevision: (await entryOf(db, key)).revision, ttl }),
    () => db.putMany([{ key, value }], { ttl }),
    () => db.putMany([{ key, value, ttl }], { ttl: 5 }),
    () => db.putMany([entry]),
    () => db.txn((tx) => tx.put(key, value, { ttl })),
    () => db.txn({ success: [{ op: 'put', key, value, ttl }] }),
  ]
}

const checks: Readonly<Record<string, (db: Store) => Promise<void>>> = {
  async 'the value and the TTL of an entry'(db) {
    for (const ttl of [null, 3600]) {
      await db.put('entry', FLAG, { ttl })
      const entry = await entryOf<Flag>(db, 'entry')
      for (const rewrite of rewrites(db, entry)) {
        await db.put('entry', 0, { ttl: 60 })
        await rewrite()
        const found = await entryOf<Flag>(db, 'entry')
        assert.deepEqual([found.value, found.ttl && found.ttl > 3000], [FLAG, ttl && true], String(rewrite))
      }
      await db.deleteMany(['n', 'm'])
      await db.increment('n', { ttl: await db.ttl('entry') })
      await db.txn((tx) => tx.increment('m', { ttl: entry.ttl }))
      assert.deepEqual([(await db.ttl('n')) === null, (await db.ttl('m')) === null], [!ttl, !ttl])
    }
  },

  async 'revisions, guards and the entry of a failed condition'(db) {
    const { revision } = await db.put('guard', FLAG)
    const entry = (await db.getEntry<Flag>('guard', { minRevision: revision })) ?? assert.fail()
    const compare = [{ key: entry.key, revision: entry.revision }]
    assert.equal((await db.txn({ compare, success: [] }, { guard: entry })).succeeded, true)
    const refused = await db.with({ guard: entry }).putIf<Flag>('guard', 1, { ifAbsent: true })
    const { key, value, ttl, revision: ifRevision } = (!refused.ok && refused.current) || assert.fail()
    assert.equal((await db.putIf(key, value, { ifRevision, ttl })).ok, true)
    assert.equal((await db.deleteIf(key, { expected: value })).ok, true)
    await assert.rejects(db.put('other', 1, { guard: entry }), { code: 'GUARD_FAILED' })
  },

  async 'listings, query pages and their cursors'(db) {
    await db.putMany(['a', 'b', 'c'].map((name) => ({ key: `page/${name}`, value: FLAG })))
    const entries = await db.entries<Flag>({ prefix: 'page/' }).toArray()
    const rest = await db.entries({ prefix: 'page/', after: entries[0]?.key }).toArray()
    assert.equal(rest.length, 2)
    const first = await db.queryPage<Flag>({ prefix: 'page/', limit: 2 })
    const second = await db.queryPage<Flag>({ prefix: 'page/', after: first.next })
    await db.deleteMany(entries.map(({ key }) => key))
    await db.putMany([...first.entries, ...second.entries])
    assert.deepEqual(await db.getMany(entries.map(({ key }) => key)), [FLAG, FLAG, FLAG])
  },

  async 'the changes of a watch'(db) {
    const { revision } = await db.put('watched', 0)
    await db.put('watched', FLAG)
    let after: number | undefined
    for await (const batch of db.watch<Flag>({ key: 'watched', after: revision })) {
      const [change] = batch.changes
      if (change?.value === undefined) continue
      const options = { ifRevision: change.revision, ttl: change.ttl, guard: change }
      assert.equal((await db.putIf(change.key, change.value, options)).ok, true)
      after = batch.revision
      break
    }
    for await (const { changes } of db.watch<Flag>({ key: 'watched', after }))
      if (changes.length > 0) return assert.partialDeepStrictEqual(changes, [{ version: 3, ttl: null }])
  },

  async 'the pages of a history'(db) {
    await db.put('past', FLAG)
    await db.put('past', 0, { ttl: 60 })
    const { next, current } = await db.history({ key: 'past', limit: 1 })
    const { changes } = await db.history<Flag>({ key: 'past', before: next ?? assert.fail() })
    const { revision, value = assert.fail(), ttl } = changes[0] ?? assert.fail()
    assert.equal((await db.revert({ key: 'past', revision, ifRevision: current })).ok, true)
    await db.put('past/copy', value, { ttl })
    assert.deepEqual(await db.getMany(['past', 'past/copy']), [FLAG, FLAG])
  },

  async 'the guard and the token of a lock'(db) {
    const lock = await db.lock('job', { value: FLAG })
    await db.put('fenced', lock.token, { guard: lock.guard, signal: lock.signal })
    await lock.release()
    await assert.rejects(db.put('fenced', 0, { guard: lock.guard }), { code: 'GUARD_FAILED' })
  },

  async 'tokens and roles'(db) {
    const role = await db.roles.create({
      name: 'reader-of-a',
      grants: [{ prefix: 'a', permissions: ['read'] }],
    })
    const { id, name, roles, expiresIn } = await db.tokens.create({ name: 'first', roles: [role.name] })
    const copy = await db.tokens.create({ name, roles, grants: role.grants, ttl: expiresIn ?? undefined })
    const { token, grants } = await db.tokens.rotate({ id: copy.id })
    await db.tokens.grant({ id, grants })
    assert.equal(await db.with({ token }).get('absent'), undefined)
    assert.deepEqual(await db.tokens.revoke({ id }), { revoked: true })
  },

  async 'grants on all keys'(db) {
    const viewer = (await db.roles.list()).find(({ name }) => name === 'viewer') ?? assert.fail()
    const created = await db.roles.create({ name: 'reader-of-all', grants: viewer.grants })
    const updated = await db.roles.update({ role: created.name, grants: created.grants })
    const { id, token, grants } = await db.tokens.create({ name: 'all', grants: updated.grants })
    assert.deepEqual(grants, [{ prefix: '*', permissions: ['read'] }])
    const listed = (await db.tokens.list()).find((info) => info.id === id) ?? assert.fail()
    await db.tokens.grant({ id, grants: listed.grants })
    assert.equal(await db.with({ token }).get('absent'), undefined)
  },

  async backups(db) {
    const { name, cluster } = await db.backup.create()
    assert.equal((await db.backup.verify({ name })).isValid, true)
    let at = 0
    for await (const bytes of db.backup.download({ name })) {
      await db.backup.upload({ name: 'copy.backup', at, bytes })
      at += bytes.length
    }
    const copy = await db.backup.upload({ name: 'copy.backup', at, bytes: new Uint8Array(), isLast: true })
    assert.equal((await db.backup.restore({ name: copy.name, dryRun: true })).changed, 0)
    assert.deepEqual(await db.backup.cleanup({ keepCount: 1, keepDays: 0, cluster: cluster! }), {
      removed: [],
    })
  },

  async 'a result that a call cannot take is refused by its type, too'(db) {
    await db.put('lasting', FLAG)
    const { key, value, ttl, revision } = await entryOf<Flag>(db, 'lasting')
    // @ts-expect-error a touch cannot remove an expiry
    await assert.rejects(db.touch(key, ttl), { code: 'INVALID_TTL' })
    // @ts-expect-error the key may be absent
    await assert.rejects(db.put(key, await db.get<Flag>('absent')), { code: 'INVALID_VALUE' })
    // @ts-expect-error an item has no condition
    await assert.rejects(db.putMany([{ key, value, revision }]), { code: 'INVALID_ARGUMENT' })
  },
}

for (const kind of ['open', 'connect'] as const)
  test(`results are the input of further calls, through ${kind}()`, async (t) => {
    const db = await storeOf(t, kind)
    for (const [title, check] of Object.entries(checks)) await t.test(title, () => check(db))
  })
