/**
 * Reads and appends to the log of one store in PostgreSQL. The log is a table of numbered entries, each with a batch of
 * writes. All processes of the store apply the same entries in the same order, and so reach the same state.
 *
 * The work is done by stored functions on the server (log-functions.ts). This class calls them and decodes their
 * replies. With each call, the process names its "position", which is the last entry that it has received. The reply
 * brings the next entries, or says why the process cannot continue from there.
 *
 * A server can lose entries in a crash, a failover or a restore. So the log is divided into "epochs", which are periods
 * in which the server has run without interruption. After an interruption, the stored functions reply `interrupted`
 * until some process has begun the next epoch. This class then begins that epoch and repeats the call, so its caller
 * never sees that reply.
 */
import { ConcordError } from '../../core/errors.ts'
import { IS_READ_ONLY, withCallGuards, withWriteGuards } from './call-guards.ts'
import type { Database, QueryOptions } from './connection/database.ts'
import { READ_BYTES, READ_ROWS } from './log-functions.ts'
import type { StoreRow } from './schema.ts'

/**
 * Identifies an entry that a process has received. The index alone is not enough, because a server that has lost an
 * entry gives its index to another entry.
 */
export interface Position {
  readonly index: number
  /** The unique id that the entry's writer gave it. */
  readonly origin: string
  /** The number of the epoch in which the entry was written. Later epochs have higher numbers. */
  readonly epoch: number
}

/** The empty entry with which every log begins. */
export const START: Position = { index: 0, origin: '', epoch: 0 }

export interface LogRow extends Position {
  /** When the entry was written, in ms by the store's own clock, which never runs backwards. */
  readonly clusterTime: number
  /** When the entry was written, in ms since 1970 by the server's clock. */
  readonly wallTime: number
  readonly data: Uint8Array
}

export interface NewEntry {
  /** A unique id. The log gets at most one entry with this id, however often the entry is sent. */
  readonly origin: string
  /**
   * The bytes must not change until the call has ended. On a first attempt, the server does not send them back, and the
   * returned row refers to these same bytes.
   */
  readonly data: Uint8Array
  /** An earlier attempt may have reached the server. */
  readonly isResent: boolean
}

/**
 * The result of a read or an append. `status` is one of these:
 * - `ok`: the caller's position is in the log.
 * - `compacted`: the entry at that position was deleted as too old. The caller must load a snapshot of the state.
 * - `forked`: the database has lost the entry at that position.
 *
 * `placedAt` is the index of the entry that `append` sent, whether this attempt or an earlier one stored it. The entry
 * is then durable. `placedAt` is undefined after a read, or if the entry was neither stored nor found.
 *
 * `isReadOnly` is true if the server accepts no writes. Such a server may be a former primary with an outdated log.
 */
export type Round =
  | {
      readonly status: 'ok'
      /** The index of the log's last entry. */
      readonly headIndex: number
      /** The store's clock at the time of the call. */
      readonly clusterTime: number
      /** The entries after the caller's position. If there are many, they end before `headIndex`. */
      readonly rows: readonly LogRow[]
      readonly placedAt: number | undefined
      readonly isReadOnly: boolean
    }
  | {
      readonly status: 'compacted' | 'forked'
      readonly placedAt: number | undefined
      readonly isReadOnly: boolean
    }

/** An entry as the server sends it. `data` is base64, or null for the entry that this call has just sent. */
type Cells = [
  index: number,
  epoch: number,
  clusterTime: number,
  wallTime: number,
  origin: string,
  data: string | null,
]

/**
 * The row that a stored function returns. `busy` means that the lock which orders the store's appends was not free
 * within 3 s.
 */
interface Reply {
  readonly status: Round['status'] | 'interrupted' | 'busy'
  readonly placed?: number | null
  readonly is_read_only?: boolean
  readonly head_idx: number
  readonly cluster_now: number
  readonly entries: readonly Cells[] | null
}

