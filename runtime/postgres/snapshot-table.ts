/**
 * The SQL for the snapshots of a store on PostgreSQL. All processes of such a store replay one log, which is a table. A
 * snapshot is a copy of the state at one entry of the log. A new process starts from the snapshot, so older entries can
 * be deleted ("compaction"). shared-snapshots.ts, and the writer and loader, use this class, and
 * docs/internals/postgres-format.md describes the tables. In the SQL, `s` is the name of the schema.
 *
 * A snapshot is one row in `snapshots`, and its bytes are split into compressed "parts". While the snapshot is written,
 * its row acts as a "lease": it keeps other processes from taking a snapshot too, and it expires unless the writer
 * renews it. A process that reads a complete snapshot can "pin" it, which delays its deletion. Each method may run
 * while another process runs the same method, and may be called again after it has failed.
 *
 * Two consecutive statements may reach different servers, without an error between them, because a connection pooler
 * keeps the connection open through a failover. The new server may lack the latest commits, and so have another
 * "history" of the log. So each statement checks the facts that it relies on, instead of trusting an earlier statement.
 */
import { promisify } from 'node:util'
import * as zlib from 'node:zlib'
import { ConcordError, messageOf } from '../../core/errors.ts'
import type { Database } from './connection/database.ts'
import { type Position, START } from './log-table.ts'

/** When a lease or a pin expires, unless it is renewed. */
const HELD_UNTIL = `clock_timestamp() + interval '30 seconds'`
/**
 * An SQL condition that is always true. Its side effect is that the statement commits without waiting for the disk or
 * for a standby server. Otherwise, while a synchronous standby is unreachable, the commit would hang and keep its
 * session and its locks, and each new attempt would take one more session.
 *
 * Such a commit can be lost. That is safe, because a server that loses a commit also loses all later commits. So it
 * cannot lose a snapshot, and yet keep a deletion that relied on that snapshot.
 */
export const WITHOUT_WAITING = `set_config('synchronous_commit', 'off', true) = 'off'`
/** Like `WITHOUT_WAITING`, but the commit waits for the server's own disk. */
const ON_DISK = `set_config('synchronous_commit', 'local', true) = 'local'`
/** An estimate of the space that a row takes in addition to its data. */
export const ROW_OVERHEAD_BYTES = 100
/** The most rows of the log that one statement deletes. */
const DELETED_ROWS = 10_000
/** Query options with a long timeout, for statements whose duration depends on the size of the tables. */
export const SLOW = { timeoutMs: 120_000 }

/**
 * Returns the SQL that creates the tables. `changes` holds the change log (the record of past changes of keys) in
 * "blocks", each of which covers a range of revisions. The blocks are saved together with a snapshot.
 */
export const snapshotTables = (s: string): string => `
  create table ${s}.snapshots (
    id text primary key,
    store int8 not null,
    state text not null check (state in ('writing', 'complete', 'abandoned')),
    held_until timestamptz not null,
    idx int8,
    revision int8,
    size_bytes int8,
    parts int4
  );
  create index snapshots_of_store on ${s}.snapshots (store);
  create unique index snapshots_writing on ${s}.snapshots (store) where state = 'writing';
  create table ${s}.snapshot_parts (
    snapshot text not null references ${s}.snapshots on delete cascade,
    part int4 not null,
    data bytea not null,
    primary key (snapshot, part)
  );
  alter table ${s}.snapshot_parts alter data set storage external;
  create table ${s}.changes (
    store int8 not null,
    revision int8 not null,
    after int8 not null,
    idx int8 not null,
    cluster_ms float8 not null,
    size_bytes int4 not null,
    data bytea not null,
    primary key (store, revision)
  );
  alter table ${s}.changes alter data set storage external`

/** A complete snapshot, and the entry at which it was taken. */
export interface StoredSnapshot extends Position {
  readonly id: string
  readonly revision: number
  /** Before compression. */
  readonly sizeBytes: number
  readonly parts: number
}

