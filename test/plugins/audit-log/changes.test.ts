// An entry says what its call has changed, and not only what the call has named.

import assert from 'node:assert/strict'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { connect } from '../../../runtime/index.ts'
import { atEnd, memoryNode } from '../../support/node.ts'
import { audited, entriesOf, filesOf, inWords, PATIENT } from './log.ts'

test('the entry of a batch or a transaction names only the keys that it has changed', async (t) => {
  const { db, dir } = await audited(t, { plainKeys: true })
  const client = await connect(join(dir, 'data'))
  atEnd(t, () => client.close())
  const put = (key: string) => ({ op: 'put', key, value: 1 }) as const
  for (const store of [db, client]) {
    await store.putMany(['a', 'b'].map((key) => ({ key, value: 1 })))
    await store.deleteMany(['absent', 'a'])
    await store.touchMany(['b', 'absent'].map((key) => ({ key, ttl: 60 })))
    await store.deleteMany(['absent', 'a'])
    await store.putIf('b', 2, { ifRevision: 0 })
    await store.txn({ success: [{ op: 'get', key: 'b' }, put('c')], failure: [put('absent')] })
    await store.txn({ compare: [{ key: 'b', revision: 0 }], success: [put('absent')], failure: [put('d')] })
    await store.txn({ compare: [{ key: 'b', revision: 0 }], success: [put('absent')] })
    await store.txn((tx) => {
      tx.delete('absent')
      tx.put('e', 1)
    })
  }
  const expected = [
    'putMany a,b -',
    'deleteMany a -',
    'touchMany b -',
    'deleteMany absent,a true',
    'putIf - true',
    'txn c -',
    'txn d -',
    'txn absent true',
    'txn e -',
  ]
  assert.deepEqual(inWords(await entriesOf(db), 'operation', 'keys', 'unchanged'), [...expected, ...expected])
  const ofAbsent = await db.audit.query({ key: 'absent' }).toArray()
  assert.deepEqual(new Set(inWords(ofAbsent, 'revision')), new Set(['-']))
})

test('an entry of the application is refused at once if its metadata has a cycle or is huge', async (t) => {
  const { db } = await audited(t)
  const cycle: unknown[] = Array.from({ length: 100_000 }, () => ({}))
  cycle.push(cycle)
  let doubled: unknown = [1]
  for (let level = 0; level < 40; level++) doubled = [doubled, doubled]
  for (const metadata of [{ cycle }, { doubled }])
    await assert.rejects(db.audit.log({ operation: 'note', metadata }), {
      code: 'INVALID_ARGUMENT',
      details: { field: 'metadata' },
    })
})

for (const plainKeys of [true, false]) {
  test(`the entry of a restore has its prefix, and marks a preview (plainKeys: ${plainKeys})`, async (t) => {
    const { db, log } = await audited(t, { plainKeys }, { plugins: { backup: true } })
    await db.put('users/ada/name', 'Ada')
    const { name } = await db.backup.create()
    const prefix = 'users/ada/'
    await db.backup.restore({ name, prefix, dryRun: true })
    await db.plugin('backup').restore({ name, prefix, dryRun: true }, db, { signal: t.signal })
    await db.backup.restore({ name, prefix })
    await db.backup.restore({ name })

    const entries = await db.audit.query({ operation: 'backup.restore', key: prefix }).toArray()
    const shown = plainKeys ? prefix : '-'
    const expected = ['- -', `${shown} -`, `${shown} true`, `${shown} true`]
    assert.deepEqual(inWords(entries, 'prefix', 'dry_run'), expected)
    assert.equal([...(await filesOf(log)).values()].join('').includes('users/ada'), plainKeys)
    assert.equal((await db.audit.verify()).result, 'intact')
  })

  test(`a search finds the restores of a key, and the calls on a lock (plainKeys: ${plainKeys})`, async (t) => {
    const { db, log } = await audited(t, { plainKeys }, { plugins: { backup: true, coordination: true } })
    const search = async (key: string): Promise<string[]> =>
      inWords(await db.audit.query({ key }).toArray(), 'operation', 'revision')
    const put = await db.put('users/ada', 1)
    const { name } = await db.backup.create()
    const ofPrefix = await db.backup.restore({ name, prefix: 'use' })
    const ofAll = await db.backup.restore({ name })
    await db.backup.restore({ name, prefix: 'users/ada/' })
    await db.backup.restore({ name, dryRun: true })
    await assert.rejects(db.backup.restore({ name: 'missing.backup' }))
    await db.audit.log({ operation: 'backup.restore' })
    const restores = [ofAll, ofPrefix].map(({ revision }) => `backup.restore ${revision}`)
    assert.deepEqual(await search('users/ada'), [...restores, `put ${put.revision}`])

    const holder = { name: 'billing', id: 'a' }
    const { token: fencingToken } = await db.locks.enqueue(holder)
    for (const release of [holder, holder, { ...holder, fencingToken }]) await db.locks.release(release)
    assert.deepEqual(inWords(await db.audit.query({ key: 'billing' }).toArray(), 'operation', 'unchanged'), [
      'locks.release true',
      'locks.release true',
      'locks.release -',
      'locks.enqueue -',
      'backup.restore -',
    ])
    assert.equal([...(await filesOf(log)).values()].join('').includes('billing'), plainKeys)

    if (plainKeys) return
    await rm(join(log, 'pseudonyms.key'))
    await assert.rejects(search('users/ada'), { code: 'INVALID_ARGUMENT', details: { field: 'key' } })
  })
}

test('of releases that overlap, all but the one that has found the holder are marked', async (t) => {
  const { db } = await audited(t, {}, { plugins: { coordination: true } })
  await db.locks.enqueue({ name: 'billing', id: 'a' })
  await Promise.all(['b', 'a', 'c', 'd'].map((id) => db.locks.release({ name: 'billing', id })))
  const entries = await db.audit.query({ operation: 'locks.release' }).toArray()
  assert.deepEqual(inWords(entries, 'unchanged').sort(), ['-', 'true', 'true', 'true'])
})

test('the name of a token finds its entries, also after a revocation', async (t) => {
  const db = await memoryNode(t, { plugins: { auth: { embedded: 'trusted' }, 'audit-log': PATIENT } })
  const users: string[] = []
  for (const name of ['deploy', 'other', 'deploy']) {
    const { id, token } = await db.tokens.create({ name, roles: ['admin'] })
    await db.with({ token }).audit.log({ operation: 'note' })
    await db.with({ token }).tokens.revoke({ id, force: true })
    if (name === 'deploy') users.unshift(`token:${id}`)
  }
  assert.deepEqual(
    inWords(await db.audit.query({ user: 'deploy' }).toArray(), 'operation', 'user', 'token_name'),
    users.flatMap((user) => [`tokens.revoke ${user} deploy`, `note ${user} deploy`]),
  )
  assert.equal((await db.audit.verify()).result, 'intact')
})
