/**
 * Limits the damage when PostgreSQL has lost writes that this process has already applied. That happens if a replica
 * that was behind takes over, or if a backup of the database is restored. The node then has to stop. Before it does,
 * this file works out what was lost, for the error message, and keeps the lost revisions from being used again.
 *
 * A store's writes are numbered entries in a log. Applying them raises the store's "revision", a counter by which
 * applications tell newer data from older data. If a lost revision were issued again, one number would stand for two
 * different writes.
 *
 * The log is divided into "epochs". A new epoch begins after each restart, failover or restore of the server, and its
 * number is normally the store's age in seconds. When the epoch's number rises by n, every process skips n million
 * revisions. Usually that skip is already far more than was lost. If it is not, this file raises the epoch's number
 * further. For example, if the last surviving entry is in epoch 500, losing 30 revisions requires epoch 501, and losing
 * 2 million requires epoch 503, with a safety margin.
 */
import { ConcordError } from '../../core/errors.ts'
import type { CommittedEntry, Machine } from '../../core/machine/index.ts'
import { withCallGuards } from './call-guards.ts'
import type { Database } from './connection/database.ts'
import { REVISIONS_PER_EPOCH } from './entries.ts'
import { DURABLE } from './log-sql.ts'
import type { Position } from './log-table.ts'
import { body } from './quoting.ts'

/** When there are this many marks, every second mark in the older half is dropped. */
const MAX_MARKS = 2048
/** Beyond this number, the oldest stretch is forgotten. */
const MAX_STRETCHES = 256
/**
 * A safety margin. Other processes may have applied more of the lost entries than this process has, so this many
 * further revisions are treated as lost.
 */
const UNSEEN_REVISIONS = REVISIONS_PER_EPOCH / 2

/** A note of the store's revision and the server's time after the entry `index` was applied. */
interface Mark {
  readonly index: number
  readonly revision: number
  readonly wallTime: number
}

/** An epoch in the database's log, with the index of its first entry. */
interface Epoch {
  readonly epoch: number
  readonly index: number
}

/** The part of one epoch that this process has received, from the index `first` to the index `last`. */
interface Stretch {
  readonly epoch: number
  readonly first: number
  last: number
}

/**
 * What the process has loaded at its start: the store's state in memory (`machine`), the entries that follow that
 * state, and the position (index and epoch) of the last entry.
 */
interface Start {
  readonly machine: Machine
  readonly entries: readonly CommittedEntry[]
  readonly position: Position
}

const BEGINNING: Mark = { index: 0, revision: 0, wallTime: 0 }

/**
 * Remembers what this process has seen of the log, to compare it with the database after a loss. It keeps two lists.
 * The "stretches" say which indexes belonged to which epoch, and so show where the loss begins. The "marks" give the
 * revision and the time at an index. Older marks are thinned out, to bound the memory.
 */
export class SeenHistory {
  readonly #db: Database
  readonly #store: number
  #marks: Mark[] = [BEGINNING]
  readonly #stretches: Stretch[] = []

  /** @param store the store's id in the database. */
  constructor(db: Database, store: number, { machine, entries, position }: Start) {
    this.#db = db
    this.#store = store
    // Only the epoch of the last entry is known (`position.epoch`). But an entry that raised the epoch by n has skipped
    // n million revisions. Subtract all these rises to get the epoch of `machine`, then add them back entry by entry.
    const epochsIn = ({ skippedRevisions = 0 }: CommittedEntry): number =>
      skippedRevisions / REVISIONS_PER_EPOCH
    let epoch = entries.reduce((later, entry) => later - epochsIn(entry), position.epoch)
    this.received({ index: machine.appliedIndex, epoch })
    for (const entry of entries) this.received({ index: entry.index, epoch: (epoch += epochsIn(entry)) })
    this.applied(machine)
  }

