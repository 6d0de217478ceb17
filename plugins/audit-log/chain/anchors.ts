/**
 * Detects that someone has cut entries off the audit log, or has rewritten the whole log.
 *
 * Each entry of the log contains the hash of the entry before it, so changing one entry breaks this chain. But a log
 * that was cut off at the end of a line, or rewritten with new hashes, still has a valid chain. So the node regularly
 * saves the head of the log (the sequence number and hash of its newest entry) outside of the files, in the key-value
 * store. A saved head is called an anchor. If the anchor names entry 100 and the log ends at entry 90, entries were
 * removed. The option `anchorMs` sets the interval. It is 0 by default, which turns the regular saving off.
 *
 * Once the log lacks the anchored entry, the node stores no new anchor, because that would overwrite the evidence. It
 * continues when an operator has accepted the loss.
 *
 * Restoring a backup of the store may bring back an older anchor. That raises no false alarm: either the log still
 * contains that entry, or the entry was deleted with the oldest files, which `hasEntry` allows.
 */
import type { Context, Timer } from '../../../engine/plugin.ts'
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

export class Anchors {
  readonly #ctx: Context
  readonly #dir: string
  readonly #intervalMs: number
  readonly #end: () => Promise<LogEnd>
  readonly #sync: () => Promise<void>
  readonly #dropPredecessor: (() => Promise<void>) | undefined
  #timer: Timer | undefined
  /** The head that was anchored last since the node started, with the file and the offset at which its entry ends. */
  #last: LogEnd | undefined
  #isBroken = false

  /**
   * @param intervalMs the time between two anchors. With 0, `begin` does nothing.
   * @param end resolves with the current end of the log, once all pending entries are written.
   * @param sync resolves when the written entries are on disk.
   * @param dropPredecessor deletes the anchor of a predecessor with the same name, if this node has replaced that
   *   node and begun a new log (see succession.ts). It is awaited before the stored anchor is read.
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

  /** Sequence number of the entry that was anchored last. Undefined if none was anchored since the node started. */
  get lastSeq(): number | undefined {
    return this.#last?.head.seq
  }

  /** The stored anchor of this node; undefined if there is none. */
  async newest(): Promise<Head | undefined> {
    await this.#dropPredecessor?.()
    return this.#ctx.space.get<Head>(ANCHORS + this.#ctx.node.id)
  }

  /** Compares the log with the anchor from before the node started, then stores a new anchor at each interval. */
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
    // Flush the log to disk first. Otherwise a power cut could lose the entry but keep its anchor, which would look
    // like tampering.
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
