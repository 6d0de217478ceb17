/**
 * What a process does when the database lacks entries that it has applied: it finds out what was lost, and makes sure that
 * the store's revisions continue above the lost ones.
 */
import { ConcordError } from '../../core/errors.ts'
import type { CommittedEntry, Machine } from '../../core/machine/index.ts'
import type { Database } from './connection/database.ts'
import { REVISIONS_PER_EPOCH } from './entries.ts'
import { DURABLE, checkedArgument } from './log-functions.ts'
import type { Position } from './log-table.ts'
import { body } from './quoting.ts'

/** With this many marks, every second one of the older half is dropped. */
const MAX_MARKS = 2048
const MAX_STRETCHES = 256
/** Other processes may have applied this many more revisions of the lost history than this one. */
const UNSEEN_REVISIONS = REVISIONS_PER_EPOCH / 2

/** The state after an entry. */
interface Mark {
  readonly index: number
  readonly revision: number
  readonly wallTime: number
}

/** The epoch of the database's log that begins at `index`. */
interface Epoch {
  readonly epoch: number
  readonly index: number
}

/** The first and the last entry of an epoch that this process has received. */
interface Stretch {
  readonly epoch: number
  readonly first: number
  last: number
}

interface Start {
  readonly machine: Machine
  readonly entries: readonly CommittedEntry[]
  readonly position: Position
}

const BEGINNING: Mark = { index: 0, revision: 0, wallTime: 0 }

/** Remembers the revisions and times of applied entries: of all recent ones, and of fewer the older they are. */
export class SeenHistory {
  readonly #db: Database
  readonly #store: number
  #marks: Mark[] = [BEGINNING]
  readonly #stretches: Stretch[] = []

  /** @param start the state that the process has loaded, the entries after it, and the position of the last one. */
  constructor(db: Database, store: number, { machine, entries, position }: Start) {
    this.#db = db
    this.#store = store
    const epochsIn = ({ skippedRevisions = 0 }: CommittedEntry): number =>
      skippedRevisions / REVISIONS_PER_EPOCH
    let epoch = entries.reduce((later, entry) => later - epochsIn(entry), position.epoch)
    this.received({ index: machine.appliedIndex, epoch })
    for (const entry of entries) this.received({ index: entry.index, epoch: (epoch += epochsIn(entry)) })
    this.applied(machine)
  }

  /** Called for each entry, and for the position of a loaded snapshot. */
  received({ index, epoch }: Omit<Position, 'origin'>): void {
    const stretch = this.#stretches.at(-1)
    if (stretch?.epoch === epoch) stretch.last = index
    else if (this.#stretches.push({ epoch, first: index, last: index }) > MAX_STRETCHES)
      this.#stretches.shift()
  }

  applied({ appliedIndex: index, revision, wallTime }: Machine): void {
    if (index === this.#marks.at(-1)!.index) return
    this.#marks.push({ index, revision, wallTime })
    if (this.#marks.length === MAX_MARKS)
      this.#marks = this.#marks.filter((_, at) => at % 2 === 0 || at >= MAX_MARKS / 2)
  }

  /**
   * Called when the log lacks `position`. Resolves with the error that stops the node, once the store cannot issue a
   * revision again that this process has applied.
   *
   * @throws the errors of the database. It may then be called again.
   */
  async settleLoss(position: Position): Promise<ConcordError> {
    const epochs = await this.#epochs()
    if (epochs.length === 0) return replacedError(position)
    const firstIndex = this.#firstLostIndex(epochs, position)
    const kept = this.#marks.findLast(({ index }) => index < firstIndex)!
    const last = this.#marks.at(-1)!
    const keptEpoch = epochs.findLast(({ index }) => index <= kept.index)!.epoch
    const needed =
      keptEpoch + Math.ceil((last.revision - kept.revision + UNSEEN_REVISIONS) / REVISIONS_PER_EPOCH)
    if (epochs.at(-1)!.epoch < needed) await this.#raiseEpoch(needed)
    const first = this.#marks.find(({ index }) => index === firstIndex) ?? kept
    return lostError({
      index: position.index,
      entries: position.index - firstIndex + 1,
      keptRevision: kept.revision,
      revision: last.revision,
      fromMs: first.wallTime,
      untilMs: last.wallTime,
    })
  }

  /**
   * A server begins an epoch before it answers, so the histories part at the first epoch that contradicts what this process
   * has received. If it knows too little for that, because it has loaded a snapshot, the latest one is assumed.
   */
  #firstLostIndex(epochs: readonly Epoch[], position: Position): number {
    const begun = epochs.filter(({ index }) => index <= position.index)
    const isForeign = ({ epoch, index }: Epoch): boolean => {
      const own = this.#stretches.find(({ last }) => last >= index)!
      return own.first < index || (own.first === index ? own.epoch !== epoch : own.epoch < epoch)
    }
    return Math.max(1, (begun.find(isForeign) ?? begun.at(-1)!).index)
  }

  /** Oldest first. None if the store is gone, or the schema is another one. */
  #epochs(): Promise<Epoch[]> {
    const db = this.#db
    return db.query<Epoch>(
      `select epoch, idx as index from ${db.schema}.epochs join ${db.schema}.stores on id = store
      where store = ${checkedArgument(db, '$1::int8')} order by epoch`,
      [this.#store],
      { background: true },
    )
  }

  /**
   * Appends an empty entry with that epoch, unless the log has reached it: so a fleet appends one. Processes of every
   * version skip revisions when they apply it. It needs no function, which a role may lack the right to create.
   */
  async #raiseEpoch(epoch: number): Promise<void> {
    const db = this.#db
    const { schema: s } = db
    const block = `
      declare
        p_store int8 := ${checkedArgument(db, `${this.#store}::int8`)};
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

/** The `details` of the error, besides `reason`. If much was lost, `keptRevision` and `fromMs` may be too low. */
interface Loss {
  /** The last entry that this process has read. */
  readonly index: number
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
  const what = entries === 1 ? `entry ${index}` : `${entries} entries (${index - entries + 1} to ${index})`
  const revisions = revision > keptRevision ? `revisions ${keptRevision + 1} to ${revision}` : 'no revision'
  const [from, until] = [fromMs, untilMs].map((ms) => new Date(ms).toISOString())
  const time = fromMs === 0 ? `until ${until}` : `from ${from} to ${until}`
  const text = `the database has lost ${what} that this process has read, with ${revisions}, written ${time}: a standby that was behind was promoted, or a backup of the database was restored. Acknowledged writes are undone. Tokens that were revoked in that time are valid again: revoke them once more`
  return new ConcordError('DIVERGED', text, { details: { reason: 'history-lost', ...loss } })
}

/** No node starts again by itself after this error: it would create an empty store, without the tokens that protect it. */
function replacedError({ index }: Position): ConcordError {
  const text = `the database no longer has the store whose entry ${index} this process has read: the store was dropped or its schema replaced, or the database was restored to a time before it. Restart the process to continue with what the database has`
  return new ConcordError('DIVERGED', text, { details: { reason: 'store-replaced', index } })
}
