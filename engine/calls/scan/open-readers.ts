/**
 * Frees the memory that readers hold when they have stopped reading.
 *
 * A reader, such as an iterator or a scan, sees the store as it was when the reader began. It reads through a view,
 * which keeps old data in memory for it. If an application abandons the reader without closing it, that data would
 * stay. There are two cases:
 *
 * - The node's whole state has been replaced, and the view keeps the old state alive. `OpenReaders` handles this.
 * - Keys have changed, and the view keeps their old versions. `IdleRelease` handles this for a scan.
 *
 * Both drop a reader that has been idle for at least `IDLE_MS`. Its next read then throws `SNAPSHOT_TOO_OLD`.
 */
import type { MemoryLimits } from '../../../core/api/status.ts'
import {
  type Budget,
  type Keyspace,
  type Machine,
  type ViewReader,
  type View,
  addUse,
  dropReader,
  memoryUse,
  memoryUseOfSpace,
} from '../../../core/machine/index.ts'
import type { ReplicatedLog } from '../../node/replicated-log.ts'
import type { Clock, Timer } from '../../ports.ts'

const IDLE_MS = 60_000

/**
 * Drops the idle readers of an old state, after a restore or a snapshot from the leader has replaced that state.
 *
 * A client in another process is treated more leniently. It gets its records in pages, and seems idle while it works
 * through a page. Its reader, which has a `pagedView`, may stay as long as the old and the current state together fit
 * into the memory quota.
 */
export class OpenReaders {
  readonly #clock: Clock
  /** The memory limit that the node's readers share. It also lists the open readers. */
  readonly #budget: Budget
  readonly #machine: () => Machine
  readonly #limits: MemoryLimits
  /**
   * The readers of a replaced state, each with its count of reads at the last check. If the count has not risen by the
   * next check, the reader is idle.
   */
  readonly #past = new Map<ViewReader, number>()
  #timer: Timer | undefined

  constructor(clock: Clock, budget: Budget, machine: () => Machine, limits: MemoryLimits) {
    this.#clock = clock
    this.#budget = budget
    this.#machine = machine
    this.#limits = limits
  }

  /** Call this when the node's state has been replaced. All readers that are open now read an old state. */
  replaced(): void {
    for (const reader of this.#budget.readers) this.#past.set(reader, reader.reads)
    this.#wait()
  }

  /** Drops all readers, idle or not, because the node has closed. */
  close(): void {
    this.#clock.cancel(this.#timer)
    this.#past.clear()
    for (const reader of this.#budget.readers) dropReader(reader, 'closed')
  }

  #wait(): void {
    this.#clock.cancel(this.#timer)
    if (this.#past.size > 0) this.#timer = this.#clock.after(IDLE_MS, () => this.#dropIdle())
  }

  #dropIdle(): void {
    const keptSpaces = this.#spacesThatFit()
    for (const [reader, reads] of this.#past) {
      if (reader.reads === reads && !keptSpaces.has(reader.pagedView?.space))
        dropReader(reader, { idleMs: IDLE_MS })
      if (this.#budget.readers.has(reader)) this.#past.set(reader, reader.reads)
      else this.#past.delete(reader)
    }
    this.#wait()
  }

  /**
   * Returns the old keyspaces (sets of keys with their values) that may stay because clients read them in pages. They
   * are taken one by one, and a keyspace is left out if it would bring the total use above the memory quota.
   */
  #spacesThatFit(): Set<Keyspace | undefined> {
    const spaces = new Set<Keyspace | undefined>()
    let use = memoryUse(this.#machine())
    for (const { pagedView } of this.#past.keys()) {
      const space = pagedView?.space
      if (space === undefined || spaces.has(space)) continue
      const withSpace = addUse({ ...use }, memoryUseOfSpace(space))
      if (withSpace.bytes > this.#limits.quotaBytes || withSpace.heapBytes > this.#limits.heapQuotaBytes)
        continue
      spaces.add(space)
      use = withSpace
    }
    return spaces
  }
}

/**
 * Drops the view of a scan whose reader does not ask for the next page, such as a query that was iterated by hand and
 * then abandoned. This frees the old versions of keys that the view keeps. While the view keeps no old versions, the
 * reader may take any time.
 */
export class IdleRelease {
  readonly #clock: Clock
  readonly #view: View
  readonly #log: Pick<ReplicatedLog, 'isStopped'>
  #usedMs = 0
  #timer: Timer | undefined

  constructor(clock: Clock, view: View, log: Pick<ReplicatedLog, 'isStopped'>) {
    this.#clock = clock
    this.#view = view
    this.#log = log
    view.whenClosed(() => this.stop())
  }

  /** Notes that the reader is active, so that its idle time begins again. */
  used(): void {
    this.#usedMs = this.#clock.monotonicMs()
    this.#view.used()
  }

  /** Starts the timer. Call this when a page is handed to the reader, and `stop` when the reader asks for the next. */
  start(): void {
    this.used()
    this.#wait(IDLE_MS)
  }

  stop(): void {
    this.#clock.cancel(this.#timer)
  }

  #wait(ms: number): void {
    this.#timer = this.#clock.after(ms, () => {
      if (this.#log.isStopped || !this.#view.isHeld) return
      const leftMs = this.#usedMs + IDLE_MS - this.#clock.monotonicMs()
      if (leftMs > 0) this.#wait(leftMs)
      else if (this.#view.heldBytes === 0) this.#wait(IDLE_MS)
      else this.#view.abandon(IDLE_MS)
    })
  }
}
