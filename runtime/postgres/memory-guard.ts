/**
 * Lets a process that is too small for the data fail by itself, so that it neither runs out of memory nor stops the
 * writes of the store's other processes.
 *
 * Every process holds all data, so each one normally keeps its writes within the lowest quota of all.
 * A script in a small container would then limit the whole application. So a process becomes a "guest" if, when it
 * joins, its quota is below the quota in force, or below the size of the data. The others ignore the quota of a guest.
 * A guest stays one until it closes, so it does not limit an application that restarts either.
 *
 * The data can then outgrow a guest, which stops with `MEMORY_FULL` at one of two ceilings:
 *
 * - Its quota plus a margin, but only beside a process that may write that much. So equal processes that are above
 *   their quota still open, and can delete keys.
 * - What its container and its heap can hold. This ceiling applies to every process, also while it starts. The quota
 *   does not apply during the start, because a snapshot may hold keys that later entries of the log delete.
 *
 * For example, an application has a quota of 250 MiB, and a script has 64 MiB. With 100 MiB of data, the script cannot
 * open the store. With 10 MiB it opens as a guest, and stops if the data passes 72 MiB.
 */
import type { MemoryLimits } from '../../core/api/status.ts'
import { ConcordError } from '../../core/errors.ts'
import { type MemoryUse, addUse } from '../../core/machine/index.ts'
import { type MemberLimits, fromReport, lowestOf } from '../../engine/node/quota-limits.ts'
import { describeMemory, exceeds, moreRoomFor, usedOf } from '../../engine/node/quota-reports.ts'

const MiB = 1024 * 1024
/** A full store may exceed its quota by the reserves of plugins, and by writes that several processes accept at once. */
const MARGIN = { share: 1 / 8, leastBytes: MiB } as const
/** The least margin above `capacityBytes`. In a small container, bursts of writes may exceed an eighth of that limit. */
const LEAST_HOST_MARGIN_BYTES = 32 * MiB

const withMargin = (bytes: number, leastBytes: number = MARGIN.leastBytes): number =>
  bytes + Math.max(bytes * MARGIN.share, leastBytes)

/** Another process, with the limits that it has reported. */
export interface OtherProcess extends MemberLimits {
  readonly isGuest: boolean
}

export class MemoryGuard {
  readonly #name: string
  readonly #limits: MemoryLimits
  /** The ceiling by the container and the heap. */
  readonly #hostCeiling: MemoryUse
  /** The ceiling by the quota. Only a guest has one. */
  #guestCeilingBytes: number | undefined
  /** The limits up to which the other processes may write. Undefined unless they are higher than this process's. */
  #higherLimits: MemoryLimits | undefined

  constructor(name: string, limits: MemoryLimits) {
    this.#name = name
    this.#limits = limits
    this.#hostCeiling = {
      bytes: withMargin(limits.capacityBytes, LEAST_HOST_MARGIN_BYTES),
      heapBytes: withMargin(limits.heapQuotaBytes),
    }
  }

  get isGuest(): boolean {
    return this.#guestCeilingBytes !== undefined
  }

  /** The limits of the larger processes, if this process is a guest beside them. */
  get limitsOfLarger(): MemoryLimits | undefined {
    return this.isGuest ? this.#higherLimits : undefined
  }

  /** Takes the limits of the other live processes. */
  setOthers(others: readonly OtherProcess[]): void {
    const limits = writeLimitsOf(others)
    const isHigher =
      limits !== undefined &&
      (limits.quotaBytes > this.#limits.quotaBytes || limits.heapQuotaBytes > this.#limits.heapQuotaBytes)
    this.#higherLimits = isHigher ? limits : undefined
  }

  /**
   * Decides whether this process is a guest. Called once, before the others learn of the process.
   *
   * @throws `MEMORY_FULL` - the data is too large already.
   */
  join(use: MemoryUse): void {
    if (this.#higherLimits === undefined && !exceeds(use, this.#limits)) return
    const { quotaBytes } = this.#limits
    this.#checkQuota(use, withMargin(quotaBytes))
    // If equal processes have opened far above their quota, a larger one that only deletes keys must not stop them.
    this.#guestCeilingBytes = withMargin(Math.max(quotaBytes, use.bytes))
  }

  /** @throws `MEMORY_FULL` - data of this size is above a ceiling. */
  check(use: MemoryUse): void {
    if (this.#guestCeilingBytes !== undefined) this.#checkQuota(use, this.#guestCeilingBytes)
    this.#checkHost(use)
  }

  /**
   * Like `check`, for the moments in which a restore holds the old data and the new. The process that began the restore
   * has checked that it fits into the limits in force, so only a guest with a smaller host needs to watch.
   */
  checkRestore(oldUse: MemoryUse, newUse: MemoryUse): void {
    const larger = this.limitsOfLarger
    if (larger === undefined) return
    const mayNotFit = this.#exceedsHost({ bytes: larger.capacityBytes, heapBytes: larger.heapQuotaBytes })
    if (mayNotFit) this.#checkHost(addUse({ ...oldUse }, newUse))
  }

  #checkQuota(use: MemoryUse, ceilingBytes: number): void {
    const isBesideLarger = this.#higherLimits !== undefined && this.#higherLimits.quotaBytes > ceilingBytes
    if (isBesideLarger && use.bytes > ceilingBytes) throw this.#tooSmall(use)
  }

  #checkHost(use: MemoryUse): void {
    if (this.#exceedsHost(use)) throw this.#tooSmall(use)
  }

  #exceedsHost({ bytes, heapBytes }: MemoryUse): boolean {
    return bytes > this.#hostCeiling.bytes || heapBytes > this.#hostCeiling.heapBytes
  }

  #tooSmall(use: MemoryUse): ConcordError {
    const details = { ...usedOf(use), ...this.#limits }
    const status = { ...details, limitedBy: this.#name }
    const text =
      `this process is too small for the store, whose data it must hold: the data takes at least ${describeMemory(status)}. ` +
      `Give the process ${moreRoomFor(status)}, or use connect() to reach a larger process, because a client holds no data`
    return new ConcordError('MEMORY_FULL', text, {
      retryable: false,
      details: { member: this.#name, ...details },
    })
  }
}

/** The limits up to which these processes may write: the lowest that apply to all, or else those of the largest guest. */
function writeLimitsOf(processes: readonly OtherProcess[]): MemoryLimits | undefined {
  const bindingLimits = processes.flatMap(({ limits, isGuest }) => (isGuest ? [] : fromReport(limits)))
  if (bindingLimits.length > 0) return lowestOf(bindingLimits)
  const guestLimits = processes.map(({ limits }) => fromReport(limits))
  return guestLimits.sort((a, b) => b.quotaBytes - a.quotaBytes || b.heapQuotaBytes - a.heapQuotaBytes)[0]
}
