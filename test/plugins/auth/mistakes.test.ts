// A misspelt role or permission and a token that cannot work are refused, and a grant is read as it was meant.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { commands } from '../../support/cli/command.ts'
import { fileNode, memoryNode, temporary } from '../../support/node.ts'

const plugins = { auth: { embedded: 'trusted' } } as const

test('a misspelt role cannot be revoked, but a revoked one can', async (t) => {
  const db = await memoryNode(t, { plugins })
  await db.roles.create({ name: 'cook', grants: [] })
  const { id } = await db.tokens.create({ name: 'app', roles: ['editor', 'cook'] })
  const refusal = { code: 'INVALID_ARGUMENT', message: 'there is no role "editr". Did you mean "editor"?' }
  await assert.rejects(db.roles.revoke({ id, role: 'editr' }), refusal)
  await assert.rejects(db.plugin('auth').revokeRole(id, 'editr'), refusal)
  await db.roles.delete({ role: 'cook' })
  for (const role of ['editor', 'editor']) await db.roles.revoke({ id, role })
  assert.deepEqual((await db.tokens.list())[0]!.roles, [])
})

test('a question about a misspelt permission is refused', async (t) => {
  const auth = (await memoryNode(t, { plugins })).plugin('auth')
  const { token } = await auth.bootstrap()
  const refusal = { code: 'INVALID_ARGUMENT', message: /^permission: found "wrte", expected one of read,/ }
  await assert.rejects(auth.can(token, 'wrte' as never, 'a'), refusal)
  assert.throws(() => auth.prefixesOf(token, 'wrte' as never), refusal)
})

test('a question about a token needs its secret, because its id is public', async (t) => {
  const auth = (await memoryNode(t, { plugins })).plugin('auth')
  const { id, token } = await auth.bootstrap()
  assert.deepEqual(await auth.can(token, 'write', 'k'), { allowed: true, by: 'role admin', prefix: '' })
  for (const text of [id, `token:${id}`, `sk_concord_${id}`, `sk_concord_${id}.${'a'.repeat(43)}`]) {
    await assert.rejects(auth.can(text, 'admin'), { code: 'INVALID_ARGUMENT' })
    assert.deepEqual([auth.idOf(text), auth.prefixesOf(text, 'read')], [undefined, []])
  }
})

test('the prefix of a typed grant may contain spaces', async (t) => {
  const dir = await temporary(t)
  const db = await fileNode(t, dir, { plugins })
  const { token } = await db.plugin('auth').bootstrap()
  const create = (...grants: string[]) =>
    commands(t, dir)(['role', 'create', 'cook', ...grants], { env: { CONCORD_TOKEN: token } })
  for (const wrong of [['read: a/'], ['read:a/ b/'], ['read:a write'], ['read:a wrte:b'], ['read:a', 'b']])
    assert.match((await create(...wrong)).stderr, /^INVALID_ARGUMENT: grant: found /, String(wrong))
  assert.equal((await create(' read:my  files/ write:a b ', 'delete:*')).code, 0)
  assert.deepEqual((await db.roles.list()).at(-1)!.grants, [
    { prefix: 'my  files/', permissions: ['read'] },
    { prefix: 'a b', permissions: ['write'] },
    { prefix: '*', permissions: ['delete'] },
  ])
})

test('a bootstrapToken is refused if it is longer than a token can be', async (t) => {
  const open = (length: number) =>
    memoryNode(t, { plugins: { auth: { bootstrapToken: 'sk_concord_'.padEnd(length, 'a') } } })
  await open(512)
  await assert.rejects(open(513), (error: Error) => {
    assert.match(error.message, /bootstrapToken.*512/)
    assert.doesNotMatch(error.message, /aaaa/)
    return true
  })
})

test('a text that cannot name one token is refused, and no secret is shown', async (t) => {
  const db = await memoryNode(t, { plugins })
  const { id, token } = await db.tokens.create({ name: 'app', roles: ['viewer'] })
  const other = await db.tokens.create({ name: 'other' })
  const secret = token.split('.')[1]!
  const wrongIds = [
    `${id}\n`,
    ` ${id}`,
    `"${id}"`,
    `token:${id}`,
    id.slice(1),
    `${id},${other.id}`,
    'undefined',
  ]
  const wrongTokens = [
    token.slice(0, -1),
    `${token}.`,
    `sk_concord_${id}`,
    secret,
    `${other.token}\n${token}`,
  ]
  const calls = [
    (text: string) => db.tokens.revoke({ id: text }),
    (text: string) => db.plugin('auth').revokeToken(text),
    (text: string) => db.tokens.rotate({ id: text }),
    (text: string) => db.tokens.grant({ id: text, grants: [] }),
    (text: string) => db.roles.revoke({ id: text, role: 'viewer' }),
  ]
  for (const text of [...wrongIds, ...wrongTokens]) {
    for (const call of calls) {
      await assert.rejects(call(text), (error: Error & { readonly code: string }) => {
        assert.equal(error.code, 'INVALID_ARGUMENT')
        return !error.message.includes(secret.slice(0, 20))
      })
    }
  }
  for (const role of ['cook\n', 'Cook', 'a,b'])
    await assert.rejects(db.roles.delete({ role }), { code: 'INVALID_ARGUMENT' })
  assert.equal((await db.tokens.list()).length, 2)
})

test('revoking a token again is no mistake, whether by its id or by its text', async (t) => {
  const bootstrapToken = 'sk_concord_'.padEnd(50, 'a')
  const db = await memoryNode(t, { plugins: { auth: { embedded: 'trusted', bootstrapToken } } })
  await db.ready()
  const { id, token } = await db.tokens.create({ name: 'app' })
  for (const text of [token, bootstrapToken]) await db.tokens.revoke({ id: text, force: true })
  for (const text of [id, token, bootstrapToken])
    assert.deepEqual(await db.tokens.revoke({ id: text }), { revoked: false })
})

test('a pasted token is found despite the text around it, and is never shown', async (t) => {
  const db = await memoryNode(t, { plugins })
  for (const pasted of [' TOKEN', 'TOKEN\n', '"TOKEN"', 'Bearer TOKEN']) {
    const created = await db.tokens.create({ name: 'app', roles: ['editor'] })
    const outdated = pasted.replace('TOKEN', created.token)
    const { token } = await db.tokens.rotate({ id: outdated })
    for (const id of [outdated, created.token.slice(0, 40)])
      await assert.rejects(db.tokens.rotate({ id }), {
        message: /^the given token \(id "[\w-]{12}"\) is unknown/,
      })
    assert.deepEqual(await db.tokens.revoke({ id: pasted.replace('TOKEN', token) }), { revoked: true })
  }
})
