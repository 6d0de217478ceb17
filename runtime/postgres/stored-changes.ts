/**
 * The changes that led to the newest snapshot, for watches that resume on a process which has loaded it. The process that
 * takes a snapshot adds the new blocks of its change log to a table. Others fetch them only when a reader needs them, so
 * a start does not get slower with the length of the history.
 */
import type { NodeChangeLog } from '../../engine/change-log/change-log.ts'
import { loadedBlock, storedBlock } from '../../engine/change-log/restores.ts'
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

  /** The table has the changes after revision `oldest`, up to `newest`. Undefined if it has none. */
  async range(): Promise<{ readonly oldest: number; readonly newest: number } | undefined> {
    const [range] = await this.#db.query<{ oldest: number; newest: number }>(
      `select min(after) as oldest, max(revision) as newest from ${this.#db.schema}.changes
      where store = $1 having count(*) > 0`,
      [this.#store],
    )
    return range
  }

  /** The blocks of `changeLog` up to a revision that the table lacks, oldest first. */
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

  /** @param seen the last entry of the block, or a later one. Nothing is added if the log lacks it. */
  async add({ block, bytes }: LoadedBlock, seen: Position): Promise<void> {
    const { schema: s } = this.#db
    const { revision, after, index, clusterTime } = storedBlock(block, bytes)
    const data = await compress(bytes)
    await this.#db.query(
      `insert into ${s}.changes select $1, $2, $3, $4, $5, $6, $7
      where ${WITHOUT_WAITING} and exists (select from ${s}.log where store = $1 and idx = $8 and origin = $9)
      on conflict do nothing`,
      [this.#store, revision, after, index, clusterTime, bytes.length, data, seen.index, seen.origin],
    )
  }

  /** Deletes the oldest blocks beyond `retainBytes`, and those before missing changes, which no reader can use. */
  async prune(retainBytes: number): Promise<void> {
    const { schema: s } = this.#db
    await this.#db.query(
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
   * Deletes the changes up to a revision. Blocks that have later ones too keep only those.
   *
   * @param seen the entry of the compaction, or a later one. Nothing is deleted if the log lacks it.
   */
  async erase(through: number, seen: Position): Promise<void> {
    const { schema: s } = this.#db
    const values = [this.#store, through, seen.index, seen.origin]
    const isCompacted = `store = $1 and after < $2 and ${WITHOUT_WAITING}
      and exists (select from ${s}.log where store = $1 and idx = $3 and origin = $4)`
    const divided = await this.#db.query<{ revision: number }>(
      `select revision from ${s}.changes where store = $1 and after < $2 and revision > $2`,
      [this.#store, through],
    )
    const unreadable: number[] = []
    for (const { revision } of divided) {
      const found = await this.#blockWith(revision).catch(unlessCorrupted)
      if (found === undefined) unreadable.push(revision)
      if (found?.block.revision !== revision || found.block.after >= through) continue
      const rest = recordedAfter(found.bytes, through)
      await this.#db.query(
        `update ${s}.changes set after = $2, size_bytes = $6, data = $7 where revision = $5 and ${isCompacted}`,
        [...values, revision, rest.length, await compress(rest)],
      )
    }
    // Readable blocks with later changes stay, even if a failover has undone their update: the next epoch repeats it.
    await this.#db.query(
      `delete from ${s}.changes where ${isCompacted} and (revision <= $2 or revision = any($5::int8[]))`,
      [...values, unreadable],
      SLOW,
    )
  }

  /** The revisions of the blocks after which changes are missing. After the restore of a prefix they only seem to be. */
  async #beforeGaps(): Promise<number[]> {
    const ends = await this.#db.query<{ revision: number }>(
      `select revision from (
        select revision, lead(after) over (order by revision) as next from ${this.#db.schema}.changes where store = $1
      ) blocks where next > revision`,
      [this.#store],
    )
    const found: number[] = []
    for (const { revision } of ends) {
      const next = await this.#blockWith(revision + 1).catch(unlessCorrupted)
      if (next === undefined) found.push(revision)
    }
    return found
  }

  /**
   * Fetches the blocks that readers of `changeLog` wait for, latest first. If the table lacks one, they get `COMPACTED`.
   *
   * @param seen an entry after those changes. The blocks of a history without it are not used.
   * @throws `CORRUPTED`, and the errors of the database.
   */
  async fill(changeLog: NodeChangeLog, seen: Position): Promise<void> {
    for (let gap = changeLog.awaitedGap; gap !== undefined; gap = changeLog.awaitedGap) {
      const found = await this.#blockWith(gap.through, seen)
      // A reload has made another gap meanwhile.
      if (changeLog.gap !== gap) continue
      if (found !== undefined && isSkip(found.block))
        changeLog.noteSkip(found.block.after, found.block.revision)
      if (found === undefined) changeLog.giveUpGap()
      else await changeLog.fill(gap, found.block, found.bytes)
    }
  }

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
    // zstd returns what it has of a frame that was cut off.
    if (bytes.length !== block.sizeBytes)
      throw new ConcordError('CORRUPTED', `${where} has ${bytes.length} bytes, expected ${block.sizeBytes}`)
    // The term only matters for blocks that a node recovers from its own disk.
    const loaded = loadedBlock({ ...block, term: 1 }, bytes)
    return loaded.after < revision ? { block: loaded, bytes } : undefined
  }
}

/** The block of an entry that begins an epoch. */
const isSkip = ({ after, revision, sizeBytes }: ChangeBlock): boolean =>
  sizeBytes === 0 && (revision - after) % REVISIONS_PER_EPOCH === 0

function unlessCorrupted(error: unknown): undefined {
  if (!ConcordError.is(error) || error.code !== 'CORRUPTED') throw error
}
