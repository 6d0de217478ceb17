/** Releases the memory that only idle readers keep: replaced states, and old versions of keys. */
import type { MemoryLimits } from '../../../core/api/types.ts'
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
 * When a restore, or a snapshot from the leader, replaces the state, all of the old one is kept for its open readers: idle
 * readers lose it after a while, and all of them do when the node has closed. A client may be working through a page
 * while it seems idle, so it loses the old state only when that does not fit into the memory quota beside the current one.
 */
export class OpenReaders {
  readonly #clock: Clock
  readonly #budget: Budget
  readonly #machine: () => Machine
  readonly #limits: MemoryLimits
  /** Readers of a replaced state, with the number of reads at the last check. */
  readonly #past = new Map<ViewReader, number>()
  #timer: Timer | undefined

  constructor(clock: Clock, budget: Budget, machine: () => Machine, limits: MemoryLimits) {
    this.#clock = clock
    this.#budget = budget
    this.#machine = machine
    this.#limits = limits
  }

  /** The state of the node has been replaced. */
  replaced(): void {
    for (const reader of this.#budget.readers) this.#past.set(reader, reader.reads)
    this.#wait()
  }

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
    const kept = this.#spacesThatFit()
    for (const [reader, reads] of this.#past) {
      if (reader.reads === reads && !kept.has(reader.pagedView?.space))
        dropReader(reader, { idleMs: IDLE_MS })
      if (this.#budget.readers.has(reader)) this.#past.set(reader, reader.reads)
      else this.#past.delete(reader)
    }
    this.#wait()
  }

  /** The replaced spaces that clients read, as far as the quota has room for them. */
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
 * Releases the old versions that a scan keeps when its reader does not continue, such as a query that was started manually
 * and abandoned. While no old versions are kept, because nothing has changed, a reader may take any time.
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

  /** The reader has requested something. */
  used(): void {
    this.#usedMs = this.#clock.monotonicMs()
    this.#view.used()
  }

  /** Starts waiting for the reader. */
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