/**
 * A query that reads the log of a read-only server after an interruption (see `#withoutEpoch`). It returns the same as
 * the stored function `read_log`, but does not need a new epoch. It is a plain query because a read-only server cannot
 * create a function.
 *
 * `s` is the quoted schema, and `store` is an SQL expression for the store's id `$1`. `$2` to `$4` are the index,
 * origin and epoch of the caller's position.
 *
 * The query returns no row in two cases:
 * - The server is a standby (a replica).
 * - The server has synchronous standbys, and the caller is not at the log's last entry. The standbys may lack the
 *   entries that the caller would get, so a failover could still lose those entries.
 */
const readWithoutEpoch = (s: string, store: string): string => `
  select true as is_read_only, idx as head_idx, cluster_ms + greatest(0, ${s}.now_ms() - wall_ms) as cluster_now,
    case when exists (select from ${s}.log where store = $1 and idx = $2 and origin = $3) then 'ok'
      when $2 < (select min(idx) from ${s}.log where store = $1)
        and $4::int8 = (select max(epoch) from ${s}.epochs where store = $1 and idx <= $2) then 'compacted'
      else 'forked' end as status,
    (select pg_catalog.json_agg(
        pg_catalog.json_build_array(idx, epoch, cluster_ms, wall_ms, origin, pg_catalog.encode(data, 'base64')) order by idx)
      from (
        select *, sum(octet_length(data)) over (order by idx rows unbounded preceding) - octet_length(data) as bytes_before
        from ${s}.log where store = $1 and idx > $2 and idx <= $2 + ${READ_ROWS}) next
      where bytes_before < ${READ_BYTES}) as entries
  from (select * from ${s}.log where store = $1::int8 order by idx desc limit 1) head
  where store = ${store} and not pg_catalog.pg_is_in_recovery()
    and (idx = $2::int8 and origin = $3::text or pg_catalog.current_setting('synchronous_standby_names') = '')`

export class LogTable {
  readonly #db: Database
  readonly #store: number
  readonly #channel: string
  readonly #read: string
  readonly #readWithoutEpoch: string
  readonly #append: string
  readonly #beginEpoch: string

  constructor(db: Database, store: StoreRow) {
    this.#db = db
    this.#store = store.id
    this.#channel = `concord_${store.id}`
    // These SQL expressions pass the store's id to a stored function. They pass null instead if the schema was renamed,
    // because the function would then use the wrong tables. `writableId` also fails on a read-only server.
    const id = withCallGuards(db, '$1::int8')
    const writableId = withWriteGuards(db, '$1::int8')
    this.#beginEpoch = `call ${db.schema}.begin_epoch(${writableId}, null)`
    this.#read = `select *, ${IS_READ_ONLY} as is_read_only from ${db.schema}.read_log(${id}, $2, $3, $4, null)`
    this.#readWithoutEpoch = readWithoutEpoch(db.schema, id)
    this.#append = `call ${db.schema}.append(${writableId}, $2, $3, $4, $5, $6, $7, null, null, null, null, null)`
  }

  /**
   * Reads the entries after a position. Every append that had ended on this server before the call is at or below the
   * returned `headIndex`. So a process that has applied the log up to there sees all of those writes.
   *
   * @throws like `Database.query`. `CORRUPTED` - rows are missing from the log.
   */
  read(after: Position, options?: QueryOptions): Promise<Round> {
    return this.#round(this.#read, after, undefined, options)
  }

  /** Appends an entry, unless an earlier attempt has stored it after the position `after`. Then reads like `read`. */
  append(after: Position, entry: NewEntry, options?: QueryOptions): Promise<Round> {
    return this.#round(this.#append, after, entry, { ...options, isFirstAttempt: !entry.isResent })
  }

