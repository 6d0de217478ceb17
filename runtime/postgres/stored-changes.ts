/**
 * Keeps the history of changes to keys in a PostgreSQL table, so that a watch can resume on another process.
 *
 * The processes of a store share one log of writes in the database. Each process applies the log's entries, and records
 * the resulting changes in its own "change log", which its watches read. But a process that starts from a snapshot at
 * revision 500 has never seen the changes up to 500. They are a "gap" in its change log, and a watch that resumes after
 * revision 450 needs them.
 *
 * So the process that takes a snapshot also saves its new changes in the table `changes` (`unsaved`, then `add`). Each
 * row is a compressed "block", with the changes after the revision `after`, up to and including `revision`. Other
 * processes fetch blocks (`fill`) only when a reader, such as a watch, waits for them. A long history therefore does
 * not slow down their start.
 *
 * In a failover, the database can lose the latest log entries, and later store other entries at the same indexes. A
 * process must not mix changes from these two histories. So several methods take `seen`, the position of a log entry
 * that this process has received, and their SQL checks that the database has not lost that entry.
 *
 * In the SQL, `s` is the schema. `WITHOUT_WAITING` is a condition that is always true. As a side effect, the statement
 * commits without waiting for the disk or for a standby server.
 */
import type { NodeChangeLog } from '../../engine/change-log/change-log.ts'
import { loadedBlock } from '../../engine/change-log/restores.ts'
import { ConcordError } from '../../core/errors.ts'
import { recordedAfter } from '../../core/machine/index.ts'
import type { ChangeBlock } from '../../engine/ports.ts'
import type { Database } from './connection/database.ts'
import { REVISIONS_PER_EPOCH } from './entries.ts'
import { type Position, START } from './log-table.ts'
import {
  ROW_OVERHEAD_BYTES,
  SLOW,
  WITHOUT_WAITING,
  compress,
  decompress,
  isInHistory,
} from './snapshot-table.ts'

interface LoadedBlock {
  readonly block: ChangeBlock
  readonly bytes: Uint8Array
}

export class StoredChanges {
  readonly #db: Database
  readonly #store: number

  constructor(db: Database, store: number) {
    this.#db = db
    this.#store = store
  }

  /** Returns the range of the table: the changes after `oldest`, up to `newest`. Undefined if it is empty. */
  async range(): Promise<{ readonly oldest: number; readonly newest: number } | undefined> {
    const [range] = await this.#db.query<{ oldest: number; newest: number }>(
      `select min(after) as oldest, max(revision) as newest from ${this.#db.schema}.changes
      where store = $1 having count(*) > 0`,
      [this.#store],
    )
    return range
  }

  /**
   * Returns the blocks of `changeLog` that are newer than those in the table, up to the revision `through`, oldest
   * first. It collects them backwards from `through`, and stops early if `changeLog` lacks a block.
   */
  async unsaved(changeLog: NodeChangeLog, through: number): Promise<LoadedBlock[]> {
    const saved = (await this.range())?.newest ?? 0
    const blocks: LoadedBlock[] = []
    try {
      for (let revision = through; revision > saved; revision = blocks.at(-1)!.block.after)
        blocks.push(await changeLog.blockWith(revision))
    } catch (error) {
      // This process has dropped the earlier changes, or has never had them.
      if (!ConcordError.is(error) || !['COMPACTED', 'NOT_READY'].includes(error.code)) throw error
    }
    return blocks.reverse()
  }

  /**
   * Stores a block, unless the table already has one that ends at the same revision.
   *
   * @param seen the last entry of the block, or a later one. Nothing is added if the database's log lacks this entry.
   */
  async add({ block, bytes }: LoadedBlock, seen: Position): Promise<void> {
    const { schema: s } = this.#db
    const { revision, after, index, clusterTime } = block
    const data = await compress(bytes)
    await this.#db.query(
      `insert into ${s}.changes select $1, $2, $3, $4, $5, $6, $7
      where ${WITHOUT_WAITING} and exists (select from ${s}.log where store = $1 and idx = $8 and origin = $9)
      on conflict do nothing`,
      [this.#store, revision, after, index, clusterTime, bytes.length, data, seen.index, seen.origin],
    )
  }

  /**
   * Deletes the oldest blocks, so that at most `retainBytes` remain. If changes are missing between two blocks, it also
   * deletes all blocks before that hole, because no reader could get past it.
   */
  async prune(retainBytes: number): Promise<void> {
    const { schema: s } = this.#db
    await this.#db.query(
      // For each block, `bytes` is its size plus that of all newer blocks, and `next` is where the following block
      // begins. Find the newest block that must go, and delete it together with all older ones.
      `delete from ${s}.changes where store = $1 and ${WITHOUT_WAITING} and revision <= (
        select max(revision) from (
          select revision, sum(size_bytes + ${ROW_OVERHEAD_BYTES}) over newer as bytes, lag(after) over newer as next
          from ${s}.changes where store = $1 window newer as (order by revision desc)
        ) blocks where bytes > $2 or (next > revision and revision = any($3::int8[])))`,
      [this.#store, retainBytes, await this.#beforeGaps()],
      SLOW,
    )
  }

