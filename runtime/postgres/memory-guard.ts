/**
 * Lets a process that is too small for the data fail by itself, so that it neither runs out of memory nor stops the
 * writes of the store's other processes.
 *
 * Every process holds all data, so each one normally keeps its writes within the lowest quota of all.
 * A script in a small container would then limit the whole application. So a process becomes a "guest" if, when it
 * joins, the others are clearly larger or the data is above its quota. The others ignore the quota of a guest. Once
 * neither reason holds any more, the process stops being a guest, and its quota protects it again.
 *
 * The data can outgrow a guest. Above its quota, a guest only refuses its own writes, like any full node. A process
 * stops, with `MEMORY_FULL`, only if its container or its heap cannot hold the data.
 */
import { getHeapStatistics } from 'node:v8'
import type { MemoryLimits } from '../../core/api/status.ts'
import { ConcordError } from '../../core/errors.ts'
import { type MemoryUse, addUse } from '../../core/machine/index.ts'
import { type MemberLimits, fromReport, lowestOf } from '../../engine/node/quota-limits.ts'
import { exceeds, inMiB, usedOf } from '../../engine/node/quota-reports.ts'

const MiB = 1024 * 1024
/** Limits are "clearly larger" above this factor. Equal containers can get slightly different limits. */
const CLEARLY_LARGER = 1.25
/** A full store may exceed its quota by the reserves of plugins, and by writes that several processes accept at once. */
const MARGIN = { share: 1 / 8, leastBytes: MiB } as const
/** The least margin above `capacityBytes`. In a small container, bursts of writes may exceed an eighth of that limit. */
const LEAST_HOST_MARGIN_BYTES = 32 * MiB
/** A container counts as full when the process takes this share of it. */
const FULL_CONTAINER_SHARE = 0.9
/** Above this share of its heap, V8 may end the process. */
const FULL_HEAP_SHARE = 0.8

const withMargin = (bytes: number, leastBytes: number = MARGIN.leastBytes): number =>
  bytes + Math.max(bytes * MARGIN.share, leastBytes)

/** The memory that the process takes. Linux cannot say that while the process is out of file descriptors. */
function residentBytes(): number {
  try {
    return process.memoryUsage.rss()
  } catch {
    return 0
  }
}

/** The sizes of the container or machine, and of the heap. */
interface ProcessMemory {
  readonly availableBytes: number
  readonly heapBytes: number
}

/** Another process, with the limits that it has reported. */
export interface OtherProcess extends MemberLimits {
  readonly isGuest: boolean
}

export class MemoryGuard {
  readonly #name: string
  readonly #limits: MemoryLimits
  readonly #process: ProcessMemory
  /** The most data that the container and the heap can hold. */
  readonly #ceiling: MemoryUse
  #role: 'starting' | 'guest' | 'regular' = 'starting'
  /** The memory limits at which the other nodes refuse writes. Undefined if no other node has the store open. */
  #limitsOfOthers: MemoryLimits | undefined

