/** node:sqlite as a peer. Its calls are synchronous, so the puts of several callers cannot share a commit. */
import { join } from 'node:path'
import { expect } from '../measure.ts'
import { temporaryDirectory } from '../stores.ts'
import { importIfPresent, type Peer } from './peer.ts'

/** SQLite recommends `WITHOUT ROWID` for rows of up to a twentieth of a page. */
const SMALL_ROW_BYTES = 200

export async function sqlitePeer(stack: AsyncDisposableStack, valueBytes: number): Promise<Peer | undefined> {
  const sqlite = await importIfPresent('node:sqlite', () => import('node:sqlite'))
  if (sqlite === undefined) return undefined
  const { dir } = stack.use(await temporaryDirectory())
  const db = stack.use(new sqlite.DatabaseSync(join(dir, 'kv.sqlite')))
  // Like the other stores it may keep all records in memory: a cache of 256 MiB.
  db.exec(`
    PRAGMA journal_mode = WAL;
    PRAGMA synchronous = FULL;
    PRAGMA cache_size = -262144;
    CREATE TABLE kv (key TEXT PRIMARY KEY, value TEXT) ${valueBytes < SMALL_ROW_BYTES ? 'WITHOUT ROWID' : ''}`)
  const upsert = db.prepare('INSERT INTO kv VALUES (?, ?) ON CONFLICT DO UPDATE SET value = excluded.value')
  const select = db.prepare('SELECT value FROM kv WHERE key = ?')
  const put = (key: string, value: string): void => {
    const { changes } = upsert.run(key, value)
    expect(changes === 1, 'node:sqlite put', changes)
  }
  return {
    name: 'node:sqlite',
    put,
    putMany(items) {
      db.exec('BEGIN')
      for (const { key, value } of items) put(key, value)
      db.exec('COMMIT')
    },
    get: (key) => select.get(key)?.['value'],
  }
}