  /** Records an index and its epoch. Called for each received entry, and for the position of a loaded snapshot. */
  received({ index, epoch }: Omit<Position, 'origin'>): void {
    const stretch = this.#stretches.at(-1)
    if (stretch?.epoch === epoch) stretch.last = index
    else if (this.#stretches.push({ epoch, first: index, last: index }) > MAX_STRETCHES)
      this.#stretches.shift()
  }

  /** Adds a mark for the current state, unless the last mark is for the same entry. */
  applied({ appliedIndex: index, revision, wallTime }: Machine): void {
    if (index === this.#marks.at(-1)!.index) return
    this.#marks.push({ index, revision, wallTime })
    if (this.#marks.length === MAX_MARKS)
      this.#marks = this.#marks.filter((_, at) => at % 2 === 0 || at >= MAX_MARKS / 2)
  }

  /**
   * Called when the database's log lacks `position`, the last entry that this process has received. Makes sure that the
   * store cannot issue a revision again that this process has applied. Then resolves with the error that stops the
   * node.
   *
   * @throws the errors of the database. It may then be called again.
   */
  async settleLoss(position: Position): Promise<ConcordError> {
    const epochs = await this.#epochs()
    if (epochs.length === 0) return replacedError(position)
    const firstIndex = this.#firstLostIndex(epochs, position)
    // `keptMark` is the newest mark before the loss. The epoch must rise far enough above the epoch of `keptMark` to
    // skip every revision that this process has applied since, plus the safety margin.
    const keptMark = this.#marks.findLast(({ index }) => index < firstIndex)!
    const last = this.#marks.at(-1)!
    const keptEpoch = epochs.findLast(({ index }) => index <= keptMark.index)!.epoch
    const needed =
      keptEpoch + Math.ceil((last.revision - keptMark.revision + UNSEEN_REVISIONS) / REVISIONS_PER_EPOCH)
    if (epochs.at(-1)!.epoch < needed) await this.#raiseEpoch(needed)
    const first = this.#marks.find(({ index }) => index === firstIndex) ?? keptMark
    return lostError({
      index: position.index,
      entries: position.index - firstIndex + 1,
      keptRevision: keptMark.revision,
      revision: last.revision,
      fromMs: first.wallTime,
      untilMs: last.wallTime,
    })
  }

  /**
   * Returns the index of the first lost entry. After a loss, the server begins a new epoch before it serves the log
   * again. So the loss starts where the first epoch begins that contradicts what this process has received.
   *
   * There may be no contradiction if this process has skipped entries by loading a snapshot. The result is then the
   * start of the latest epoch that begins at or before `position`.
   */
  #firstLostIndex(epochs: readonly Epoch[], position: Position): number {
    const begun = epochs.filter(({ index }) => index <= position.index)
    const isForeign = ({ epoch, index }: Epoch): boolean => {
      const stretch = this.#stretches.find(({ last }) => last >= index)!
      // The database's epoch contradicts this process's stretch in three cases:
      // - It begins in the middle of the stretch, where this process saw no new epoch.
      // - It begins at the same index as the stretch, but has another number.
      // - It begins before the stretch, but has a higher number, although the numbers only rise along a log.
      return (
        stretch.first < index || (stretch.first === index ? stretch.epoch !== epoch : stretch.epoch < epoch)
      )
    }
    return Math.max(1, (begun.find(isForeign) ?? begun.at(-1)!).index)
  }

  /** Reads the database's epochs, oldest first. The list is empty if the store is gone, or the schema was replaced. */
  #epochs(): Promise<Epoch[]> {
    const db = this.#db
    return db.query<Epoch>(
      `select epoch, idx as index from ${db.schema}.epochs join ${db.schema}.stores on id = store
      where store = ${withCallGuards(db, '$1::int8')} order by epoch`,
      [this.#store],
      { background: true },
    )
  }

  /**
   * Appends an empty entry with that epoch, under the lock that orders the store's appends. Does nothing if the log has
   * already reached the epoch, so several processes that need the same epoch append only one entry. Every process skips
   * revisions when it applies the entry, whichever version of Concord it runs.
   *
   * The SQL is an anonymous block rather than a stored function, because the database role may lack the right to create
   * a function.
   */
  async #raiseEpoch(epoch: number): Promise<void> {
    const db = this.#db
    const { schema: s } = db
    const block = `
      declare
        p_store int8 := ${withCallGuards(db, `${this.#store}::int8`)};
        head record;
        wall int8;
      begin
        commit;
        set transaction isolation level read committed;
        ${DURABLE}
        if not ${s}.wait_for_lock(p_store) then
          raise 'another commit has not ended for 3 s' using errcode = 'lock_not_available';
        end if;
        select idx, epoch, cluster_ms, wall_ms into head from ${s}.log where store = p_store order by idx desc limit 1;
        if not found or head.epoch >= ${epoch} then return; end if;
        wall := ${s}.now_ms();
        insert into ${s}.log values (
          p_store, head.idx + 1, ${epoch}, head.cluster_ms + greatest(0, wall - head.wall_ms), wall, gen_random_uuid(), '');
        insert into ${s}.epochs values (p_store, ${epoch}, head.idx + 1);
      end`
    await db.query(`do ${body(block)}`, [], { background: true })
  }
}

/**
 * The `details` of the error, besides `reason`. If much was lost, `keptRevision` and `fromMs` may be too low, because
 * old marks are thinned out.
 */
interface Loss {
  /** The last entry that this process has read. */
  readonly index: number
  /** How many entries are lost. */
  readonly entries: number
  /** The revisions after this one, up to `revision`, are lost. */
  readonly keptRevision: number
  readonly revision: number
  /** When the lost entries were written, by the server's wall clock. */
  readonly fromMs: number
  readonly untilMs: number
}

function lostError(loss: Loss): ConcordError {
  const { index, entries, keptRevision, revision, fromMs, untilMs } = loss
  const lostEntries =
    entries === 1 ? `entry ${index}` : `${entries} entries (${index - entries + 1} to ${index})`
  const revisions = revision > keptRevision ? `revisions ${keptRevision + 1} to ${revision}` : 'no revision'
  const [from, until] = [fromMs, untilMs].map((ms) => new Date(ms).toISOString())
  const time = fromMs === 0 ? `until ${until}` : `from ${from} to ${until}`
  const text = `the database has lost ${lostEntries} that this process has read, with ${revisions}, written ${time}: a standby that was behind was promoted, or a backup of the database was restored. Acknowledged writes are undone. Tokens that were revoked in that time are valid again: revoke them once more`
  return new ConcordError('DIVERGED', text, { details: { reason: 'history-lost', ...loss } })
}

/**
 * The error for a process that has freed its data to load a snapshot, if the database has then lost that snapshot. The
 * log continues after the freed state, so the process can go on only by starting again.
 */
export function lostSnapshotError({ appliedIndex: index, revision, wallTime }: Machine): ConcordError {
  const loss: Loss = {
    index,
    entries: 0,
    keptRevision: revision,
    revision,
    fromMs: wallTime,
    untilMs: wallTime,
  }
  const text = `the database has lost the snapshot that this process was loading, and may have lost writes after revision ${revision}: a standby that was behind was promoted, or a backup of the database was restored`
  return new ConcordError('DIVERGED', text, { details: { reason: 'history-lost', ...loss } })
}

/**
 * The error for a store that is gone altogether. A node does not restart by itself after this error. It would create an
 * empty store, without the access tokens that protected the old one.
 */
function replacedError({ index }: Position): ConcordError {
  const text = `the database no longer has the store whose entry ${index} this process has read: the store was dropped or its schema replaced, or the database was restored to a time before it. Restart the process to continue with what the database has`
  return new ConcordError('DIVERGED', text, { details: { reason: 'store-replaced', index } })
}
