/** The verbs of the plugin `auth`. Their effect is what a token can read. */
import assert from 'node:assert/strict'
import { family } from '../check.ts'
import { COUNT } from '../data.ts'
import type { Printed, Project } from '../project.ts'

const ADMIN = `sk_concord_${'0123456789abcdef'.repeat(2)}`
const { checks, withNode } = family({ auth: { bootstrapToken: ADMIN } })
export { checks }

interface Token {
  readonly id: string
  readonly token: string
}

/** Adds a check whose command has the token of an admin. `reader` has the role `readers`, which may read `user/1…`. */
function asAdmin(
  verb: string,
  effect: string,
  body: (project: Project, reader: Token) => Promise<void>,
): void {
  withNode(verb, effect, async (project) => {
    project.env['CONCORD_TOKEN'] = ADMIN
    const db = await project.store()
    await db.roles.create({ name: 'readers', grants: [{ permissions: ['read'], prefix: 'user/1' }] })
    const reader = await db.tokens.create({ name: 'reader', roles: ['readers'] })
    assert.ok(await db.with({ token: reader.token }).get('user/10000'))
    await body(project, reader)
  })
}

/** Counts the keys that a token gets for a prefix. */
async function readable(project: Project, { token }: Token, prefix: string): Promise<number> {
  return (await (await project.store()).with({ token }).entries({ prefix }).toArray()).length
}

const assertRefused = async (project: Project, { token }: Token, code: string): Promise<void> =>
  assert.rejects((await project.store()).with({ token }).get('user/10000'), { code })

asAdmin('token create', 'prints a token that has its grants and no others', async (project) => {
  const created = await project.json('new', '--grant', 'read:user/0')
  assert.equal(await readable(project, created, 'user/0'), COUNT / 2)
  await assertRefused(project, created, 'FORBIDDEN')
})

asAdmin('token list', 'lists all tokens', async (project) => {
  const tokens: Printed[] = await project.json()
  assert.deepEqual(new Set(tokens.map(({ name }) => name)), new Set(['bootstrap', 'reader']))
})

asAdmin('token revoke', 'ends a token', async (project, reader) => {
  await project.run(reader.id, '--yes')
  await assertRefused(project, reader, 'UNAUTHORIZED')
})

asAdmin('token rotate', 'replaces the secret', async (project, reader) => {
  assert.equal(await readable(project, await project.json(reader.id, '--yes'), 'user/1'), COUNT / 2)
  await assertRefused(project, reader, 'UNAUTHORIZED')
})

asAdmin('token grant', 'opens further keys', async (project, reader) => {
  await project.run(reader.id, 'read:user/', '--yes')
  assert.equal(await readable(project, reader, 'user/'), COUNT)
})

asAdmin('role create', 'creates a role that opens keys', async (project, reader) => {
  await project.run('all-users', 'read:user/')
  await (await project.store()).roles.grant({ role: 'all-users', id: reader.id })
  assert.equal(await readable(project, reader, 'user/'), COUNT)
})

asAdmin('role update', 'opens further keys to the tokens of the role', async (project, reader) => {
  await project.run('readers', 'read:user/', '--yes')
  assert.equal(await readable(project, reader, 'user/'), COUNT)
})

asAdmin('role list', 'lists all roles', async (project) => {
  const roles: Printed[] = await project.json()
  assert.deepEqual(
    roles.map(({ name }) => name),
    ['admin', 'editor', 'viewer', 'none', 'readers'],
  )
})

asAdmin('role grant', 'opens the keys of the role', async (project, reader) => {
  await project.run('viewer', reader.id)
  assert.equal(await readable(project, reader, 'user/'), COUNT)
})

asAdmin('role revoke', 'closes the keys of the role', async (project, reader) => {
  await project.run('readers', reader.id, '--yes')
  await assertRefused(project, reader, 'FORBIDDEN')
})

asAdmin('role delete', 'closes the keys of the role', async (project, reader) => {
  await project.run('readers', '--yes')
  await assertRefused(project, reader, 'FORBIDDEN')
})

asAdmin('can-i', 'answers for the token of the caller', async (project, reader) => {
  project.env['CONCORD_TOKEN'] = reader.token
  assert.deepEqual(await project.json('read', 'user/10000'), {
    allowed: true,
    by: 'role readers',
    prefix: 'user/1',
  })
  assert.equal(JSON.parse((await project.exitsWith(6, 'read', 'user/00000')).stdout).allowed, false)
  project.env['CONCORD_TOKEN'] = ADMIN
})
