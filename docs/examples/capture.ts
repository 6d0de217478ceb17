/**
 * Change data capture into SQLite: the table `entries` equals the keys below a prefix, and `changes` has each change
 * exactly once, even if this process or the node is killed.
 *
 *     await capture(db, new DatabaseSync('users.db'), 'users/', signal)
 *
 * Requires `plugins: { 'event-stream': true }`, and follow.ts in the same folder.
 */
import type { DatabaseSync } from 'node:sqlite'
import type { Store } from 'concord-kv'
import { toJson } from 'concord-kv/plugin'
import { follow } from './follow.ts'

const TABLES = `
  CREATE TABLE IF NOT EXISTS entries (key TEXT PRIMARY KEY, value TEXT NOT NULL) STRICT;
  CREATE TABLE IF NOT EXISTS changes (revision INTEGER NOT NULL, type TEXT NOT NULL, key TEXT NOT NULL, value TEXT) STRICT;
  CREATE TABLE IF NOT EXISTS position (id INTEGER PRIMARY KEY CHECK (id = 1), revision INTEGER NOT NULL, mark TEXT) STRICT;
  CREATE TEMPORARY TABLE IF NOT EXISTS present (key TEXT PRIMARY KEY) STRICT; -- in the snapshot that is being read
`

/**
 * Runs until `signal` aborts, or you close the store. Rejects like `db.watch` and `sql`.
 *
 * The position is written in the same transaction as the rows: after a crash either both exist or neither does, and
 * the watch resumes after the last complete batch. If the changes since then are no longer kept, `changes` gets the
 * differences between `entries` and the store, each at its key's revision, or for a deletion at the snapshot's. This
 * also works if the store was replaced by an empty one, or by an older copy.
 *
 * @param sql a connection for this function only: a snapshot is one transaction, which stays open until all parts
 *   have arrived.
 */
export async function capture(
  db: Store,
  sql: DatabaseSync,
  prefix: string,
  signal: AbortSignal,
): Promise<void> {
  sql.exec(`PRAGMA journal_mode = WAL; ${TABLES}`)
  // Upgrades a database that was created without this column.
  if (!sql.prepare("SELECT 1 FROM pragma_table_info('position') WHERE name = 'mark'").get())
    sql.exec('ALTER TABLE position ADD COLUMN mark TEXT')
  const putEntry = sql.prepare(
    'INSERT INTO entries VALUES (?, ?) ON CONFLICT DO UPDATE SET value = excluded.value WHERE value <> excluded.value',
  )
  const dropEntry = sql.prepare('DELETE FROM entries WHERE key = ?')
  const addPresent = sql.prepare('INSERT INTO present VALUES (?)')
  const absent = sql.prepare('SELECT key FROM entries WHERE key NOT IN (SELECT key FROM present)')
  const addChange = sql.prepare('INSERT INTO changes VALUES (?, ?, ?, ?)')
  const position = sql.prepare('SELECT revision, mark FROM position')
  const moveTo = sql.prepare('INSERT OR REPLACE INTO position VALUES (1, ?, ?)')

  const drop = (revision: number, type: string, key: string): void => {
    dropEntry.run(key)
    addChange.run(revision, type, key, null)
  }
  const stored = position.get() as { revision: number; mark: string | null } | undefined
  const from = { after: stored?.revision, afterMark: stored?.mark ?? undefined }
  try {
    const types = ['put', 'delete', 'expire'] as const
    for await (const { revision, mark, changes, snapshot } of follow(db, {
      prefix,
      types,
      ...from,
      signal,
    })) {
      if (snapshot === undefined || snapshot === 'begin') {
        if (sql.isTransaction) sql.exec('ROLLBACK') // from an interrupted snapshot
        sql.exec('BEGIN IMMEDIATE')
      }
      for (const { type, key, value, revision: changedAt } of changes) {
        if (type !== 'put') {
          drop(revision, type, key)
          continue
        }
        const text = JSON.stringify(toJson(value)) // also converts dates, bytes and big integers
        const isOther = putEntry.run(key, text).changes > 0
        if (snapshot !== undefined) addPresent.run(key)
        // A snapshot contains all keys, and a put may write the same value again.
        if (isOther || snapshot === undefined) addChange.run(changedAt, type, key, text)
      }
      if (snapshot === 'end') {
        // No change has reported the deletion of these keys.
        for (const { key } of absent.all()) drop(revision, 'delete', key as string)
        sql.exec('DELETE FROM present')
      }
      if (snapshot === undefined || snapshot === 'end') {
        moveTo.run(revision, mark ?? null)
        sql.exec('COMMIT')
      }
    }
  } finally {
    if (sql.isTransaction) sql.exec('ROLLBACK')
  }
}
