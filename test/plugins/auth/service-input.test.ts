/** What the application passes to `db.plugin('auth')`: a misspelt option is refused, not ignored. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { memoryNode } from '../../support/node.ts'

test('wrong input of the service is refused with the field and what was meant', async (t) => {
  const auth = (await memoryNode(t, { plugins: { auth: true } })).plugin('auth')
  const { id } = await auth.createToken({ name: 'app', roles: ['viewer'] })
  const any = (value: unknown) => value as never
  const cases: readonly (readonly [call: () => Promise<unknown>, message: string])[] = [
    [() => auth.createToken(any('app')), 'tokens.create: found "app", expected an object'],
    [() => auth.createToken(any(undefined)), 'tokens.create: found undefined, expected an object'],
    [
      () => auth.createToken(any({ name: 'a', expiresIn: 60 })),
      'tokens.create: found "expiresIn"; it takes name, roles, grants, ttl. Did you mean "ttl", in seconds?',
    ],
    [
      () => auth.createToken(any({ name: 'a', permissions: ['read'] })),
      'tokens.create: found "permissions"; it takes name, roles, grants, ttl.',
    ],
    [
      () => auth.createToken(any({ name: 'a', roles: 'admin' })),
      'tokens.create: roles: found "admin", expected an array, each item a string',
    ],
    [
      () => auth.createToken(any({ name: 'a', roles: [1] })),
      'tokens.create: roles: found an array, expected an array, each item a string',
    ],
    [
      () => auth.rotateToken(id, any({ overlapp: 60 })),
      'options: found "overlapp", expected only overlap. Did you mean "overlap"?',
    ],
    [() => auth.rotateToken(id, any(60)), 'options: found 60, expected an object of overlap'],
    [
      () => auth.revokeToken(id, any({ forced: true })),
      'options: found "forced", expected only force. Did you mean "force"?',
    ],
    [() => auth.setGrants(id, [], any(true)), 'options: found true, expected an object of force'],
    [() => auth.revokeRole(id, 'viewer', any(true)), 'options: found true, expected an object of force'],
    [() => auth.deleteRole('x', any(true)), 'options: found true, expected an object of force'],
    [
      () => auth.revokeToken(id, any({ force: 'no' })),
      'tokens.revoke: force: found "no", expected a boolean',
    ],
    [
      () => auth.revokeRole(id, any(undefined)),
      'roles.revoke: role: found undefined, expected a non-empty string',
    ],
    [
      () => auth.createToken({ name: 'a', ttl: 0 }),
      'tokens.create: ttl: found 0, expected seconds, more than 0',
    ],
    [
      () => auth.rotateToken(id, { overlap: -1 }),
      'tokens.rotate: overlap: found -1, expected seconds, from 0',
    ],
  ]
  for (const [call, message] of cases) await assert.rejects(call, { code: 'INVALID_ARGUMENT', message })
  assert.deepEqual(
    (await auth.listTokens()).map(({ name, roles }) => [name, roles]),
    [['app', ['viewer']]],
  )
})