export interface SnapshotOverview {
  /** The newest complete snapshot, or null if there is none. */
  readonly newest: StoredSnapshot | null
  /** Whether some process holds the lease, and so is taking a snapshot. */
  readonly isBeingTaken: boolean
  /** The index of the oldest row of the log. All entries after it can still be read. */
  readonly baseIndex: number
  /** Whether the `position` that was passed to `overview` belongs to this server's history. */
  readonly hasPosition: boolean
}

/**
 * Returns an SQL condition: the entry with this index and epoch belongs to the history of the store `$1` on this
 * server. An epoch is a number that rises when the server restarts or is replaced. The condition looks in the table
 * `epochs`, so it works even after a compaction has deleted the entry's row.
 */
export const isInHistory = (s: string, index: string, epoch: string): string => `(
  ${epoch} = (select max(epoch) from ${s}.epochs where store = $1 and idx <= ${index})
  and ${index} <= (select max(idx) from ${s}.log where store = $1))`

/** Renews the lease of the snapshot `$1`. */
const renewal = (s: string): string =>
  `update ${s}.snapshots set held_until = ${HELD_UNTIL} where id = $1 and state = 'writing' and ${WITHOUT_WAITING} returning id`

/** The index of the oldest complete snapshot of the store `$1`; null if there is none. */
const oldestSnapshot = (s: string): string =>
  `(select min(idx) from ${s}.snapshots where store = $1 and state = 'complete')`

export class SnapshotTable {
  readonly #db: Database
  readonly #store: number

  constructor(db: Database, store: number) {
    this.#db = db
    this.#store = store
  }

  async overview(
    options?: { readonly background: boolean },
    position: Position = START,
  ): Promise<SnapshotOverview> {
    const { schema: s } = this.#db
    const [row] = await this.#db.query<SnapshotOverview>(
      `select
        (select pg_catalog.to_json(found) from (
          select n.id, n.idx as index, l.origin, l.epoch, n.revision, n.size_bytes as "sizeBytes", n.parts
          from ${s}.snapshots n join ${s}.log l on l.store = n.store and l.idx = n.idx
          where n.store = $1 and n.state = 'complete' order by n.idx desc, n.id limit 1) found) as newest,
        exists (select from ${s}.snapshots
          where store = $1 and state = 'writing' and held_until > clock_timestamp()) as "isBeingTaken",
        coalesce((select min(idx) from ${s}.log where store = $1), 0) as "baseIndex",
        ${isInHistory(s, '$2::int8', '$3::int8')} is true as "hasPosition"`,
      [this.#store, position.index, position.epoch],
      options,
    )
    return row!
  }

  // ------------------------------------------------------------------------------------------ reading

