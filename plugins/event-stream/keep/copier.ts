/**
 * Copies the changes of one prefix from the change log into the table. Reading is separate from saving, so that versions which
 * wait for their turn, or for a leader, are safe from the retention of the log.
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

/** Reading pauses while this much waits to be saved. */
const QUEUE_BYTES = 8 * 1024 * 1024
/** Reading yields to the event loop after so many keys. */
const KEYS_PER_TURN = 512
/**
 * When the cursor is written although only other keys change: when it is `revisions` behind, when `changes.left` of it falls
 * below `left`, or when it is `ms` old.
 */
const CURSOR_DUE = { revisions: 20_000, left: 0.75, ms: 86_400_000 } as const
/** The largest share of the table that one value may take. A larger value would evict most others. */
const MAX_VALUE_SHARE = 1 / 4

export interface CopierOwner {
  /** Called when there is something to save. */
  wake(): void
  /** Called when some versions cannot be kept. */
  lost(reason: string): void
  /** Brings the table within its bound. */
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
  /** The keys of the last batch that are not in the queue yet. */
  #rest: ChangeBatch[] = []
  /** Whether reading has paused at a full queue. The reader does not call `#read` then, so the next round must. */
  #isPaused = false
  /** The revision after which this copier has missed no change. */
  #seenAfter = 0
  #savedThrough = 0
  #queue = new Map<string, Version[]>()
  #queuedBytes = 0
  #round: Round | undefined
  /** `range.recorded` when the last round began. */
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
   * Returns the span in which all changes of a key are saved. It is fresher than the cursor, which is written only now and then.
   * Unsaved versions of other keys do not shorten it.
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

  /** Reads from the cursor on, or from `after` if that is later. */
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

  readonly #read = (): void => {
    const reading = this.#reading
    try {
      for (let keys = 0; !(this.#isPaused = this.#queuedBytes >= QUEUE_BYTES);) {
        if (keys === KEYS_PER_TURN) return this.#ctx.clock.soon(this.#read)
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
      // Retention, a compaction or a restore has made a gap. After any other error the rest of the log is unreadable.
      const oldest = ConcordError.is(error) && error.code === 'COMPACTED' && error.details?.['oldest']
      const isGap = typeof oldest === 'number' && oldest > reading.position
      if (!isGap) this.#ctx.log.warn({ err: error }, 'keep: the change log could not be read')
      const { newest } = this.#ctx.changes.range
      if (isGap || newest > reading.position) this.#open(isGap ? oldest : newest)
    }
  }

  /** Splits a batch into one for each kept key. */
  #byKey({ revision, clusterTime, wallTime, changes: all }: ChangeBatch): ChangeBatch[] {
    const own = all.filter(({ key }) => key.startsWith(this.prefix) && channelOfKey(key) === undefined)
    // A touch whose value the change log has omitted cannot become a version. It leaves a gap in its key's history.
    const whole = own.filter(({ type, valueBytes }) => type !== 'touch' || valueBytes > 0)
    const groups = Map.groupBy(whole, ({ key }) => key).values()
    return Array.from(groups, (changes) => ({ revision, clusterTime, wallTime, changes }))
  }

  /** @param batch the changes of one key. */
  #enqueue(batch: ChangeBatch): void {
    if (!this.hasUnsaved) this.#savedThrough = batch.revision - 1
    const id = idOf(batch.changes[0]!.key)
    const before = this.#queue.get(id) ?? []
    const after = retained(merged(before, versionsIn(batch, this.#seenAfter)), 0, this.#count)
    this.#queue.set(id, after)
    this.#queuedBytes += totalWeightOf(id, after) - totalWeightOf(id, before)
    this.#owner.wake()
  }

  /** Sets aside what `save` will write, unless the last round has failed. Returns whether there is anything. */
  beginRound(): boolean {
    const cursor = this.#table.cursor(this.prefix)
    // This node may be waiting for changes that a snapshot has skipped, and that another member has copied.
    if (cursor !== undefined && cursor.through > this.#position) this.#open(cursor.through)
    if (this.#round !== undefined) return true
    const { recorded } = this.#ctx.changes.range
    // Writing a cursor takes a revision, which must not make the next write of it due.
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

  /** Writes the versions of the round that no other member has written. Rejects like a write, and can then be repeated. */
  async save(): Promise<void> {
    const round = this.#round
    if (round === undefined) return
    const maxBytes = this.#table.maxBytes * MAX_VALUE_SHARE
    this.#leaveOut(round, ({ bytes }) => bytes > maxBytes)
    try {
      await this.#write(round)
    } catch (error) {
      // `limits.valueBytes` has been lowered since a value was written. The next attempt goes on without it.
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

  #write({ versions, through }: Round): Promise<void> {
    const table = this.#table
    const copied = table.cursor(this.prefix)
    const isCopied = ({ revision }: Version): boolean =>
      copied !== undefined && copied.after < revision && revision <= copied.through
    const ids = [...versions].filter(([, [last]]) => last !== undefined && !isCopied(last)).map(([id]) => id)
    return table.update(
      {
        ids,
        // The revisions before a restore may be those of another store.
        versions: (id, stored) =>
          retained(merged(stored, retained(versions.get(id)!, table.restoredAt)), 0, this.#count),
        cursor: () => {
          const cursor = table.cursor(this.prefix)
          const isDue = this.#isOld(cursor) || ((cursor?.through ?? 0) < through && this.#isBehind(cursor))
          if ((ids.length === 0 && !isDue) || through < table.restoredAt) return undefined
          const own = { after: Math.min(this.#seenAfter, through), through }
          return [this.prefix, { ...joined(cursor ?? own, own), time: this.#ctx.clock.wallMs() }]
        },
      },
      () => this.#owner.makeRoom(),
    )
  }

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

/** Returns the union of two spans if they touch, and otherwise the later one. */
function joined(a: Span, b: Span): Span {
  const [earlier, later] = a.through <= b.through ? [a, b] : [b, a]
  const after = later.after <= earlier.through ? Math.min(a.after, b.after) : later.after
  return { after, through: later.through }
}
