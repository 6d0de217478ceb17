/** Values that ca9d9f96 stored and could not decode are readable. README.md describes how they were made. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { type Concord, connect } from '../../runtime/index.ts'
import { atEnd, fileNode, temporary } from '../support/node.ts'
import { unpack } from './files.ts'
import { LONG_PAGE, PAGE, PLUGINS, witness } from './irregular-workload.ts'

const OTHERS = [new Map([['a', 2]]), new Set([1, 0]), new Date(1)]

async function reopened(t: TestContext): Promise<{ db: Concord; dir: string }> {
  const root = await temporary(t)
  const dir = join(root, 'data')
  unpack('irregular/data', dir)
  const storage = { dir, segmentBytes: 1024 * 1024 }
  const db = await fileNode(t, root, { storage, use: [witness], plugins: PLUGINS })
  await db.ready()
  return { db, dir }
}

async function assertReadable(
  db: Pick<Concord, 'get' | 'entries' | 'query'>,
  parts: string[],
): Promise<void> {
  for (const part of parts) {
    assert.deepEqual(await db.get(`pages/${part}`), PAGE)
    assert.deepEqual(await db.get(`pages/${part}-compressed`), LONG_PAGE)
  }
  const others = await db.entries({ prefix: 'others/' }).toArray()
  assert.deepEqual(
    others.map(({ value }) => value),
    parts.map(() => OTHERS),
  )
  const matches = await db.query({ prefix: 'pages/', where: { path: 'url', eq: PAGE.url } }).toArray()
  assert.deepEqual(
    matches.map(({ key }) => key),
    parts.flatMap((part) => [`pages/${part}`, `pages/${part}-compressed`]),
  )
}

test('a slice, reads, an index, a client and a restore get the values', async (t) => {
  const { db, dir } = await reopened(t)
  assert.deepEqual(await db.get('seen/page'), PAGE)
  await assertReadable(db, ['log', 'snapshot'])
  const client = await connect(dir)
  atEnd(t, () => client.close())
  await assertReadable(client, ['log', 'snapshot'])
  const [backup] = await db.backup.list()
  await db.backup.restore({ name: backup!.name })
  await assertReadable(db, ['snapshot'])
})

test('a unique index refuses the same writes as before', async (t) => {
  const { db } = await reopened(t)
  await db.put('pages/plain', PAGE)
  for (const url of [PAGE.url, 'log', 'snapshot'])
    await assert.rejects(db.put('pages/second', { url }), { code: 'NOT_UNIQUE' })
})