  /**
   * Calls the listener with each index that a process passes to `announce`. These are only hints: some may be missed,
   * and none arrive through a connection pooler.
   */
  onHint(listener: (index: number) => void): void {
    this.#db.listen(this.#channel, (payload) => {
      if (/^\d{1,15}$/.test(payload)) listener(Number(payload))
    })
  }

  /**
   * Tells the other processes that the log has reached this index, so that they need not wait for their next poll.
   * Never rejects. This is a separate statement, because NOTIFY holds a lock of the whole server until its commit ends.
   * As part of the append, it would hold that lock while the commit waits for the disk.
   */
  async announce(index: number): Promise<void> {
    const text = `select pg_notify($1, $2), set_config('synchronous_commit', 'off', true)`
    await this.#db.query(text, [this.#channel, String(index)], { background: true }).catch(() => undefined)
  }

  /** Runs the read or append statement `text`, deals with the reply `interrupted`, and decodes the result. */
  async #round(
    text: string,
    after: Position,
    entry: NewEntry | undefined,
    { reconnect, ...options }: QueryOptions = {},
  ): Promise<Round> {
    const values: unknown[] = [this.#store, after.index, after.origin, after.epoch]
    if (entry !== undefined) values.push(entry.origin, asBuffer(entry.data), entry.isResent)
    const first = (await this.#db.query<Reply>(text, values, { ...options, reconnect }))[0]!
    const reply =
      first.status === 'interrupted'
        ? ((await this.#withoutEpoch(first, after, options)) ??
          (await this.#repeatInNewEpoch(text, values, options)))
        : first
    const isReadOnly = reply.is_read_only === true
    const { status } = reply
    if (status === 'busy' || status === 'interrupted') throw this.#busy()
    const placedAt = reply.placed ?? first.placed ?? undefined
    if (status === 'ok') {
      // The status can be `ok` although the entry was not stored. The stored function skips its insert if a new epoch
      // is needed, but its read then succeeds if another process has just begun that epoch. Send the entry again.
      if (entry !== undefined && placedAt === undefined) return this.#round(text, after, entry, options)
      const rows = (reply.entries ?? []).map((cells, at) => this.#rowOf(cells, after.index + 1 + at, entry))
      return { status, headIndex: reply.head_idx, clusterTime: reply.cluster_now, rows, placedAt, isReadOnly }
    }
    return { status, placedAt, isReadOnly }
  }

  /**
   * Handles the reply `interrupted` from a read-only server. Such a server cannot begin an epoch after its restart,
   * because that is a write. So this reads without a new epoch. Resolves with undefined if the server is writable, or
   * if `readWithoutEpoch` returns no row.
   */
  async #withoutEpoch(
    first: Reply,
    after: Position,
    options: QueryOptions | undefined,
  ): Promise<Reply | undefined> {
    if (first.is_read_only !== true) return undefined
    const values = [this.#store, after.index, after.origin, after.epoch]
    return (await this.#db.query<Reply>(this.#readWithoutEpoch, values, options))[0]
  }

  async #repeatInNewEpoch(
    text: string,
    values: unknown[],
    options: QueryOptions | undefined,
  ): Promise<Reply> {
    const [begun] = await this.#db.query<{ is_done: boolean }>(this.#beginEpoch, [this.#store], options)
    if (!begun!.is_done) throw this.#busy()
    return (await this.#db.query<Reply>(text, values, options))[0]!
  }

  #rowOf(cells: Cells, expectedIndex: number, sent: NewEntry | undefined): LogRow {
    const [index, epoch, clusterTime, wallTime, origin, encoded] = cells
    if (index !== expectedIndex) {
      const text = `entry ${expectedIndex} is missing from the table ${this.#db.schema}.log at ${this.#db.address}`
      throw new ConcordError('CORRUPTED', text)
    }
    const data = encoded === null ? sent!.data : Buffer.from(encoded, 'base64')
    return { index, origin, epoch, clusterTime, wallTime, data }
  }

  #busy(): ConcordError {
    const reason = 'another commit has not ended for 3 s; it may be waiting for a synchronous standby'
    return new ConcordError('STORAGE_FAILED', `PostgreSQL at ${this.#db.address}: ${reason}`)
  }
}

const asBuffer = (bytes: Uint8Array): Buffer => Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength)
