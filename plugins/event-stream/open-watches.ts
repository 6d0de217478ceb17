/**
 * Keeps a list of this node's open watches (streams of changes, from `db.watch`), to catch two problems early:
 *
 * - Faulty retries and reloading pages open more and more watches. So each caller may have only a limited number.
 * - A slow consumer can miss changes, and would notice only when it is too late. Watches read the node's "history", a
 *   log of recent changes that drops the oldest ones when it exceeds `retainBytes`. So a timer checks how close the
 *   slowest watch is to the end at which changes are dropped, and logs a warning.
 *
 * For example, if the history is limited to 100 MB and a watch has 85 MB still to read, 15 % of the history is "left"
 * as its safety margin. The margin can be larger while the unread changes are younger than `retainMs`, because the log
 * keeps such changes even beyond its size limit.
 *
 * The list also provides the numbers for `db.status()` and for metrics.
 */
import type { Clock, Context, Log, Revision, Timer } from '../../engine/plugin.ts'
import { tooManyWatches } from './errors.ts'

/** Interval between checks for slow watches, in milliseconds. */
const CHECK_MS = 5000
/** A warning is logged when less than this share of the history is left for the slowest watch. */
const LOW_SHARE = 0.2
/** Maximum number of prefixes in the statistics; all others are only in the total. */
const MAX_PREFIXES = 100

export interface OpenWatch {
  /** The caller, if a plugin such as auth identified it. */
  readonly actor: string | undefined
  readonly prefix: string
  /** The watch has read all changes up to this revision (the store's counter of writes). */
  readonly position: Revision
}

/** Statistics about the open watches of one node. */
export interface WatchStats {
  /** Number of open watches on this node, including those of other processes. */
  readonly watches: number
  /** Number of watches by key prefix, for the 100 prefixes with the most watches. */
  readonly byPrefix: Readonly<Record<string, number>>
  /**
   * The safety margin of the slowest watch, from 0 to 1. A node keeps changes only for a while, so a slow watch can
   * miss some. At 1, the watch is up to date, or there is no watch. At 0, the changes that it needs next are about to
   * be deleted, or already gone.
   */
  readonly historyLeft: number
}

/** Numbers about the watches of this node, for use in metrics. */
export interface WatchFigures {
  /**
   * How many changes the watches have delivered since the node started. Each key in a snapshot counts as one change.
   */
  readonly changes: number
  /** How many revisions the slowest watch is behind this node. It is 0 if there is no watch. */
  readonly lagRevisions: number
}

export interface OpenWatchesOptions {
  readonly changes: Context['changes']
  readonly clock: Clock
  readonly log: Log
  /** The most watches that one caller may have open. All callers without a token count as one caller. */
  readonly maxPerCaller: number
}

export class OpenWatches {
  readonly #options: OpenWatchesOptions
  readonly #open = new Set<OpenWatch>()
  readonly #byCaller = new Map<string, number>()
  /** The watches that have been warned about. `#check` removes a watch when it finds that the watch has recovered. */
  readonly #warned = new WeakSet<OpenWatch>()
  #timer: Timer
  /** How many changes the watches have delivered since the node started. The watches add to it themselves. */
  changes = 0

  constructor(options: OpenWatchesOptions) {
    this.#options = options
  }

  /** @throws `OVERLOADED` - the caller already has `maxPerCaller` open watches. The error names that limit. */
  add(watch: OpenWatch): void {
    const caller = callerOf(watch)
    const count = this.#byCaller.get(caller) ?? 0
    if (count >= this.#options.maxPerCaller) throw tooManyWatches(caller, count)
    this.#byCaller.set(caller, count + 1)
    this.#open.add(watch)
    if (this.#open.size === 1) this.#scheduleCheck()
  }

  /** A second call has no effect. */
  remove(watch: OpenWatch): void {
    if (!this.#open.delete(watch)) return
    const caller = callerOf(watch)
    const left = this.#byCaller.get(caller)! - 1
    if (left === 0) this.#byCaller.delete(caller)
    else this.#byCaller.set(caller, left)
    if (this.#open.size === 0) this.#options.clock.cancel(this.#timer)
  }

  get stats(): WatchStats {
    const prefixes = new Map<string, number>()
    for (const { prefix } of this.#open) prefixes.set(prefix, (prefixes.get(prefix) ?? 0) + 1)
    const most = [...prefixes].sort(([, one], [, other]) => other - one).slice(0, MAX_PREFIXES)
    const slowest = this.#slowest()
    return {
      watches: this.#open.size,
      byPrefix: Object.fromEntries(most),
      historyLeft: slowest === undefined ? 1 : this.#options.changes.left(slowest.position),
    }
  }

  get figures(): WatchFigures {
    const { newest } = this.#options.changes.range
    const behind = newest - (this.#slowest()?.position ?? newest)
    return { changes: this.changes, lagRevisions: Math.max(0, behind) }
  }

  #slowest(): OpenWatch | undefined {
    let slowest: OpenWatch | undefined
    for (const watch of this.#open)
      if (slowest === undefined || watch.position < slowest.position) slowest = watch
    return slowest
  }

  #scheduleCheck(): void {
    this.#timer = this.#options.clock.after(CHECK_MS, () => {
      this.#scheduleCheck()
      this.#check()
    })
  }

  /**
   * Warns if the slowest watch is close to missing changes. Warns of the same watch again only after it has recovered.
   */
  #check(): void {
    const { changes, log } = this.#options
    const slowest = this.#slowest()!
    const historyLeft = changes.left(slowest.position)
    if (historyLeft >= LOW_SHARE) return void this.#warned.delete(slowest)
    if (this.#warned.has(slowest)) return
    this.#warned.add(slowest)
    const { prefix, position } = slowest
    const facts = { prefix, caller: callerOf(slowest), after: position, historyLeft: round(historyLeft) }
    log.warn(
      facts,
      `a watch is falling behind: only ${Math.round(historyLeft * 100)} % of the change history is left before it misses changes; retainBytes and retainMs set how much is kept`,
    )
  }
}

const callerOf = ({ actor }: OpenWatch): string => actor ?? 'all callers without a token'

const round = (share: number): number => Math.round(share * 1000) / 1000