  /**
   * Reads one part of a snapshot, and decompresses it. Returns undefined if the snapshot is gone, because a newer one
   * has replaced it or a failover has lost it.
   *
   * @throws `CORRUPTED` - the part is missing or damaged.
   */
  async readPart({ id, index }: StoredSnapshot, part: number): Promise<Buffer | undefined> {
    const { schema: s } = this.#db
    const [row] = await this.#db.query<{ data: Uint8Array | null }>(
      `select p.data from ${s}.snapshots n left join ${s}.snapshot_parts p on p.snapshot = n.id and p.part = $2
      where n.id = $1 and n.state = 'complete'`,
      [id, part],
    )
    if (row === undefined) return undefined
    const where = `part ${part} of the snapshot at index ${index} in ${this.#db.address}`
    if (row.data === null) throw new ConcordError('CORRUPTED', `${where} is missing`)
    return decompress(row.data, where)
  }

  /** Protects a complete snapshot and the log after it from deletion for 30 s, even if a newer snapshot is taken. */
  async pin({ id }: StoredSnapshot): Promise<void> {
    await this.#db.query(
      `update ${this.#db.schema}.snapshots set held_until = ${HELD_UNTIL} where id = $1 and ${WITHOUT_WAITING}`,
      [id],
    )
  }

  // ------------------------------------------------------------------------------------------ writing

  /** Takes the lease. False if another process holds it, or has completed a snapshot after `knownIndex`. */
  async begin(id: string, knownIndex: number): Promise<boolean> {
    const { schema: s } = this.#db
    await this.#db.query(
      `update ${s}.snapshots set state = 'abandoned'
      where store = $1 and state = 'writing' and held_until <= clock_timestamp() and ${WITHOUT_WAITING}`,
      [this.#store],
    )
    const begun = await this.#db.query(
      `insert into ${s}.snapshots (id, store, state, held_until)
      select $2, $1, 'writing', ${HELD_UNTIL}
      where ${WITHOUT_WAITING}
        and not exists (select from ${s}.snapshots n join ${s}.log l using (store, idx)
          where store = $1 and n.state = 'complete' and idx > $3)
      on conflict (store) where state = 'writing' do nothing returning id`,
      [this.#store, id, knownIndex],
    )
    return begun.length > 0
  }

  /** Renews the lease. False if it has been lost. */
  async renew(id: string): Promise<boolean> {
    return (await this.#db.query(renewal(this.#db.schema), [id])).length > 0
  }

  /** Compresses and stores one part, and renews the lease. Returns false if the lease has been lost. */
  async addPart(id: string, part: number, bytes: Uint8Array): Promise<boolean> {
    const { schema: s } = this.#db
    const data = await compress(bytes)
    const added = await this.#db.query(
      `with lease as (${renewal(s)}) insert into ${s}.snapshot_parts select id, $2, $3 from lease returning part`,
      [id, part, data],
    )
    return added.length > 0
  }

  /**
   * Makes the snapshot visible to readers, and ends the lease. Returns false if the lease, a part or a block of changes
   * has been lost. Also returns false if the log lacks the snapshot's entry or the entry `seen`. If the log lacks
   * `seen`, the snapshot may hold the state of a history that a failover has replaced.
   *
   * @param seen an entry that this process has received: the entry of the snapshot, or a later one.
   * @param blocks the revisions of the blocks of changes that were saved for this snapshot.
   */
  async complete(
    snapshot: Omit<StoredSnapshot, 'origin' | 'epoch'>,
    seen: Position,
    blocks: readonly number[] = [],
  ): Promise<boolean> {
    const { schema: s } = this.#db
    const { id, index, revision, sizeBytes, parts } = snapshot
    const completed = await this.#db.query(
      `update ${s}.snapshots
      set state = 'complete', held_until = '-infinity', idx = $3, revision = $4, size_bytes = $5, parts = $6
      where id = $2 and state = 'writing' and ${ON_DISK}
        and (select count(*) from ${s}.snapshot_parts where snapshot = $2) = $6::int4
        and exists (select from ${s}.log where store = $1 and idx = $3)
        and exists (select from ${s}.log where store = $1 and idx = $7 and origin = $8)
        and (select count(*) from ${s}.changes where store = $1 and revision = any($9::int8[])) = $10::int4
      returning id`,
      [this.#store, id, index, revision, sizeBytes, parts, seen.index, seen.origin, blocks, blocks.length],
    )
    return completed.length > 0
  }

  /** Ends the lease of a snapshot that will not be completed. The next writer deletes its parts. */
  async abandon(id: string): Promise<void> {
    await this.#db.query(
      `update ${this.#db.schema}.snapshots set state = 'abandoned'
      where id = $1 and state = 'writing' and ${WITHOUT_WAITING}`,
      [id],
    )
  }

  // --------------------------------------------------------------------------------------- compaction

  /** Deletes the snapshots that were abandoned, and those that a newer one has replaced, unless they are pinned. */
  async deleteUnused(): Promise<void> {
    const { schema: s } = this.#db
    await this.#db.query(
      `delete from ${s}.snapshots where store = $1 and ${WITHOUT_WAITING} and (state = 'abandoned'
        or state = 'complete' and held_until <= clock_timestamp() and id <> (
          select id from ${s}.snapshots where store = $1 and state = 'complete' order by idx desc, id limit 1))`,
      [this.#store],
      SLOW,
    )
  }

  /**
   * Deletes old entries of the log. Keeps the entry of the oldest complete snapshot, about `keepBytes` of the entries
   * before it, and all entries after it.
   */
  async compactLog(keepBytes: number): Promise<void> {
    const { schema: s } = this.#db
    const [range] = await this.#db.query<{ first: number; kept: number }>(
      `select (select min(idx) from ${s}.log where store = $1) as first, idx as kept from (
        select idx, sum(octet_length(data) + ${ROW_OVERHEAD_BYTES}) over (order by idx desc rows unbounded preceding) as bytes
        from ${s}.log
        where store = $1 and idx <= ${oldestSnapshot(s)}
      ) behind where bytes > $2 order by idx desc limit 1`,
      [this.#store, keepBytes],
      SLOW,
    )
    if (range === undefined) return
    // Delete in batches, oldest first. The statement has no lower bound, because the log must never have a hole, even
    // if a failover has undone an earlier batch.
    for (let below = range.first; below < range.kept;) {
      below = Math.min(below + DELETED_ROWS, range.kept)
      await this.#db.query(
        `delete from ${s}.log where store = $1 and idx < $2 and idx < ${oldestSnapshot(s)} and ${WITHOUT_WAITING}`,
        [this.#store, below],
        SLOW,
      )
    }
    // A new entry waits in the table `inbox` while another process holds the lock for appending to the log. If its
    // database session is ended during that wait, the row stays behind. Delete the old rows of this kind.
    await this.#db.query(
      `delete from ${s}.inbox
      where store = $1 and after_idx < (select min(idx) from ${s}.log where store = $1) and ${WITHOUT_WAITING}`,
      [this.#store],
    )
  }

  /**
   * Lets new rows reuse the space of deleted ones. Autovacuum comes once a minute at best, and the tables would grow by
   * all that is written meanwhile. The server skips tables that this role does not own.
   */
  async vacuum(): Promise<void> {
    const { schema: s } = this.#db
    // Do not truncate the files of these tables. That takes a lock which would block all reads and writes of the log.
    await this.#db.query(
      `vacuum (skip_locked, truncate false) ${s}.log, ${s}.inbox, ${s}.snapshots`,
      [],
      SLOW,
    )
    await this.#db.query(`vacuum (skip_locked) ${s}.snapshot_parts, ${s}.changes`, [], SLOW)
  }
}