  constructor(name: string, limits: MemoryLimits, memoryOfProcess: ProcessMemory) {
    this.#name = name
    this.#limits = limits
    this.#process = memoryOfProcess
    this.#ceiling = {
      bytes: withMargin(limits.capacityBytes, LEAST_HOST_MARGIN_BYTES),
      heapBytes: withMargin(limits.heapQuotaBytes),
    }
  }

  get isGuest(): boolean {
    return this.#role === 'guest'
  }

  /** The limits of the larger processes, if this process is a guest beside them. */
  get limitsOfLarger(): MemoryLimits | undefined {
    return this.isGuest && this.#areOthersLargerBy(1) ? this.#limitsOfOthers : undefined
  }

  setOthers(others: readonly OtherProcess[]): void {
    this.#limitsOfOthers = writeLimitsOf(others)
  }

  /**
   * Decides whether this process is a guest. Called once, before the others learn of the process.
   *
   * @throws `MEMORY_FULL` - the data is too large already.
   */
  join(use: MemoryUse): void {
    this.#role = this.#hasReasonToBeGuest(use) ? 'guest' : 'regular'
    this.check(use)
  }

  /** Makes a guest a regular process if it has no more reason to be a guest. Returns whether it did. */
  promote(use: MemoryUse): boolean {
    if (!this.isGuest || this.#hasReasonToBeGuest(use)) return false
    this.#role = 'regular'
    return true
  }

  /** @throws `MEMORY_FULL` - this process cannot hold data of this size. */
  check(use: MemoryUse): void {
    if (this.#outgrowsHeap(use)) throw this.#tooSmall(use, 'heap')
    if (this.#outgrowsContainer(use)) throw this.#tooSmall(use, 'container')
  }

  /**
   * Like `check`, for the moments in which a restore holds the old data and the new. The process that began the restore
   * has checked that it fits into the limits in force, so only a guest with a smaller host needs to watch.
   */
  checkRestore(oldUse: MemoryUse, newUse: MemoryUse): void {
    const larger = this.limitsOfLarger
    if (larger === undefined) return
    const mayNotFit =
      larger.capacityBytes > this.#ceiling.bytes || larger.heapQuotaBytes > this.#ceiling.heapBytes
    if (mayNotFit) this.check(addUse({ ...oldUse }, newUse))
  }

  #hasReasonToBeGuest(use: MemoryUse): boolean {
    return this.#areOthersLargerBy(CLEARLY_LARGER) || exceeds(use, this.#limits)
  }

  #areOthersLargerBy(factor: number): boolean {
    if (this.#limitsOfOthers === undefined) return false
    const { quotaBytes, heapQuotaBytes } = this.#limitsOfOthers
    return (
      quotaBytes > this.#limits.quotaBytes * factor || heapQuotaBytes > this.#limits.heapQuotaBytes * factor
    )
  }

  #outgrowsHeap({ heapBytes }: MemoryUse): boolean {
    if (heapBytes <= this.#ceiling.heapBytes) return false
    if (this.#role !== 'starting') return true
    // A snapshot may hold keys that later entries of the log delete. So a start goes on while the heap really has room.
    return getHeapStatistics().used_heap_size > this.#process.heapBytes * FULL_HEAP_SHARE
  }

  #outgrowsContainer({ bytes }: MemoryUse): boolean {
    if (bytes > this.#ceiling.bytes) return true
    // The ceiling leaves nothing to the application. Data beyond the quota takes memory that the application may be
    // using, so measure what is really left.
    const isOutgrown = bytes > withMargin(this.#limits.quotaBytes) && this.limitsOfLarger !== undefined
    return isOutgrown && residentBytes() > this.#process.availableBytes * FULL_CONTAINER_SHARE
  }

  #tooSmall(use: MemoryUse, scarce: 'heap' | 'container'): ConcordError {
    const problem =
      scarce === 'heap'
        ? `keys and indexes take at least ${inMiB(use.heapBytes)} of its heap of ${inMiB(this.#process.heapBytes)}. Give the process a larger heap (--max-old-space-size)`
        : `the data takes at least ${inMiB(use.bytes)} of the ${inMiB(this.#process.availableBytes)} of its container or machine. Give the process more memory`
    const text =
      `this process is too small for the store, whose data it must hold: ${problem}, ` +
      'or use connect() to reach a larger process, because a client holds no data'
    return new ConcordError('MEMORY_FULL', text, {
      retryable: false,
      details: { member: this.#name, ...usedOf(use), ...this.#limits },
    })
  }
}

/**
 * Returns the memory limits at which these nodes refuse writes. These are the lowest limits of the nodes that are not
 * guests. If all are guests, they are the limits of the largest guest.
 */
function writeLimitsOf(processes: readonly OtherProcess[]): MemoryLimits | undefined {
  const bindingLimits = processes.flatMap(({ limits, isGuest }) => (isGuest ? [] : fromReport(limits)))
  if (bindingLimits.length > 0) return lowestOf(bindingLimits)
  const guestLimits = processes.map(({ limits }) => fromReport(limits))
  return guestLimits.sort((a, b) => b.quotaBytes - a.quotaBytes || b.heapQuotaBytes - a.heapQuotaBytes)[0]
}
