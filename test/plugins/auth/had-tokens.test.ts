// Whether a cluster ever had a token, which does not depend on anything else that an application creates
// first.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { memoryNode } from '../../support/node.ts'

test('roles and failed revocations keep the bootstrap hint', async (t) => {
  const db = await memoryNode(t, { plugins: { auth: true } })
  const auth = db.plugin('auth')
  const isStranger = { code: 'UNAUTHORIZED', message: /token create --bootstrap/ }
  for (const make of [
    () => auth.createRole('writer', [{ prefix: 'app/', permissions: ['write'] }]),
    () => auth.deleteRole('writer'),
    () => auth.deleteRole('nobody'),
    () => auth.revokeToken('NoSuchToken0'),
  ]) {
    await make()
    assert.equal(await auth.hadTokens(), false, String(make))
    await assert.rejects(db.get('k'), isStranger, String(make))
  }
  const { id } = await auth.createToken({ name: 'first', roles: ['viewer'] })
  await auth.revokeToken(id)
  assert.equal(await auth.hadTokens(), true)
  await assert.rejects(db.get('k'), {
    code: 'UNAUTHORIZED',
    message: 'a token is needed',
  })
})

test('deleting a missing token or role changes nothing', async (t) => {
  const db = await memoryNode(t, { plugins: { auth: true } })
  const auth = db.plugin('auth')
  const { token } = await auth.bootstrap()
  const commits = async () => (await db.with({ token }).status()).commitIndex
  const before = await commits()
  assert.deepEqual(await auth.revokeToken('NoSuchToken0'), { revoked: false })
  assert.deepEqual(await auth.deleteRole('nobody'), { deleted: false })
  assert.equal(await commits(), before)
})
