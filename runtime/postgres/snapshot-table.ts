/**
 * The SQL for snapshots, and for the compaction of the log behind them (docs/internals/postgres-format.md).
 *
 * A snapshot is a row and its parts. While it is written, the row is a lease that keeps other processes from taking one
 * too. Each method is safe beside the same method of another process, and after its own failure.
 *
 * Any two statements may reach two servers, without an error between them: a pooler keeps the connection through a failover,
 * and the new server may lack the latest commits. So each statement checks what it relies on itself.
 */
import { promisify } from 'node:util'
import * as zlib from 'node:zlib'
import { ConcordError, messageOf } from '../../core/errors.ts'
import type { Database } from './connection/database.ts'
import { type Position, START } from './log-table.ts'

/** A snapshot whose writer or pinning reader has been silent for this long is given up. */
const HELD_UNTIL = `clock_timestamp() + interval '30 seconds'`
/**
 * A condition that lets its statement commit at once. While a synchronous standby is away, a commit that waits for it would
 * keep its session and its locks, and each new attempt one more. A server that loses such a commit loses all that it made
 * later, so it never keeps a deletion without the snapshot that the deletion has seen.
 */
export const WITHOUT_WAITING = `set_config('synchronous_commit', 'off', true) = 'off'`
/** The same, but the commit waits for the server's own disk. */
const ON_DISK = `set_config('synchronous_commit', 'local', true) = 'local'`
/** What a row costs beside its data. */
export const ROW_OVERHEAD_BYTES = 100
/** Rows of the log that one statement deletes. */
const DELETED_ROWS = 10_000
/** For statements whose duration depends on the size of the tables. */
export const SLOW = { timeoutMs: 120_000 }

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
  /** Null if there is none. */
  readonly newest: StoredSnapshot | null
  /** A process holds the lease. */
  readonly isBeingTaken: boolean
  /** The log has the entries after this one. */
  readonly baseIndex: number
  /** The position that the caller has named, if any, is one of this server's history. */
  readonly hasPosition: boolean
}

/**
 * A condition: the entry at an index, in an epoch, belongs to the history of the store `$1` on this server. Unlike its row in
 * the log, this outlasts a compaction.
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
   * Undefined if a newer snapshot has replaced this one, or a failover has lost it.
   *
   * @throws `CORRUPTED`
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

  /** Keeps a complete snapshot and the log after it for a while, even if a newer one is taken. */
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

  /** Also renews the lease. False if it has been lost. */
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
   * Makes the snapshot visible, and ends the lease. False if the lease, a part or a block of changes has been lost, or if
   * the log lacks `seen`: the state then belongs to a history that a failover has replaced.
   *
   * @param seen the entry of the snapshot, or a later one.
   * @param blocks the revisions of the blocks of changes that were added for it.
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

  /** Deletes the log up to `keepBytes` before the oldest snapshot. The row at the index of a snapshot always stays. */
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
    // Oldest first, and without a lower bound: the log must not have a hole at any time.
    for (let below = range.first; below < range.kept;) {
      below = Math.min(below + DELETED_ROWS, range.kept)
      await this.#db.query(
        `delete from ${s}.log where store = $1 and idx < $2 and idx < ${oldestSnapshot(s)} and ${WITHOUT_WAITING}`,
        [this.#store, below],
        SLOW,
      )
    }
    // Sessions that were ended while they waited for the lock have left these.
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
    // Truncating the file would lock the rounds out.
    await this.#db.query(
      `vacuum (skip_locked, truncate false) ${s}.log, ${s}.inbox, ${s}.snapshots`,
      [],
      SLOW,
    )
    await this.#db.query(`vacuum (skip_locked) ${s}.snapshot_parts, ${s}.changes`, [], SLOW)
  }
}

/** One zstd frame with a checksum. The server's own compression is many times slower, and its CPU is shared. */
export function compress(bytes: Uint8Array): Promise<Buffer> {
  const { ZSTD_c_compressionLevel, ZSTD_c_checksumFlag } = zlib.constants
  const params = { [ZSTD_c_compressionLevel]: 1, [ZSTD_c_checksumFlag]: 1 }
  return promisify(zlib.zstdCompress)(bytes, { params, chunkSize: ZLIB_CHUNK_BYTES })
}

/** Each chunk of output takes a pass of the event loop. */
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
