/**
 * Measures the "backlog": the applied log that no snapshot covers yet. A restart replays all of it, so its
 * size has two bounds:
 *
 * - At the "threshold", which is the option `snapshot.logBytes`, a snapshot is due.
 * - At the "limit", a multiple of the threshold, new writes are refused.
 *
 * In a large store, log-growth.ts allows the log an "extension", which raises both bounds.
 */
import { mayLogGrow } from './log-growth.ts'
import type { NodeLimits, NodeState } from './node-state.ts'
import type { EntryWork, RecoveryCost } from './recovery-cost.ts'

/** The range of the limit, in multiples of the threshold. It is higher if the process has more memory to spare. */
const FAR_BEHIND = { least: 2, most: 8 }
/** The log is extended in steps of this share of `snapshot.logBytes`, so that few entries pay for the decision. */
const EXTENSION_STEP_SHARE = 1 / 16

export type BacklogLimits = Pick<NodeLimits, 'snapshotLogBytes' | 'mayExtendLog'>

export class LogBacklog {
  /** Estimates the time to replay the backlog. */
  readonly cost: RecoveryCost
  readonly thresholdBytes: number
  readonly #mayExtend: boolean
  readonly #node: Pick<NodeState, 'machine' | 'memory'>
  /** Only a snapshot takes the extension back, so that writes are not suddenly refused if a quota falls. */
  #extensionBytes = 0

  constructor(cost: RecoveryCost, limits: BacklogLimits, node: Pick<NodeState, 'machine' | 'memory'>) {
    this.cost = cost
    this.thresholdBytes = limits.snapshotLogBytes
    this.#mayExtend = limits.mayExtendLog ?? false
    this.#node = node
  }

  /** Adds an applied entry. */
  count(index: number, work: EntryWork): void {
    const wasShort = !this.hasReachedThreshold
    this.cost.count(index, work)
    if (wasShort) this.#extendIfAllowed()
  }

  /** Removes the entries up to `index`, which a snapshot covers. See `RecoveryCost.coverThrough`. */
  coverThrough(index: number, keptUs: number): number {
    const keepAfter = this.cost.coverThrough(index, keptUs)
    this.#extensionBytes = 0
    // The entries that arrived while the snapshot was written may already exceed the threshold.
    this.#extendIfAllowed()
    return keepAfter
  }

  get hasReachedThreshold(): boolean {
    return this.#countedBytes >= this.thresholdBytes
  }

  /** @param spareBytes the memory that the data leaves free. */
  isOverLimit(spareBytes: number): boolean {
    return this.#countedBytes > this.#limitBytes(spareBytes)
  }

  /** The share of the limit that the backlog takes together with `queuedBytes`. It is 0 below the threshold. */
  shareOfLimit(spareBytes: number, queuedBytes: number): number {
    const bytes = this.#countedBytes + queuedBytes
    return bytes < this.thresholdBytes ? 0 : bytes / this.#limitBytes(spareBytes)
  }

  /** The size of the log above which writes are refused. */
  extendedLimitBytes(spareBytes: number): number {
    return Math.floor(this.#limitBytes(spareBytes) + this.#extensionBytes)
  }

  /** The size of the backlog, less the extension. */
  get #countedBytes(): number {
    return this.cost.logBytes - this.#extensionBytes
  }

  #limitBytes(spareBytes: number): number {
    // The log may use only half of the spare memory, because the memory of dropped entries is freed late.
    const mostBytes = Math.min(this.thresholdBytes * FAR_BEHIND.most, spareBytes / 2)
    return Math.max(this.thresholdBytes * FAR_BEHIND.least, mostBytes)
  }

  #extendIfAllowed(): void {
    const excessBytes = this.#countedBytes - this.thresholdBytes
    if (!this.#mayExtend || excessBytes < 0 || !mayLogGrow(this.cost, this.#node)) return
    this.#extensionBytes += excessBytes + this.thresholdBytes * EXTENSION_STEP_SHARE
  }
}
