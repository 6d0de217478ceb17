// A restore replaces no more and no less than the manual says.
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'

import { type SliceSpace, definePlugin } from '../../../engine/plugin.ts'
import { type Concord, type Config, connect } from '../../../runtime/index.ts'
import { atEnd, fileNode, memoryNode, temporary } from '../../support/node.ts'

const notes = definePlugin({ name: 'notes', version: '1.0.0', apiVersion: 1, setup: ({ space }) => space })

const tally = definePlugin({
  name: 'tally',
  version: '1.0.0',
  apiVersion: 1,
  slice: {
    version: 1,
    apply(space: SliceSpace, amount: number) {
      const total = (space.get<number>('total') ?? 0) + amount
      space.put('total', total)
      return total
    },
  },
  setup: ({ slice }) => ({ add: (amount: number) => slice.propose(amount) }),
})

/** Follows the changes of the application's keys, and has a key of its own only after `mark`. */
const observer = definePlugin({
  name: 'observer',
  version: '1.0.0',
  apiVersion: 1,
  slice: { version: 1, apply: (space: SliceSpace) => space.put('mark', true), change: () => undefined },
  setup: ({ slice, space }) => ({
    mark: () => slice.propose(null as never),
    isMarked: () => space.get('mark'),
  }),
})

const configOf = (dir: string, plugins: object = {}) =>
  ({ use: [notes, tally, observer], plugins: { backup: { dir }, ...plugins } }) as Config

/** Makes a backup of a store that has no plugin but `backup`. */
async function plainBackup(t: TestContext): Promise<{ dir: string; name: string }> {
  const dir = await temporary(t)
  const db = await memoryNode(t, configOf(dir))
  await db.put('saved', 1)
  return { dir, name: (await db.backup.create()).name }
}

test('an empty prefix is refused on the node, through a client and over HTTP', async (t) => {
  const { dir, name } = await plainBackup(t)
  const dataDir = await temporary(t)
  const db = await fileNode(t, dataDir, configOf(dir, { http: { port: 0 } }))
  await db.put('newer', 1)
  const { url } = db.plugin('http')
  const client = await connect(url!)
  atEnd(t, () => client.close())
  const message = /prefix: found an empty text; leave it out/
  for (const store of [db, client])
    for (const dryRun of [false, true])
      await assert.rejects(store.backup.restore({ name, prefix: '', dryRun }), {
        code: 'INVALID_ARGUMENT',
        message,
      })
  const route = `${url}/api/v1/backups/${name}/restore`
  const json = { headers: { 'content-type': 'application/json' }, body: '{ "prefix": "" }' }
  for (const response of [
    await fetch(`${route}?prefix=`, { method: 'POST' }),
    await fetch(route, { method: 'POST', ...json }),
  ]) {
    assert.equal(response.status, 400)
    assert.match(await response.text(), message)
  }
  assert.equal(await db.get('newer'), 1)
})

test('a restore of all keys empties the plugins that the backup lacks', async (t) => {
  const { dir, name } = await plainBackup(t)
  const dataDir = await temporary(t)
  const config = configOf(dir, { notes: true, tally: true, cache: true })
  const db = await fileNode(t, dataDir, config)
  const dataOf = async (node: Concord) => [await node.plugin(notes).get('a'), await node.plugin(tally).add(0)]
  await db.plugin(notes).put('a', 1)
  await db.plugin(tally).add(5)

  assert.equal((await db.backup.restore({ name, dryRun: true })).leftOut, undefined)
  await db.backup.restore({ name, prefix: 'saved' })
  assert.deepEqual(await dataOf(db), [1, 5])

  assert.equal((await db.backup.restore({ name })).leftOut, undefined)
  assert.deepEqual(await dataOf(db), [undefined, 0])
  await db.close()
  assert.deepEqual(await dataOf(await fileNode(t, dataDir, config)), [undefined, 0])
})

test('a restore of all keys also empties a plugin that is off', async (t) => {
  const { dir, name } = await plainBackup(t)
  const dataDir = await temporary(t)
  const before = await fileNode(t, dataDir, configOf(dir, { notes: true }))
  await before.plugin(notes).put('a', 1)
  await before.close()
  const off = await fileNode(t, dataDir, configOf(dir))
  await off.backup.restore({ name })
  await off.close()
  const after = await fileNode(t, dataDir, configOf(dir, { notes: true }))
  assert.equal(await after.plugin(notes).get('a'), undefined)
})

test('an observer that the backup lacks is named if it keeps keys', async (t) => {
  const { dir, name } = await plainBackup(t)
  const db = await memoryNode(t, configOf(dir, { observer: true }))
  assert.equal((await db.backup.restore({ name })).leftOut, undefined)
  await db.plugin(observer).mark()
  for (const dryRun of [true, false]) {
    const { leftOut } = await db.backup.restore({ name, dryRun })
    assert.match(
      JSON.stringify(leftOut),
      /^\[{"plugin":"observer","message":"it keeps its current keys[^}]+}]$/,
    )
  }
  assert.equal(await db.plugin(observer).isMarked(), true)
})

test('a backup without tokens leaves the current ones', async (t) => {
  const { dir, name } = await plainBackup(t)
  const db = await memoryNode(t, configOf(dir, { auth: { embedded: 'trusted' } }))
  await db.roles.create({ name: 'reader', grants: [{ prefix: '*', permissions: ['read'] }] })
  const roles = await db.plugin('auth').listRoles()
  assert.equal((await db.backup.restore({ name })).leftOut, undefined)
  assert.deepEqual((await db.backup.restore({ name, withAuth: true })).leftOut, [
    { plugin: 'auth', message: 'it keeps its current tokens and roles: the backup has none' },
  ])
  assert.deepEqual(await db.plugin('auth').listRoles(), roles)
})
