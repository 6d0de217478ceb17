// A deleted role never returns to its tokens, and the grants of a role can be changed in place.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { definePlugin, type Store } from '../../../engine/plugin.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { memoryNode } from '../../support/node.ts'

const plugins = { auth: { embedded: 'trusted' } } as const
const ALL = [{ prefix: '*', permissions: ['read', 'write', 'admin'] }] as const
const FORBIDDEN = { code: 'FORBIDDEN' }

const rolesOfTokens = async (db: Store): Promise<string[]> =>
  (await db.tokens.list()).flatMap(({ roles }) => roles)

test('deleting a role takes it from more tokens than fit into a transaction, and changes nothing else', async (t) => {
  const db = await memoryNode(t, { plugins, limits: { batch: 10 } })
  await db.roles.create({ name: 'cook', grants: ALL })
  const brief = await db.tokens.create({ name: 'brief', roles: ['cook', 'none'], ttl: 3600 })
  const create = () => db.tokens.create({ name: 'app', roles: ['cook'] })
  const [own] = await Promise.all(Array.from({ length: 40 }, create))
  // The caller deletes the role that makes it an admin.
  await db.roles.delete({ role: 'cook', force: true, token: own!.token })
  assert.deepEqual(await rolesOfTokens(db), ['none'])
  const { expiresIn } = (await db.tokens.list()).find(({ id }) => id === brief.id)!
  assert.ok(expiresIn !== null && expiresIn <= 3600)
  await db.roles.create({ name: 'cook', grants: ALL })
  for (const { token } of [brief, own!]) await assert.rejects(db.get('a', { token }), FORBIDDEN)
})

test('changes that are not awaited keep their order, and only later tokens get the new role', async (t) => {
  const db = await memoryNode(t, { plugins })
  const auth = db.plugin('auth')
  await auth.createRole('cook', [])
  const [before, , , after] = await Promise.all([
    auth.createToken({ name: 'before', roles: ['cook'] }),
    auth.deleteRole('cook'),
    auth.createRole('cook', ALL),
    auth.createToken({ name: 'after', roles: ['cook'] }),
  ])
  await assert.rejects(db.get('a', { token: before.token }), FORBIDDEN)
  await db.get('a', { token: after.token })
})

test('a token that another member creates during the deletion does not keep the role', async (t) => {
  const cluster = await testCluster({ seed: 4, config: { plugins } })
  t.after(() => cluster.close())
  const leader = await cluster.leader()
  const [deleting, creating] = cluster.nodes.filter(({ name }) => name !== leader.name)
  await leader.db.roles.create({ name: 'cook', grants: [] })
  const creations: Promise<unknown>[] = []
  let deletion: Promise<unknown> | undefined
  for (let ms = 0; ms < 20; ms++) {
    creations.push(creating!.db.tokens.create({ name: 'app', roles: ['cook'] }).catch(() => undefined))
    if (ms === 8) deletion = deleting!.db.roles.delete({ role: 'cook' })
    await cluster.advance(1)
  }
  await Promise.all([...creations, deletion])
  assert.notDeepEqual(await leader.db.tokens.list(), [])
  assert.deepEqual(await rolesOfTokens(leader.db), [])
})

test('a token that still lists a deleted role does not get a new role of that name', async (t) => {
  const cluster = await testCluster({ seed: 4, config: { plugins } })
  t.after(() => cluster.close())
  const { name, db } = await cluster.leader()
  const follower = cluster.nodes.find((node) => node.name !== name)!
  await db.roles.create({ name: 'cook', grants: ALL })
  const { token } = await db.tokens.create({ name: 'app', roles: ['cook'] })
  // The member crashes before it has changed the token. Version 0.1.4 leaves the same state at every deletion.
  void follower.db.roles.delete({ role: 'cook', force: true }).catch(() => undefined)
  const hasRole = (): boolean => db.plugin('auth').prefixesOf(token, 'read').length > 0
  for (let ms = 0; ms < 1000 && hasRole(); ms++) await cluster.advance(1)
  cluster.crash(follower.name)
  assert.deepEqual(await rolesOfTokens(db), ['cook'])

  await db.roles.create({ name: 'cook', grants: ALL })
  await assert.rejects(db.get('a', { token }), FORBIDDEN)
  assert.deepEqual(await rolesOfTokens(db), [])
})

test('an update of a role ends the watches and writes in progress that it no longer allows', async (t) => {
  const [reached, resumed] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  const pause = definePlugin({
    name: 'pause',
    version: '1.0.0',
    apiVersion: 1,
    setup({ hooks }) {
      hooks.write.tap(async ({ writes }) => {
        if (writes[0]?.key !== 'a/1') return
        reached.resolve()
        await resumed.promise
      })
    },
  })
  const db = await memoryNode(t, {
    use: [pause],
    plugins: { ...plugins, 'event-stream': true, pause: true } as object,
  })
  await db.roles.create({ name: 'cook', grants: [{ prefix: 'a/', permissions: ['read', 'write'] }] })
  const app = db.with({ token: (await db.tokens.create({ name: 'app', roles: ['cook'] })).token })
  await app.put('a/0', 0)
  const watch = app.watch({ prefix: 'a/', snapshot: true })
  await watch.next()
  const readToEnd = async (): Promise<void> => {
    while ((await watch.next()).done !== true);
  }
  const refusals = [readToEnd(), app.put('a/1', 1)].map((call) => assert.rejects(call, FORBIDDEN))
  await reached.promise
  await db.plugin('auth').updateRole('cook', [{ prefix: 'b/', permissions: ['write'] }])
  resumed.resolve()
  await Promise.all(refusals)
  await app.put('b/1', 1)
})

test('a missing or predefined role cannot be updated, and the last admin only with force', async (t) => {
  const db = await memoryNode(t, { plugins })
  await db.roles.create({ name: 'boss', grants: ALL })
  await db.tokens.create({ name: 'boss', roles: ['boss'] })
  await assert.rejects(db.roles.update({ role: 'bos', grants: [] }), /Did you mean "boss"/)
  await assert.rejects(db.roles.update({ role: 'viewer', grants: ALL }), /predefined/)
  await assert.rejects(db.roles.update({ role: 'boss', grants: [] }), { code: 'CHANGE_REFUSED' })
  assert.deepEqual(await db.roles.update({ role: 'boss', grants: [], force: true }), {
    name: 'boss',
    grants: [],
  })
})
