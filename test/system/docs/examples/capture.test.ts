// docs/examples/capture.ts: SQLite has each change once, whenever the process or the node ends, or the
// history is missing.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { test, type TestContext } from 'node:test'
import type { Store } from '../../../../runtime/index.ts'
import { capture } from '../../../../docs/examples/capture.ts'
import { memoryNode, temporary, atEnd } from '../../../support/node.ts'
import { until } from '../../../support/until.ts'
import { restarting } from './restarting.ts'

interface Capturing {
  /** The current content of the tables, read with a separate connection. */
  changes(): string[]
  entries(): Record<string, string>
  stop(): Promise<void>
}

function capturing(t: TestContext, db: Store, file: string): Capturing {
  const sql = new DatabaseSync(file)
  const abort = new AbortController()
  const running = capture(db, sql, 'k/', abort.signal)
  const reader = new DatabaseSync(file)
  const stop = async (): Promise<void> => {
    if (abort.signal.aborted) return
    abort.abort()
    await running
    sql.close()
    reader.close()
  }
  atEnd(t, stop)
  return {
    changes: () =>
      reader
        .prepare('SELECT * FROM changes ORDER BY rowid')
        .all()
        .map(({ type, key, value }) => [type, key, value].filter((part) => part !== null).join(' ')),
    entries: () =>
      Object.fromEntries(
        reader
          .prepare('SELECT key, value FROM entries ORDER BY key')
          .all()
          .map(({ key, value }) => [key, value]),
      ) as Record<string, string>,
    stop,
  }
}

test('each change is stored once, through restarts of the consumer and of the node', async (t) => {
  const node = await restarting(t)
  const file = join(await temporary(t), 'k.db')
  await node.db.put('k/a', 1)
  const first = capturing(t, node.client, file)
  await until('the changes are captured', () => first.changes().length === 1)
  await node.db.put('k/b', { at: new Date(0), n: 5n })
  await node.db.put('k/c', 1, { ttl: 0.01 })
  await until('the changes are captured', () => first.changes().length === 4)
  await first.stop()

  await node.db.put('k/a', 2)
  await node.db.put('elsewhere', 1)
  const second = capturing(t, node.client, file)
  await until('the changes are captured', () => second.changes().length === 5)
  await node.restart((db) => db.delete('k/a'))
  await node.db.put('k/d', 4)
  await until('the changes are captured', () => second.changes().length === 7)
  assert.deepEqual(second.changes(), [
    'put k/a 1',
    'put k/b {"at":{"$date":"1970-01-01T00:00:00.000Z"},"n":{"$bigint":"5"}}',
    'put k/c 1',
    'expire k/c',
    'put k/a 2',
    'delete k/a',
    'put k/d 4',
  ])
  assert.deepEqual(Object.keys(second.entries()), ['k/b', 'k/d'])
})

test('without the history, only the differences are stored, each once', async (t) => {
  const node = await restarting(t)
  const file = join(await temporary(t), 'k.db')
  await node.db.putMany(['a', 'b', 'c'].map((name) => ({ key: `k/${name}`, value: name })))
  const before = capturing(t, node.client, file)
  await until('the changes are captured', () => before.changes().length === 3)
  await node.restart(async (db) => {
    await db.delete('k/a')
    await db.put('k/b', 'new')
  }, true)
  await until('the changes are captured', () => before.changes().length > 3)
  assert.deepEqual(before.changes().slice(3), ['put k/b "new"', 'delete k/a'])
  assert.deepEqual(before.entries(), { 'k/b': '"new"', 'k/c': '"c"' })
  await before.stop()

  // Also while the consumer is not running.
  await node.restart((db) => db.delete('k/c'), true)
  const after = capturing(t, node.client, file)
  await until('the changes are captured', () => after.changes().length > 5)
  assert.deepEqual(after.changes().slice(5), ['delete k/c'])
})

test('a replacement of the store by another one is detected, and missing keys are deleted', async (t) => {
  const file = join(await temporary(t), 'k.db')
  const config = { plugins: { 'event-stream': true } }
  const first = await memoryNode(t, config)
  await first.putMany(['a', 'b'].map((name) => ({ key: `k/${name}`, value: name })))
  for (let n = 0; n < 5; n++) await first.put('k/c', n)
  const before = capturing(t, first, file)
  await until('the changes are captured', () => before.changes().length === 3)
  await before.stop()

  const second = await memoryNode(t, config)
  await second.put('k/b', 'b')
  const after = capturing(t, second, file)
  await until('the changes are captured', () => after.changes().length > 3)
  assert.deepEqual(after.changes().slice(3), ['delete k/a', 'delete k/c'])
  await second.put('k/d', 1)
  await until('the changes are captured', () => after.changes().length > 5)
  assert.deepEqual(after.entries(), { 'k/b': '"b"', 'k/d': '1' })
})

test('after a crash between the rows and the position, neither is stored', async (t) => {
  const node = await restarting(t)
  const file = join(await temporary(t), 'k.db')
  await node.db.put('k/a', 1)
  const first = capturing(t, node.client, file)
  await until('the changes are captured', () => first.changes().length === 1)
  await first.stop()

  await node.db.putMany(['b', 'c'].map((name) => ({ key: `k/${name}`, value: 1 })))
  const sql = new DatabaseSync(file)
  sql.exec(
    `CREATE TRIGGER crash BEFORE INSERT ON position BEGIN SELECT RAISE(ABORT, 'the disk is full'); END`,
  )
  await assert.rejects(capture(node.client, sql, 'k/', new AbortController().signal), /the disk is full/)
  assert.equal(sql.prepare('SELECT count(*) AS count FROM changes').get()?.['count'], 1)
  sql.exec('DROP TRIGGER crash')
  sql.close()

  const again = capturing(t, node.client, file)
  await until('the changes are captured', () => again.changes().length > 1)
  assert.deepEqual(again.changes(), ['put k/a 1', 'put k/b 1', 'put k/c 1'])
})

test('a database whose position has no column for the mark continues', async (t) => {
  const node = await restarting(t)
  const file = join(await temporary(t), 'k.db')
  const { revision } = await node.db.put('k/a', 1)
  const sql = new DatabaseSync(file)
  sql.exec(`
    CREATE TABLE position (id INTEGER PRIMARY KEY CHECK (id = 1), revision INTEGER NOT NULL) STRICT;
    INSERT INTO position VALUES (1, ${revision})`)
  sql.close()
  await node.db.put('k/b', 2)
  const running = capturing(t, node.client, file)
  await until('the change is captured', () => running.changes().length > 0)
  assert.deepEqual(running.changes(), ['put k/b 2'])
})
