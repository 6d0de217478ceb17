/**
 * Stores the head of the hash chain, the anchor, in the key-value store. A log whose files were rewritten completely,
 * or truncated at the end of a line, still has a valid chain; only the comparison with its anchor shows the change. If
 * the log no longer contains the anchored entry, no new anchor is stored until an operator has accepted the loss.
 *
 * A restored backup of the store may bring back an older anchor. That one matches as well: the log still contains its
 * entry, or retention has removed it.
 */
import type { Context, Timer } from '../../../engine/plugin.ts'
import type { Head } from './chain.ts'
import { hasEntry, containsEnd } from '../reader/read-log.ts'
import type { LogEnd } from '../writer/writer-messages.ts'

/** Followed by the name of the node. */
export const ANCHORS = 'head/'

export interface StoredAnchor extends Head {
  /** Of the node that stored it; absent in the first format. */
  readonly incarnation?: string | undefined
}

export class Anchors {
  readonly #ctx: Context
  readonly #dir: string
  readonly #intervalMs: number
  readonly #end: () => Promise<LogEnd>
  readonly #sync: () => Promise<void>
  readonly #dropPredecessor: (() => Promise<void>) | undefined
  #timer: Timer | undefined
  #last: LogEnd | undefined
  #isBroken = false

  /**
   * @param end resolves with the current end of the log, once all pending entries are written.
   * @param sync resolves when the written entries are on disk.
   * @param dropPredecessor see `Succession.dropPredecessor`.
   */
  constructor(
    ctx: Context,
    dir: string,
    intervalMs: number,
    end: () => Promise<LogEnd>,
    sync: () => Promise<void>,
    dropPredecessor?: () => Promise<void>,
  ) {
    this.#dropPredecessor = dropPredecessor
    this.#ctx = ctx
    this.#dir = dir
    this.#intervalMs = intervalMs
    this.#end = end
    this.#sync = sync
  }

  /** Whether the log lacks the entry that the anchor names. */
  get isBroken(): boolean {
    return this.#isBroken
  }

  /** Sequence number of the entry that this run anchored last; undefined if it has not anchored any. */
  get lastSeq(): number | undefined {
    return this.#last?.head.seq
  }

  /** The stored anchor of this node; undefined if there is none. */
  async newest(): Promise<Head | undefined> {
    await this.#dropPredecessor?.()
    return this.#ctx.space.get<Head>(ANCHORS + this.#ctx.node.id)
  }

  /** Compares the log with the anchor of the previous run, then stores a new anchor at each interval. */
  async begin(): Promise<void> {
    if (this.#intervalMs === 0) return
    try {
      const anchor = await this.newest()
      if (anchor !== undefined && !(await hasEntry(this.#dir, anchor))) this.#reportMismatch(anchor)
      this.#schedule(() => this.#anchorAgain())
    } catch (error) {
      this.#logFailure(error)
      this.#schedule(() => this.begin())
    }
  }

  stop(): void {
    this.#ctx.clock.cancel(this.#timer)
  }

  /** Stores the current head, if it has changed and the log still contains the entry that was anchored last. */
  async anchor(): Promise<void> {
    const end = await this.#end()
    const last = this.#last
    if (!this.#isBroken && last !== undefined && !(await containsEnd(this.#dir, last)))
      this.#reportMismatch(last.head)
    const { seq, hash } = end.head
    if (this.#isBroken || seq === last?.head.seq) return
    // An anchor whose entry is lost in a power cut would look like tampering.
    await this.#sync()
    const { incarnation } = this.#ctx.node
    await this.#ctx.space.put(ANCHORS + this.#ctx.node.id, { seq, hash, ...(incarnation && { incarnation }) })
    this.#last = end
  }

  /** Accepts the log in its current state, and anchors it. */
  async accept(): Promise<void> {
    this.#isBroken = false
    this.#last = undefined
    await this.anchor()
  }

  #reportMismatch(anchor: Head): void {
    this.#isBroken = true
    this.#ctx.log.error({ anchor }, 'audit log entries were removed or replaced')
  }

  #schedule(run: () => Promise<void>): void {
    const { clock, signal } = this.#ctx
    if (!signal.aborted) this.#timer = clock.after(this.#intervalMs, () => void run())
  }

  async #anchorAgain(): Promise<void> {
    await this.anchor().catch((error: unknown) => this.#logFailure(error))
    this.#schedule(() => this.#anchorAgain())
  }

  #logFailure(error: unknown): void {
    if (!this.#ctx.signal.aborted)
      this.#ctx.log.warn({ err: error }, 'storing the anchor of the audit log failed')
  }
}
