// The restore of a prefix near the memory quota, in a store whose prefixes differ in the size of their values.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { fileNode, temporary } from '../../support/node.ts'

const CONFIG = { limits: { memoryBytes: 1024 * 1024 }, plugins: { backup: true } }

const items = (prefix: string, length: number, bytes: number) =>
  Array.from({ length }, (_, n) => ({ key: prefix + n, value: 'v'.repeat(bytes) }))

test('a prefix of few large values is restored if it fits', async (t) => {
  const db = await fileNode(t, await temporary(t), CONFIG)
  await db.putMany([...items('photos/', 7, 100_000), ...items('notes/', 400, 1)])
  const { name } = await db.backup.create()
  await db.delete('photos/0')
  await db.backup.restore({ name, prefix: 'photos/' })
  assert.equal(await db.get('photos/0'), 'v'.repeat(100_000))
})

test('a prefix of many small values is refused if the restored ones do not fit', async (t) => {
  const db = await fileNode(t, await temporary(t), CONFIG)
  await db.putMany(items('notes/', 400, 1800))
  const { name } = await db.backup.create()
  await db.putMany([...items('notes/', 400, 1), ...items('photos/', 7, 100_000)])
  await assert.rejects(db.backup.restore({ name, prefix: 'notes/' }), { code: 'MEMORY_FULL' })
  assert.equal(await db.get('notes/0'), 'v')
})

test('text outside Latin-1 counts with the same size in the store and in the backup', async (t) => {
  const db = await fileNode(t, await temporary(t), CONFIG)
  await db.putMany(items('notes/', 450, 0).map(({ key }) => ({ key, value: '語'.repeat(650) })))
  const { name } = await db.backup.create()
  await db.backup.restore({ name, prefix: 'notes/' })
})

test('restored keys count with all their entries in the indexes that will exist', async (t) => {
  const db = await fileNode(t, await temporary(t), { ...CONFIG, plugins: { backup: true, query: true } })
  const key = 'notes/'.padEnd(1000, 'k')
  await db.indexes.create({ name: 'tags', path: 'tags', multi: true })
  await db.put(key, { tags: Array.from({ length: 700 }, (_, at) => at) })
  const { name } = await db.backup.create()
  await db.backup.restore({ name, prefix: 'notes/' })
  await db.backup.restore({ name })
  await db.delete(key)
  await db.putMany(items('photos/', 7, 100_000))
  await assert.rejects(db.backup.restore({ name, prefix: 'notes/' }), { code: 'MEMORY_FULL' })
  await db.indexes.drop({ name: 'tags' })
  await db.backup.restore({ name, prefix: 'notes/' })
})
