/**
 * Detects that someone has cut entries off the audit log, or has rewritten the whole log.
 *
 * Each entry of the log contains the hash of the entry before it, so changing one entry breaks this chain. But a log
 * that was cut off at the end of a line, or rewritten with new hashes, still has a valid chain. So the node regularly
 * saves the head of the log (the sequence number and hash of its newest entry) outside of the log's files. A saved head
 * is called an anchor. If the anchor names entry 100 and the log ends at entry 90, entries were removed.
 *
 * An anchor has two possible places. A node with a data directory always keeps one in a file there (anchor-file.ts).
 * With the option `anchorMs`, it also keeps one in the replicated store, where it is harder to remove.
 *
 * Once the log lacks the anchored entry, the node stores no new anchor, because that would overwrite the evidence. It
 * continues when an operator has accepted the loss.
 *
 * Restoring a backup of the store may bring back an older anchor. That raises no false alarm: either the log still
 * contains that entry, or the entry was deleted with the oldest files, which `hasEntry` allows.
 */
import { ConcordError, LogThrottle, type Context, type Timer } from '../../../engine/plugin.ts'
import type { Head } from './chain.ts'
import { hasEntry, containsEnd } from '../reader/read-log.ts'
import type { LogEnd } from '../writer/writer-messages.ts'

/** The prefix of the anchors' keys in the plugin's own part of the store (`ctx.space`). The node's name follows. */
export const ANCHORS = 'head/'

export interface StoredAnchor extends Head {
  /**
   * The incarnation of the node that stored the anchor. That is an id which changes whenever the node starts without
   * its earlier data. The original format of anchors lacks this field.
   */
  readonly incarnation?: string | undefined
}

/** Where the anchor of one log is kept. */
export interface AnchorPlace {
  /** Resolves with undefined if there is no anchor. */
  read(): Promise<Head | undefined>
  write(head: Head): Promise<void>
}

/**
 * The place of this node's anchor in the store.
 *
 * @param dropPredecessor deletes the anchor of a predecessor with the same name, if this node has replaced that node
 *   and begun a new log (see succession.ts).
 */
export const placeInStore = (
  { space, node }: Pick<Context, 'space' | 'node'>,
  dropPredecessor: () => Promise<void>,
): AnchorPlace => ({
  async read(): Promise<Head | undefined> {
    await dropPredecessor()
    return space.get<Head>(ANCHORS + node.id)
  },
  async write({ seq, hash }: Head): Promise<void> {
    const { incarnation } = node
    await space.put(ANCHORS + node.id, { seq, hash, ...(incarnation && { incarnation }) })
  },
})

/** The log whose head is saved. */
export interface AnchoredLog {
  readonly dir: string
  /** Resolves with the end of the log, once all pending entries are written. Undefined if they cannot be written. */
  readonly end: () => Promise<LogEnd | undefined>
  /** Resolves when the written entries are on disk. */
  readonly sync: () => Promise<void>
}

/** Keeps the anchor in one place up to date. */
export class Anchors {
  readonly #ctx: Context
  readonly #log: AnchoredLog
  readonly #place: AnchorPlace
  readonly #intervalMs: number
  readonly #throttle: LogThrottle
  #timer: Timer | undefined
  /** The head that was anchored last since the node started, with the file and the offset at which its entry ends. */
  #last: LogEnd | undefined
  #isBroken = false
  /** Settles when all work so far has ended. Two writes at once could leave the older head in the place. */
  #working: Promise<void> = Promise.resolve()

  /** @param intervalMs the time between two anchors. With 0, none are saved. */
  constructor(ctx: Context, log: AnchoredLog, place: AnchorPlace, intervalMs: number) {
    this.#ctx = ctx
    this.#log = log
    this.#place = place
    this.#intervalMs = intervalMs
    this.#throttle = new LogThrottle(ctx.clock)
  }

  /** Whether the log lacks the entry that the anchor names. */
  get isBroken(): boolean {
    return this.#isBroken
  }

  /** Sequence number of the entry that was anchored last. Undefined if none was anchored since the node started. */
  get lastSeq(): number | undefined {
    return this.#last?.head.seq
  }

  /** The saved anchor; undefined if there is none. */
  newest(): Promise<Head | undefined> {
    return this.#place.read()
  }

  /** Saves an anchor now, and then at each interval. */
  async begin(): Promise<void> {
    if (this.#intervalMs === 0) return
    await this.#anchorOrWarn(this.#log)
    const { clock, signal } = this.#ctx
    if (!signal.aborted) this.#timer = clock.after(this.#intervalMs, () => void this.begin())
  }

  stop(): void {
    this.#ctx.clock.cancel(this.#timer)
  }

  /** Saves the last anchor of a log that has been closed, and is on disk up to `end`. Never rejects. */
  anchorClosed(end: LogEnd): Promise<void> {
    return this.#anchorOrWarn({ dir: this.#log.dir, end: async () => end, sync: async () => undefined })
  }

  /** Accepts the log in its current state, and anchors it. If saving is off, it only replaces an earlier anchor. */
  accept(): Promise<void> {
    return this.#afterOtherWork(async () => {
      const anchor = await this.#place.read()
      if (anchor === undefined && this.#intervalMs === 0) return
      const end = await this.#log.end()
      if (end === undefined)
        throw new ConcordError('NOT_READY', `the audit log in ${this.#log.dir} cannot be written`)
      await this.#save(this.#log, end)
      this.#isBroken = false
    })
  }

  /** Saves the current head, if it has changed and the log still contains the entry that was anchored last. */
  async #anchor(log: AnchoredLog): Promise<void> {
    if (this.#isBroken) return
    // A log that cannot be written is not judged, because its volume may only be missing for a while.
    const end = await log.end()
    if (end === undefined) return
    const anchor = await this.#missingAnchor()
    if (anchor !== undefined) {
      this.#isBroken = true
      this.#ctx.log.error({ anchor }, 'audit log entries were removed or replaced')
    } else if (end.head.seq !== this.#last?.head.seq) await this.#save(log, end)
  }

  /** Returns the newest anchor if the log lacks its entry. */
  async #missingAnchor(): Promise<Head | undefined> {
    const { dir } = this.#log
    const last = this.#last
    if (last !== undefined) return (await containsEnd(dir, last)) ? undefined : last.head
    const anchor = await this.#place.read()
    return anchor === undefined || (await hasEntry(dir, anchor)) ? undefined : anchor
  }

  async #save({ sync }: AnchoredLog, end: LogEnd): Promise<void> {
    // Flush the log to disk first. Otherwise a power cut could lose the entry but keep its anchor, which would look
    // like tampering.
    await sync()
    await this.#place.write(end.head)
    this.#last = end
  }

  async #anchorOrWarn(log: AnchoredLog): Promise<void> {
    try {
      await this.#afterOtherWork(() => this.#anchor(log))
    } catch (error) {
      if (!this.#ctx.signal.aborted && this.#throttle.add() > 0)
        this.#ctx.log.warn({ err: error }, 'storing the anchor of the audit log failed')
    }
  }

  #afterOtherWork(work: () => Promise<void>): Promise<void> {
    this.#working = this.#working.then(work, work)
    return this.#working
  }
}
