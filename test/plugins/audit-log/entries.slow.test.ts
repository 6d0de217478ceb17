// One entry for each write, each refusal and each change of tokens, roles and members, on the node that
// received the call.

import assert from 'node:assert/strict'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { connect } from '../../../runtime/index.ts'
import { atEnd } from '../../support/node.ts'
import { until } from '../../support/until.ts'
import { rejection } from '../../support/outcome.ts'
import { audited, all, entriesOf, filesOf, inWords, reopened } from './log.ts'

interface Report {
  readonly members: object
}

describe('entries', () => {
  test('exist for every kind of write, once each, with their keys and revision', async (t) => {
    const { db } = await audited(t, { plainKeys: true }, { plugins: { query: true } })
    // The node reports to the others that its log can be written, which is also a change of the store.
    await until(
      'n1 has reported',
      async () => 'n1' in ((await db.status()).reports['audit-log'] as Report).members,
    )
    const { revision: before } = await db.status()
    await db.put('a', 1, { ttl: 60 })
    await db.putIf('b', 1, { ifAbsent: true })
    await db.putIf('b', 2, { expected: 1 })
    await db.putIf('b', 3, { ifAbsent: true })
    await db.increment('n')
    await db.touch('a', 5)
    await db.putMany([
      { key: 'c', value: 1 },
      { key: 'd', value: 1 },
    ])
    await db.touchMany([{ key: 'c', ttl: 9 }])
    await db.txn(async (tx) => {
      tx.put('e', (await tx.get<number>('a')) ?? 0)
      tx.delete('c')
    })
    await db.txn({ compare: [], success: [{ op: 'put', key: 'f', value: 1 }] })
    await db.deleteIf('b', { ifRevision: before + 3 })
    await db.deleteMany(['d', 'e'])
    await db.delete('a')
    // These change nothing, and so have no revision: the current one belongs to another write.
    await db.delete('a')
    await db.deleteMany(['a', 'd'])
    await db.touch('a', 5)
    await db.txn({ compare: [{ key: 'a', revision: 1 }], success: [{ op: 'delete', key: 'a' }] })
    await db.get('a')
    await all(db.entries())
    const found = (await entriesOf(db)).map(({ revision, ...entry }) =>
      revision === undefined ? entry : { ...entry, revision: revision - before },
    )
    assert.deepEqual(inWords(found, 'operation', 'result', 'key', 'keys', 'revision'), [
      'put ok a - 1',
      'putIf ok b - 2',
      'putIf ok b - 3',
      'putIf ok b - -',
      'increment ok n - 4',
      'touch ok a - 5',
      'putMany ok - c,d 6',
      'touchMany ok - c 7',
      'txn ok - e,c 8',
      'txn ok - f 9',
      'deleteIf ok b - 10',
      'deleteMany ok - d,e 11',
      'delete ok a - 12',
      'delete ok a - -',
      'deleteMany ok - a,d -',
      'touch ok a - -',
      'txn ok - a -',
    ])
  })

  test('of writes show whether their keys have a TTL', async (t) => {
    const { db } = await audited(t, { plainKeys: true })
    await db.put('a', 1)
    await db.put('a', 1, { ttl: 60 })
    await db.putMany([{ key: 'a', value: 1 }])
    await db.putMany([{ key: 'a', value: 1, ttl: 60 }])
    await db.txn(async (tx) => tx.put('a', 1))
    await db.txn(async (tx) => tx.put('a', 1, { ttl: 60 }))
    const found = (await entriesOf(db)).map(({ operation, has_ttl: has }) => `${operation} ${has}`)
    assert.deepEqual(
      found,
      ['put', 'putMany', 'txn'].flatMap((name) => [`${name} undefined`, `${name} true`]),
    )
  })

  test('name the operation of a plugin, and the writes that it made', async (t) => {
    const { db } = await audited(t, { plainKeys: true }, { plugins: { query: true } })
    await db.putMany([
      { key: 'a1', value: 1 },
      { key: 'a2', value: 1 },
    ])
    await db.deleteWhere({ prefix: 'a' })
    const [, ...found] = await entriesOf(db)
    const writes = found.filter(({ within }) => within === 'deleteWhere')
    assert.deepEqual(writes.flatMap(({ keys = [] }) => keys).sort(), ['a1', 'a2'])
    assert.deepEqual(inWords(found.slice(-1), 'operation', 'result', 'within'), ['deleteWhere ok -'])
  })

  test('exist for refusals of every kind, with the reason and the caller', async (t) => {
    const { db, dir } = await audited(t, { plainKeys: true }, { plugins: { auth: true } })
    const { token, id: adminId } = await db.plugin('auth').bootstrap()
    const admin = db.with({ token })
    const weak = await admin.tokens.create({
      name: 'weak',
      grants: [{ prefix: 'w/', permissions: ['read'] }],
    })
    const remote = await connect(`${dir}/data`, { token: weak.token })
    atEnd(t, () => remote.close())
    await rejection(remote.put('k', 'canary'))
    await rejection(remote.get('k'))
    await rejection(db.with({ token: 'sk_concord_canary' }).delete('k'))
    await rejection(remote.tokens.revoke({ id: adminId }))
    await rejection(remote.cluster.removeMember('n1'))
    await rejection(admin.put('', 'canary'))
    await rejection(admin.put('k', () => undefined))
    await rejection(admin.put('k', 1, { ttl: -1 }))
    const found = await entriesOf({ audit: admin.audit })
    const refused = found.filter(({ result }) => result === 'error')
    const by = `token:${weak.id}`
    const root = `token:${adminId}`
    assert.deepEqual(inWords(refused, 'operation', 'code', 'outcome', 'user', 'via', 'key', 'target'), [
      `put FORBIDDEN not-applied ${by} client k -`,
      `get FORBIDDEN not-applied ${by} client k -`,
      'delete UNAUTHORIZED not-applied - application k -',
      `tokens.revoke FORBIDDEN not-applied ${by} client - ${adminId}`,
      `cluster.removeMember FORBIDDEN not-applied ${by} client - n1`,
      `put INVALID_KEY not-applied ${root} application  -`,
      `put INVALID_VALUE not-applied ${root} application k -`,
      `put INVALID_TTL not-applied ${root} application k -`,
    ])
  })

  test('exist for changes of tokens, roles and members', async (t) => {
    const { db } = await audited(t, {}, { plugins: { auth: true } })
    const auth = db.plugin('auth')
    const { token, id: root } = await auth.bootstrap()
    const admin = db.with({ token })
    const { id } = await admin.tokens.create({ name: 'app' })
    await admin.roles.create({ name: 'cook', grants: [] })
    await admin.roles.grant({ id, role: 'cook' })
    await admin.tokens.rotate({ id })
    await auth.revokeToken(id)
    await rejection(admin.cluster.removeMember('n9'))
    assert.deepEqual(
      inWords(await entriesOf({ audit: admin.audit }), 'operation', 'result', 'user', 'target'),
      [
        `tokens.bootstrap ok - ${root}`,
        `tokens.create ok token:${root} app ${id}`,
        `roles.create ok token:${root} cook`,
        `roles.grant ok token:${root} cook ${id}`,
        `tokens.rotate ok token:${root} ${id}`,
        `tokens.revoke ok - ${id}`,
        `cluster.removeMember error token:${root} n9`,
      ],
    )
  })

  test('of reads exist only on request, for the configured share', async (t) => {
    const { db } = await audited(t, { reads: 0.25 })
    for (let n = 0; n < 40; n++) await db.get('a')
    const found = await entriesOf(db)
    assert.equal(found.length, 10)
    assert.deepEqual(found[0]!.metadata, { sampled: 0.25 })
  })

  test('of reads do not exist for plugins that poll the node', async (t) => {
    const { db } = await audited(t, { reads: 1 }, { plugins: { prometheus: { listen: false } } })
    await db.plugin('prometheus').text()
    await db.get('a')
    await db.status()
    assert.deepEqual(inWords(await entriesOf(db), 'operation', 'via'), [
      'get application',
      'status application',
    ])
  })

  test('contain no value and no secret, and have one line each', async (t) => {
    const { db, log } = await audited(
      t,
      { plainKeys: true, reads: 1 },
      { plugins: { auth: true, query: true } },
    )
    const { token } = await db.plugin('auth').bootstrap()
    const admin = db.with({ token })
    const canary = 'canary-5f1c'
    await admin.put('k', canary)
    await admin.putIf('k', canary, { expected: canary })
    await admin.putMany([{ key: 'l', value: { canary } }])
    await admin.txn({ compare: [], success: [{ op: 'put', key: 'm', value: canary }] })
    await admin.txn(async (tx) => (tx.put('m', canary), canary))
    await all(admin.query({ where: { path: '', op: '=', value: canary } } as never)).catch(() => [])
    await rejection(db.with({ token: `sk_concord_${canary}` }).put('k', canary))
    const made = await admin.tokens.create({ name: 'x' })
    // In place of its id.
    await admin.tokens.revoke({ id: made.token }).catch(() => undefined)
    await admin.audit.log({ operation: 'a', user: made.token, metadata: { token: made.token } })
    await admin.put(`sessions/${made.token}`, 1)
    const text = 'a\n{"v":1}\u2028\u0007\u009b31m\u202e\ud800'
    await rejection(admin.delete(text))
    await admin.delete(text.slice(0, -1))
    const whole = text.slice(0, -1)
    await admin.audit.log({ operation: whole, user: whole, metadata: { text: whole } })
    const found = await entriesOf({ audit: admin.audit })
    const written = [...(await filesOf(log)).values()].join('')
    for (const secret of [canary, token, made.token, token.slice(-20)])
      assert.ok(!written.includes(secret), secret)
    // oxlint-disable-next-line no-control-regex
    assert.doesNotMatch(written, /[\u0000-\u0009\u000b-\u001f\u007f-\u009f\u2028\u2029\u202a-\u202e]/)
    assert.equal(found.filter(({ key }) => key?.startsWith('a\n')).length, 2)
    assert.deepEqual(found.at(-1)!.metadata, { text: whole })
    assert.equal((await admin.audit.verify()).result, 'intact')
  })

  test('are short, however long the arguments of a caller are', async (t) => {
    const { db } = await audited(t, { plainKeys: true }, { plugins: { auth: true } })
    const { token } = await db.plugin('auth').bootstrap()
    const admin = db.with({ token })
    const long = 'x'.repeat(20_000_000)
    await rejection(db.tokens.revoke({ id: long }))
    for (const [entry, message] of [
      [{ operation: long }, /^operation: found 20000000 characters, expected at most 1024$/],
      [{ operation: 'a', key: long }, /^key: found 20000000 characters/],
      [{ operation: 'a', user: long }, /^user: found 20000000 characters/],
      [
        { operation: 'a', metadata: long },
        /^metadata: found 20000002 characters as JSON, expected at most 16384$/,
      ],
      [
        { operation: 'a', metadata: () => 1 },
        /^metadata: found a value that cannot be converted to JSON, expected plain data$/,
      ],
    ] as const) {
      const error = await rejection(admin.audit.log(entry))
      assert.equal(error.code, 'INVALID_ARGUMENT')
      assert.match(error.message, message)
    }
    await admin.put('after', 1)
    const found = await entriesOf({ audit: admin.audit })
    assert.deepEqual(inWords(found, 'operation', 'code'), [
      'tokens.bootstrap -',
      'tokens.revoke UNAUTHORIZED',
      'put -',
    ])
    assert.equal(found[1]!.target, `${'x'.repeat(1024)}…`)
    const period = {
      from: new Date(found[2]!.timestamp),
      to: new Date(found[2]!.timestamp),
      operation: 'put',
    }
    assert.deepEqual(await admin.audit.query(period).toArray(), [found[2]])
    // The command line shows the id of a token without the prefix.
    const id = found[2]!.user!.split(':')[1]!
    assert.deepEqual(
      await all(admin.audit.query({ user: id })),
      await all(admin.audit.query({ user: `token:${id}` })),
    )
    assert.ok((await all(admin.audit.query({ user: id, operation: 'put' }))).length > 0)
    assert.equal((await admin.audit.verify()).result, 'intact')
  })

  test('have pseudonyms for keys and persons, and are found by the original names', async (t) => {
    const { db, log } = await audited(t)
    await db.put('users/zoe@example.com', 1)
    await db.putMany([{ key: 'users/zoe@example.com', value: 1 }])
    await db.put('other', 1)
    await db.audit.log({ operation: 'login', user: 'zoe@example.com' })
    assert.doesNotMatch([...(await filesOf(log)).values()].join(''), /zoe|other/)
    const byKey = await all(db.audit.query({ key: 'users/zoe@example.com' }))
    assert.deepEqual(inWords(byKey, 'operation'), ['putMany', 'put'])
    const byUser = await all(db.audit.query({ user: 'zoe@example.com' }))
    assert.deepEqual(inWords(byUser, 'operation', 'within'), ['login audit.log'])
    // In a copy of the files alone, an empty result would not mean that nothing was done.
    await rm(join(log, 'pseudonyms.key'))
    for (const filter of [{ key: 'other' }, { user: 'zoe@example.com' }]) {
      const error = await rejection(all(db.audit.query(filter)))
      assert.match(
        error.message,
        /^(key|user): the log contains pseudonyms, and the file pseudonyms.key, .* is missing$/,
      )
      assert.equal((await rejection(all(db.audit.export(filter)))).code, 'INVALID_ARGUMENT')
    }
    assert.deepEqual(await all(db.audit.query({ user: 'token:none' })), [])
    // A pseudonym finds its entries without that file, and so does its beginning.
    const pseudonym = byKey[1]!.key_hash!
    for (const key of [pseudonym, pseudonym.slice(0, 'keyed:'.length + 8)])
      assert.deepEqual(await all(db.audit.query({ key })), byKey)
    assert.deepEqual(await all(db.audit.query({ user: byUser[0]!.on_behalf_of_hash! })), byUser)
  })

  test('stay verifiable but anonymous without the pseudonym key', async (t) => {
    const { db, dir, log } = await audited(t)
    await db.put('users/zoe@example.com', 1)
    await db.close()
    await rm(join(log, 'pseudonyms.key'))
    const { db: later } = await reopened(t, dir)
    await later.put('users/zoe@example.com', 2)
    const found = await all(later.audit.query({ key: 'users/zoe@example.com' }))
    assert.equal(found.length, 1, 'the one from before cannot be found any more')
    assert.equal((await entriesOf(later)).length, 2)
    assert.equal((await later.audit.verify()).result, 'intact')
  })
})
