/**
 * The option `keep` preserves the last changes of each key under chosen prefixes. A `Copier` saves those changes for
 * one prefix, before the node forgets them.
 *
 * A node holds the recent changes of all keys in its "change log", ordered by revision (the store's counter of writes).
 * The log drops old changes, so a copier copies them into a replicated "table" (table.ts). There each key has an id and
 * a list of "versions", which are its states after each write, newest first. The table also has a "cursor" for the
 * prefix. The cursor `{ after: 100, through: 250 }` says that the changes 101 to 250 have been copied.
 *
 * Several members (nodes of the cluster) may copy the same prefix. They save one after the other, and the cursor tells
 * each what the others have done already.
 *
 * Saving may have to wait for the members that save first, or for a leader. The log could drop changes meanwhile, so
 * reading is separate from saving:
 *
 * 1. `#read` follows the log, and puts the versions into a queue in memory.
 * 2. `beginRound` sets the content of the queue aside as one "round", and starts a new queue.
 * 3. `save` writes the round and the cursor. If it fails, the round stays for the next attempt.
 *
 * kept-versions.ts decides when steps 2 and 3 happen.
 */
import { channelOfKey } from '../../../engine/helpers/message-keys.ts'
import {
  type ChangeBatch,
  type ChangeReading,
  ConcordError,
  type Context,
  encodeBody,
  type Revision,
} from '../../../engine/plugin.ts'
import { type Cursor, idOf, type Span, type VersionTable } from './table.ts'
import { merged, retained, totalWeightOf, type Version, versionsIn } from './versions.ts'

/** Reading pauses while the queue holds this many bytes. */
const QUEUE_BYTES = 8 * 1024 * 1024
/** Reading yields to the event loop after so many keys. */
const KEYS_PER_PASS = 512
/**
 * The cursor is normally written together with new versions, so it lags while no key under the prefix changes. A
 * starting member reads the log from the cursor on, so the cursor must not lag too far. It is therefore also written by
 * itself, when any of these limits is reached:
 *
 * - `revisions`: the cursor is this many revisions behind.
 * - `left`: the cursor's `changes.left()` is below this. That number falls from 1 to 0 as the log gets closer to
 *   dropping the changes after the cursor.
 * - `ms`: the cursor is this old. Without this renewal, cleanup.ts would in time take the prefix for abandoned.
 */
const CURSOR_DUE = { revisions: 20_000, left: 0.75, ms: 86_400_000 } as const
/** The largest share of the table that one value may take. A larger value would evict most others. */
const MAX_VALUE_SHARE = 1 / 4

export interface CopierOwner {
  /** Called when there is something to save. */
  wake(): void
  /** Called when some versions cannot be kept. */
  lost(reason: string): void
  /** Removes versions if the table exceeds its memory limit. */
  makeRoom(): Promise<void>
}

/** The versions that have been read up to a revision, by the id of their key. */
interface Round {
  readonly versions: Map<string, Version[]>
  readonly through: Revision
}

export class Copier {
  readonly prefix: string
  readonly #ctx: Context
  readonly #table: VersionTable
  readonly #count: number
  readonly #owner: CopierOwner
  #reading!: ChangeReading
  /** The changes of the last revision read that are not in the queue yet, as one batch for each key. */
  #rest: ChangeBatch[] = []
  /** Whether `#read` has stopped because the queue is full. `beginRound` restarts it after emptying the queue. */
  #isPaused = false
  /**
   * This copier has missed no change after this revision. Each saved change carries the number, so that a gap in a
   * key's history can be detected later (see `KeptChange` in versions.ts).
   */
  #seenAfter = 0
  /** All unsaved versions are newer than this revision. Valid only while `hasUnsaved` is true. */
  #savedThrough = 0
  /** The versions for the next round, by the id of their key. */
  #queue = new Map<string, Version[]>()
  #queuedBytes = 0
  #round: Round | undefined
  /** How many changes the log had recorded when the last round began. */
  #recorded = 0

  /** Begins to read. `count` is the number of changes to keep of each key. */
  constructor(ctx: Context, table: VersionTable, prefix: string, count: number, owner: CopierOwner) {
    this.prefix = prefix
    this.#ctx = ctx
    this.#table = table
    this.#count = count
    this.#owner = owner
    this.#open(table.restoredAt)
  }

  get hasUnsaved(): boolean {
    return this.#queue.size > 0 || (this.#round?.versions.size ?? 0) > 0
  }

