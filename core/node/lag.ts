/**
 * Detects that a node has fallen behind its log, in rounds: a round ends when the node has stored what it lacked when the round
 * began. A node lags from a round that lasts too long until one that is short, or until it lacks nothing.
 *
 * Members measure themselves against what is committed. A quorum always has that, so neither a burst nor a slow disk that
 * all of them share makes all of them lag. Entries that are stored but wait for a restore do not count, for the same reason.
 */
import type { Ticker } from './ticker.ts'

/** The default deadline of a call: beyond it, the calls of this node time out. */
const LAGGING_MS = 5000
/** Well below `LAGGING_MS`, so that a slow node does not enter and leave its load balancer all the time. */
const RECOVERED_MS = 2000

interface LaggingNode {
  readonly ticker: Pick<Ticker, 'stalledMsSince'>
  nowMs(): number
}

export class Lag {
  readonly #node: LaggingNode
  /** Undefined while the node lacks nothing. */
  #round: { readonly index: number; readonly sinceMs: number } | undefined
  #awaited: string | undefined

  constructor(node: LaggingNode) {
    this.#node = node
  }

  /** While the node lags: the text for `waitsFor`. */
  get awaited(): string | undefined {
    return this.#awaited
  }

  /**
   * Called at every tick, with the last index that the node has stored, and the last that it should have.
   *
   * @param source what has yet to deliver or store the entries between them.
   */
  measure(storedIndex: number, dueIndex: number, source: string): void {
    if (storedIndex >= dueIndex) {
      this.#round = undefined
      this.#awaited = undefined
      return
    }
    const nowMs = this.#node.nowMs()
    const { index, sinceMs } = (this.#round ??= { index: dueIndex, sinceMs: nowMs })
    // After a stall, the end of a write may be waiting to be read.
    const durationMs = nowMs - sinceMs - this.#node.ticker.stalledMsSince(sinceMs)
    if (durationMs > LAGGING_MS)
      this.#awaited = `${source}: it has been behind the log for ${Math.floor(durationMs / 1000)} s`
    if (storedIndex < index) return
    if (durationMs <= RECOVERED_MS) this.#awaited = undefined
    this.#round = { index: dueIndex, sinceMs: nowMs }
  }
}