/**
 * Compresses the bytes into one zstd frame with a checksum. PostgreSQL's own compression is many times slower, and
 * would use the server's CPU, which all processes share.
 */
export function compress(bytes: Uint8Array): Promise<Buffer> {
  const { ZSTD_c_compressionLevel, ZSTD_c_checksumFlag } = zlib.constants
  const params = { [ZSTD_c_compressionLevel]: 1, [ZSTD_c_checksumFlag]: 1 }
  return promisify(zlib.zstdCompress)(bytes, { params, chunkSize: ZLIB_CHUNK_BYTES })
}

/** The chunks of zlib's output are large, because each chunk takes a pass of the event loop. */
const ZLIB_CHUNK_BYTES = 256 * 1024
/** More than the largest block of changes. */
const MAX_DECOMPRESSED_BYTES = 128 * 1024 * 1024

/** @throws `CORRUPTED` */
export async function decompress(data: Uint8Array, where: string): Promise<Buffer> {
  const options = { chunkSize: ZLIB_CHUNK_BYTES, maxOutputLength: MAX_DECOMPRESSED_BYTES }
  try {
    return await promisify(zlib.zstdDecompress)(data, options)
  } catch (cause) {
    throw new ConcordError('CORRUPTED', `${where} is damaged: ${messageOf(cause)}`, { cause })
  }
}