  /**
   * Deletes the changes up to the revision `through` from the table. This follows a call of the store's method
   * `compactHistory`, which erases them from the change log. A block that spans `through` is rewritten with only its
   * later changes, or deleted if it is unreadable.
   *
   * @param seen the log entry of the `compactHistory` call, or a later one. If the log lacks it, nothing is deleted.
   */
  async erase(through: number, seen: Position): Promise<void> {
    const { schema: s } = this.#db
    const values = [this.#store, through, seen.index, seen.origin]
    const isCompacted = `store = $1 and after < $2 and ${WITHOUT_WAITING}
      and exists (select from ${s}.log where store = $1 and idx = $3 and origin = $4)`
    // Find the blocks that have changes on both sides of `through`.
    const divided = await this.#db.query<{ revision: number }>(
      `select revision from ${s}.changes where store = $1 and after < $2 and revision > $2`,
      [this.#store, through],
    )
    const unreadable: number[] = []
    for (const { revision } of divided) {
      const row = await this.#blockWith(revision).catch(unlessCorrupted)
      if (row === undefined) unreadable.push(revision)
      if (row?.block.revision !== revision || row.block.after >= through) continue
      const rest = recordedAfter(row.bytes, through)
      await this.#db.query(
        `update ${s}.changes set after = $2, size_bytes = $6, data = $7 where revision = $5 and ${isCompacted}`,
        [...values, revision, rest.length, await compress(rest)],
      )
    }
    // Delete the blocks that end at or before `through`, and the unreadable ones. Do not delete every block that begins
    // before `through`: a failover may have undone the update above, and the block's later changes would be lost.
    // `erase` runs again after a failover, and rewrites that block then.
    await this.#db.query(
      `delete from ${s}.changes where ${isCompacted} and (revision <= $2 or revision = any($5::int8[]))`,
      [...values, unreadable],
      SLOW,
    )
  }

  /**
   * Finds the holes in the table, and returns the last revision before each. For example, if one block ends at 100 and
   * the next has `after` 150, the changes 101 to 150 are missing, and the result contains 100.
   *
   * The columns alone can show a hole where there is none. An earlier version may have stored too high an `after`
   * (see `loadedBlock`). So this method loads the block behind each apparent hole. COMPAT(data, 17513048)
   */
  async #beforeGaps(): Promise<number[]> {
    const ends = await this.#db.query<{ revision: number }>(
      `select revision from (
        select revision, lead(after) over (order by revision) as next from ${this.#db.schema}.changes where store = $1
      ) blocks where next > revision`,
      [this.#store],
    )
    const revisions: number[] = []
    for (const { revision } of ends) {
      const next = await this.#blockWith(revision + 1).catch(unlessCorrupted)
      if (next === undefined) revisions.push(revision)
    }
    return revisions
  }

  /**
   * Fills the gap of `changeLog` from its newest end, for as long as a reader waits for changes in it. If the table
   * lacks a block, the rest of the gap is given up, and its readers get `COMPACTED`.
   *
   * @param seen an entry after the gap. If the database has lost this entry, its blocks are not used.
   * @throws `CORRUPTED`, and the errors of the database.
   */
  async fill(changeLog: NodeChangeLog, seen: Position): Promise<void> {
    for (let gap = changeLog.awaitedGap; gap !== undefined; gap = changeLog.awaitedGap) {
      const row = await this.#blockWith(gap.through, seen)
      // The gap has changed during the query, for example because the process has loaded another snapshot.
      if (changeLog.gap !== gap) continue
      if (row !== undefined && isSkip(row.block)) changeLog.head.noteSkip(row.block.after, row.block.revision)
      if (row === undefined) changeLog.giveUpGap()
      else await changeLog.fill(gap, row.block, row.bytes)
    }
  }

  /** Loads the block that covers `revision`. Returns undefined if there is none, or if the database has lost `seen`. */
  async #blockWith(revision: number, seen: Position = START): Promise<LoadedBlock | undefined> {
    const { schema: s } = this.#db
    const [row] = await this.#db.query<Omit<ChangeBlock, 'term'> & { data: Uint8Array }>(
      `select after, revision, idx as index, cluster_ms as "clusterTime", size_bytes as "sizeBytes", data
      from ${s}.changes where store = $1 and revision >= $2 and ${isInHistory(s, '$3::int8', '$4::int8')}
      order by revision limit 1`,
      [this.#store, revision, seen.index, seen.epoch],
    )
    if (row === undefined) return undefined
    const { data, ...block } = row
    const where = `the block of changes up to revision ${block.revision} in ${this.#db.address}`
    const bytes = await decompress(data, where)
    // Check the length, because zstd reports no error for data that was cut off. It just returns fewer bytes.
    if (bytes.length !== block.sizeBytes)
      throw new ConcordError('CORRUPTED', `${where} has ${bytes.length} bytes, expected ${block.sizeBytes}`)
    // `ChangeBlock` requires a Raft term. Only a node that recovers blocks from its own disk uses it, so any will do.
    const loaded = loadedBlock({ ...block, term: 1 }, bytes)
    return loaded.after < revision ? { block: loaded, bytes } : undefined
  }
}

/**
 * Whether the block stands for revisions that were skipped. After a crash or failover of the database, the store jumps
 * ahead by a multiple of `REVISIONS_PER_EPOCH`, so that it does not reuse the revision of a lost write. The jump gets
 * an empty block of its own.
 */
const isSkip = ({ after, revision, sizeBytes }: ChangeBlock): boolean =>
  sizeBytes === 0 && (revision - after) % REVISIONS_PER_EPOCH === 0

function unlessCorrupted(error: unknown): undefined {
  if (!ConcordError.is(error) || error.code !== 'CORRUPTED') throw error
}
