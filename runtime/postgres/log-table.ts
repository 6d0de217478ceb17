/** The log of one store, as calls of the functions in log-functions.ts. */
import { ConcordError } from '../../core/errors.ts'
import type { Database, QueryOptions } from './connection/database.ts'
import { IS_READ_ONLY, READ_BYTES, READ_ROWS, checkedArgument, writableArgument } from './log-functions.ts'
import type { StoreRow } from './schema.ts'

/** An entry that a process has received. Index and origin identify it, as index and term do in Raft. */
export interface Position {
  readonly index: number
  readonly origin: string
  /** Rises when the server has restarted, or another one has taken its place. */
  readonly epoch: number
}

/** The empty entry with which every log begins. */
export const START: Position = { index: 0, origin: '', epoch: 0 }

export interface LogRow extends Position {
  readonly clusterTime: number
  readonly wallTime: number
  readonly data: Uint8Array
}

export interface NewEntry {
  /** Unique. The log gets at most one entry with it, however often it is sent. */
  readonly origin: string
  /** Must stay valid until the call has ended. Unless the entry is resent, its row refers to these bytes. */
  readonly data: Uint8Array
  /** An earlier attempt may have reached the server. */
  readonly isResent: boolean
}

/**
 * `placedAt` is the index of the appended entry, which is durable. Undefined: this call has appended nothing.
 * `isReadOnly`: the server accepts no writes, so another one may have later entries.
 */
export type Round =
  | {
      readonly status: 'ok'
      readonly headIndex: number
      /** At the time of the call. */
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

type Cells = [
  index: number,
  epoch: number,
  clusterTime: number,
  wallTime: number,
  origin: string,
  data: string | null,
]

interface Reply {
  readonly status: Round['status'] | 'interrupted' | 'busy'
  readonly placed?: number | null
  readonly is_read_only?: boolean
  readonly head_idx: number
  readonly cluster_now: number
  readonly entries: readonly Cells[] | null
}

/**
 * What `read_log` would return for its arguments `$1` to `$4` if the epoch were current. No row if the caller lacks entries
 * that a standby may lack, too. It is a plain query, because a read-only server cannot create a function.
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
    const id = checkedArgument(db, '$1::int8')
    const writableId = writableArgument(db, '$1::int8')
    this.#beginEpoch = `call ${db.schema}.begin_epoch(${writableId}, null)`
    this.#read = `select *, ${IS_READ_ONLY} as is_read_only from ${db.schema}.read_log(${id}, $2, $3, $4, null)`
    this.#readWithoutEpoch = readWithoutEpoch(db.schema, id)
    this.#append = `call ${db.schema}.append(${writableId}, $2, $3, $4, $5, $6, $7, null, null, null, null, null)`
  }

  /**
   * A read barrier: `headIndex` covers every append that had ended on its server when it was called.
   *
   * @throws like `Database.query`. `CORRUPTED` - rows are missing from the log.
   */
  read(after: Position, options?: QueryOptions): Promise<Round> {
    return this.#round(this.#read, after, undefined, options)
  }

  /** Appends an entry, unless it is among those after the position, and then reads. */
  append(after: Position, entry: NewEntry, options?: QueryOptions): Promise<Round> {
    return this.#round(this.#append, after, entry, { ...options, isFirstAttempt: !entry.isResent })
  }

  /** Receives the indexes that processes announce, if the connection can listen. */
  onHint(listener: (index: number) => void): void {
    this.#db.listen(this.#channel, (payload) => {
      if (/^\d{1,15}$/.test(payload)) listener(Number(payload))
    })
  }

  /** Never rejects. It is no part of the append, because NOTIFY holds a lock of the whole server until its commit ends. */
  async announce(index: number): Promise<void> {
    const text = `select pg_notify($1, $2), set_config('synchronous_commit', 'off', true)`
    await this.#db.query(text, [this.#channel, String(index)], { background: true }).catch(() => undefined)
  }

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
      // The session may have found the epoch interrupted, and another one have begun the next before the read.
      if (entry !== undefined && placedAt === undefined) return this.#round(text, after, entry, options)
      const rows = (reply.entries ?? []).map((cells, at) => this.#rowOf(cells, after.index + 1 + at, entry))
      return { status, headIndex: reply.head_idx, clusterTime: reply.cluster_now, rows, placedAt, isReadOnly }
    }
    return { status, placedAt, isReadOnly }
  }

  /**
   * A read-only server cannot begin an epoch after its restart. It can still confirm that the caller has all entries.
   * Further ones stay unread if commits wait for standbys, which may lack them.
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
    const why = 'another commit has not ended for 3 s; it may be waiting for a synchronous standby'
    return new ConcordError('STORAGE_FAILED', `PostgreSQL at ${this.#db.address}: ${why}`)
  }
}

const asBuffer = (bytes: Uint8Array): Buffer => Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength)
