// The space of a plugin with `isTransient`, in backups and restores.
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'

import { definePlugin } from '../../../engine/plugin.ts'
import type { Config } from '../../../runtime/index.ts'
import { testCluster } from '../../../runtime/testing/index.ts'
import { fileNode, memoryNode, temporary } from '../../support/node.ts'
import { holdTimeDuringRealWork } from '../../support/real-work.ts'
import { memoryPlace } from './memory-place.ts'

holdTimeDuringRealWork()

const KiB = 1024

const notesOf = (isTransient: boolean) =>
  definePlugin({
    name: 'notes',
    version: '1.0.0',
    apiVersion: 1,
    isTransient,
    slice: { version: 1, apply: (space, [key, value]: [string, string]) => space.put(key, value) },
    setup: ({ slice, space }) => ({
      put: (key: string, value: string) => slice.propose([key, value]),
      get: (key: string) => space.get(key),
    }),
  })
const [transient, lasting] = [notesOf(true), notesOf(false)]

const configOf = (backup: object, plugin?: typeof transient): Config => ({
  use: [plugin],
  plugins: { backup, ...(plugin && { notes: true }) },
})

async function threeNodes(t: TestContext, backup: object = {}) {
  const place = memoryPlace()
  const config = configOf({ place: () => place, ...backup }, transient)
  const cluster = await testCluster({ config })
  t.after(() => cluster.close())
  return { cluster, place, leader: await cluster.leader() }
}

test('a restore of all keys empties the space on every member; a dry run and a prefix leave it', async (t) => {
  const { cluster, leader } = await threeNodes(t)
  const { db } = leader
  const values = () => Promise.all(cluster.nodes.map((node) => node.db.plugin(transient).get('a')))
  await db.plugin(transient).put('a', 'old')
  const { name } = await db.backup.create()
  await db.backup.restore({ name, dryRun: true })
  await db.backup.restore({ name, prefix: 'a' })
  assert.deepEqual(await values(), ['old', 'old', 'old'])
  assert.equal((await db.backup.restore({ name })).leftOut, undefined)
  assert.deepEqual(await values(), [undefined, undefined, undefined])
  await db.plugin(transient).put('a', 'new')
  assert.deepEqual(await values(), ['new', 'new', 'new'])
})

test('a write to the space causes no backup after a change', async (t) => {
  const { cluster, place, leader } = await threeNodes(t, { afterChangeMs: 1000 })
  const isSaved = (): boolean => leader.metric('concord_backup_unsaved_age_seconds') === 0
  await leader.db.plugin(transient).put('a', 'creates the space')
  await cluster.advance(2100)
  await cluster.until(isSaved)
  const files = [...place.files.keys()]
  assert.notDeepEqual(files, [])
  await leader.db.plugin(transient).put('a', 'changed')
  await cluster.advance(3000)
  await cluster.until(isSaved)
  assert.deepEqual([...place.files.keys()], files)
})

test('a backup does not need the plugin, and lacks its keys also while it is retired and off', async (t) => {
  const [dir, backup] = [await temporary(t), { dir: await temporary(t) }]
  const on = await fileNode(t, dir, configOf(backup, transient))
  await on.plugin(transient).put('a', 'old')
  const first = await on.backup.create()
  await on.cluster.retire('notes')
  await on.close()

  const off = await fileNode(t, dir, configOf(backup))
  const second = await off.backup.create()
  assert.equal((await off.backup.restore({ name: first.name })).leftOut, undefined)
  await off.close()

  const reader = await fileNode(t, dir, configOf(backup, lasting))
  assert.equal(await reader.plugin(lasting).get('a'), undefined)
  for (const { name } of [first, second]) {
    await reader.backup.restore({ name })
    assert.equal(await reader.plugin(lasting).get('a'), undefined)
  }

  // A plugin that takes over the name is backed up.
  await reader.plugin(lasting).put('a', 'saved')
  const { name } = await reader.backup.create()
  await reader.plugin(lasting).put('a', 'later')
  await reader.backup.restore({ name })
  assert.equal(await reader.plugin(lasting).get('a'), 'saved')

  const other = await memoryNode(t, configOf(backup, transient))
  assert.match((await other.backup.restore({ name })).leftOut![0]!.message, /is transient in this cluster/)
  assert.equal(await other.plugin(transient).get('a'), undefined)
})

for (const scope of [{}, { prefix: 'key/' }]) {
  test(`the space does not count against the quota of a restore of ${scope.prefix ?? 'all keys'}`, async (t) => {
    const config = configOf({ dir: await temporary(t) }, transient)
    const db = await memoryNode(t, { ...config, limits: { memoryBytes: 1024 * KiB } })
    await db.put('key/a', 'x'.repeat(700 * KiB))
    const { name } = await db.backup.create()
    await db.delete('key/a')
    await db.plugin(transient).put('a', 'x'.repeat(600 * KiB))
    assert.equal((await db.backup.restore({ name, ...scope })).restored, 1)
  })
}

test('a restore of all keys needs no memory for a copy of the space', async (t) => {
  // The process can hold no more than the quota.
  t.mock.method(process, 'constrainedMemory', () => 4096 * KiB)
  const db = await memoryNode(t, configOf({ dir: await temporary(t) }, transient))
  await db.put('a', 'x'.repeat(200 * KiB))
  await db.plugin(transient).put('a', 'x'.repeat(500 * KiB))
  const { name } = await db.backup.create()
  await assert.rejects(db.backup.restore({ name, prefix: 'a' }), { code: 'MEMORY_FULL' })
  assert.equal((await db.backup.restore({ name })).restored, 1)
})

test('a slice with `change` cannot be transient', () => {
  const slice = { version: 1, apply: () => undefined, change: () => undefined }
  assert.throws(
    () => definePlugin({ name: 'a', version: '1.0.0', apiVersion: 1, isTransient: true, slice, setup() {} }),
    { code: 'PLUGIN_INVALID', message: /isTransient: found true/ },
  )
})