  /**
   * Returns the range of revisions in which all changes of a key are saved. This is fresher than the cursor, which is
   * written only now and then. Unsaved versions of other keys do not shorten the range.
   */
  copiedOf(key: string): Span {
    const id = idOf(key)
    const isUnsaved = this.#queue.has(id) || this.#round?.versions.has(id) === true
    return { after: this.#seenAfter, through: isUnsaved ? this.#savedThrough : this.#position }
  }

  /** The revision up to which all changes have reached the queue. */
  get #position(): Revision {
    return this.#rest.length > 0 ? this.#rest[0]!.revision - 1 : this.#reading.position
  }

  /**
   * Opens a new reader of the log. Normally it continues from the cursor. If there is no cursor, or `after` is beyond
   * it, the reader starts at `after`, and the changes up to `after` count as missed.
   */
  #open(after: Revision): void {
    const cursor = this.#table.cursor(this.prefix)
    const start = cursor !== undefined && cursor.through >= after ? cursor : { after, through: after }
    const { changes, signal } = this.#ctx
    const former: ChangeReading | undefined = this.#reading
    this.#reading = changes.read({ after: start.through, prefix: this.prefix, signal })
    this.#seenAfter = start.after
    this.#rest = []
    void former?.return?.()
    this.#read()
  }

  /** Moves changes from the log to the queue until the queue is full. Calls itself again when the log has more. */
  readonly #read = (): void => {
    const reading = this.#reading
    try {
      for (let keys = 0; !(this.#isPaused = this.#queuedBytes >= QUEUE_BYTES);) {
        if (keys === KEYS_PER_PASS) return this.#ctx.clock.soon(this.#read)
        if (this.#rest.length > 0) {
          this.#enqueue(this.#rest.pop()!)
          keys++
          continue
        }
        const batch = reading.take()
        if (batch === undefined) return void reading.whenMore(this.#read)
        this.#rest = this.#byKey(batch)
      }
    } catch (error) {
      if (this.#ctx.signal.aborted || (ConcordError.is(error) && error.code === 'STOPPED')) return
      // - `COMPACTED`: the log no longer has the next changes, because of its size limit, a call of `compactHistory`,
      //   or a restore. Continue after that gap.
      // - Any other error: skip all changes that are in the log now, and continue after the newest one.
      const oldest = ConcordError.is(error) && error.code === 'COMPACTED' && error.details?.['oldest']
      const isGap = typeof oldest === 'number' && oldest > reading.position
      if (!isGap) this.#ctx.log.warn({ err: error }, 'keep: the change log could not be read')
      const { newest } = this.#ctx.changes.range
      if (isGap || newest > reading.position) this.#open(isGap ? oldest : newest)
    }
  }

  /** Splits a batch into one batch for each key under the prefix. Skips the special keys that carry `db.publish`. */
  #byKey({ revision, clusterTime, wallTime, changes: all }: ChangeBatch): ChangeBatch[] {
    const ownChanges = all.filter(({ key }) => key.startsWith(this.prefix) && channelOfKey(key) === undefined)
    // A touch renews a key's TTL, and leaves its value as it is. The log may record a touch without that value, which a
    // version needs. Such a touch is skipped, which leaves a gap in the key's history.
    const whole = ownChanges.filter(({ type, valueBytes }) => type !== 'touch' || valueBytes > 0)
    const groups = Map.groupBy(whole, ({ key }) => key).values()
    return Array.from(groups, (changes) => ({ revision, clusterTime, wallTime, changes }))
  }

  /** Adds the changes of one key to the queue. Only the last `#count` changes of the key stay queued. */
  #enqueue(batch: ChangeBatch): void {
    if (!this.hasUnsaved) this.#savedThrough = batch.revision - 1
    const id = idOf(batch.changes[0]!.key)
    const before = this.#queue.get(id) ?? []
    const after = retained(merged(before, versionsIn(batch, this.#seenAfter)), 0, this.#count)
    this.#queue.set(id, after)
    this.#queuedBytes += totalWeightOf(id, after) - totalWeightOf(id, before)
    this.#owner.wake()
  }

  /**
   * Sets the queue aside for `save`. If the last round has not been saved yet, that round stays instead. Returns
   * whether there is anything to save, which may be only the cursor.
   */
  beginRound(): boolean {
    const cursor = this.#table.cursor(this.prefix)
    // If another member has copied further than this one has read, jump ahead to the cursor. This node's log may lack
    // the changes in between for now, if the node has caught up by installing a snapshot of the data.
    if (cursor !== undefined && cursor.through > this.#position) this.#open(cursor.through)
    if (this.#round !== undefined) return true
    const { recorded } = this.#ctx.changes.range
    // Writing the cursor advances the store's revision, so the cursor is behind again at once. To avoid endless writes,
    // being behind counts only if the log has recorded a change of a key since the last round.
    const isDue = this.#isOld(cursor) || (recorded > this.#recorded && this.#isBehind(cursor))
    if (this.#queue.size === 0 && !isDue) return false
    this.#recorded = recorded
    this.#round = { versions: this.#queue, through: this.#position }
    this.#queue = new Map()
    this.#queuedBytes = 0
    if (this.#isPaused) this.#read()
    return true
  }

  #isOld(cursor: Cursor | undefined): boolean {
    return cursor !== undefined && this.#ctx.clock.wallMs() - cursor.time > CURSOR_DUE.ms
  }

  #isBehind(cursor: Cursor | undefined): boolean {
    const { changes } = this.#ctx
    const through = cursor?.through ?? 0
    const behind = this.#position - through
    return behind >= CURSOR_DUE.revisions || (behind > 0 && changes.left(through) < CURSOR_DUE.left)
  }

  /** Writes the round's versions that no other member has written. If a write fails, this can be called again. */
  async save(): Promise<void> {
    const round = this.#round
    if (round === undefined) return
    const maxBytes = this.#table.maxBytes * MAX_VALUE_SHARE
    this.#leaveOut(round, ({ bytes }) => bytes > maxBytes)
    try {
      await this.#write(round)
    } catch (error) {
      // The store refuses the copy of a value if `limits.valueBytes` has been lowered since the value was written. Drop
      // the versions whose value or metadata exceeds the new limit, so that the next attempt can succeed.
      const limit = ConcordError.is(error) && error.code === 'VALUE_TOO_LARGE' && error.details?.['maxBytes']
      if (typeof limit === 'number')
        this.#leaveOut(
          round,
          (version) =>
            Math.max(version.uncompressedBytes, encodeBody({ ...version, encoded: null }).length) > limit,
        )
      throw error
    }
    this.#round = undefined
    this.#savedThrough = round.through
  }

  /** Writes a round and the cursor. Skips a key if the cursor already covers the key's newest version. */
  #write({ versions, through }: Round): Promise<void> {
    const table = this.#table
    const copied = table.cursor(this.prefix)
    const isCopied = ({ revision }: Version): boolean =>
      copied !== undefined && copied.after < revision && revision <= copied.through
    const ids = [...versions].filter(([, [last]]) => last !== undefined && !isCopied(last)).map(([id]) => id)
    return table.update(
      {
        ids,
        // Merge the round's versions with the stored ones, and keep the last `#count` changes. If a backup has replaced
        // the table, at the revision `restoredAt`, first drop the round's changes from before that. The backup may be
        // of another store, to whose history they do not belong.
        versions: (id, stored) =>
          retained(merged(stored, retained(versions.get(id)!, table.restoredAt)), 0, this.#count),
        // Extend the cursor by the range that this copier has seen.
        cursor: () => {
          const cursor = table.cursor(this.prefix)
          const isDue = this.#isOld(cursor) || ((cursor?.through ?? 0) < through && this.#isBehind(cursor))
          // Leave the cursor alone if nothing needs writing, or if the whole round is from before a restore.
          if ((ids.length === 0 && !isDue) || through < table.restoredAt) return undefined
          const ownRange = { after: Math.min(this.#seenAfter, through), through }
          return [this.prefix, { ...joined(cursor ?? ownRange, ownRange), time: this.#ctx.clock.wallMs() }]
        },
      },
      () => this.#owner.makeRoom(),
    )
  }

  /**
   * Removes the versions that are too large from a round, and reports the loss. Raises `#seenAfter`, because this
   * copier has now missed those changes.
   */
  #leaveOut({ versions }: Round, isTooLarge: (version: Version) => boolean): void {
    for (const [id, ofKey] of versions) {
      const newest = ofKey.find(isTooLarge)
      if (newest === undefined) continue
      versions.set(
        id,
        retained(
          ofKey.filter((version) => !isTooLarge(version)),
          0,
        ),
      )
      this.#seenAfter = Math.max(this.#seenAfter, newest.revision)
      this.#owner.lost('a value was too large to keep')
    }
  }
}

/** Returns the union of two ranges of revisions if no gap lies between them, and otherwise the later range. */
function joined(a: Span, b: Span): Span {
  const [earlier, later] = a.through <= b.through ? [a, b] : [b, a]
  const after = later.after <= earlier.through ? Math.min(a.after, b.after) : later.after
  return { after, through: later.through }
}
