/**
 * Remembers how large the data was at the last measurement, and tells from that whether commands certainly fit into the
 * memory quota. Working out exactly what a command adds is costly, so memory-quota.ts does it only near the quota.
 */
import type { MemoryLimits } from '../../core/api/status.ts'
import { type Machine, type MemoryUse, memoryUse, noUse } from '../../core/machine/index.ts'

/**
 * Commands pass unexamined while they are smaller than the free memory divided by this factor. A command adds at most
 * about 16 times its size, so these commands take at most an eighth of what is free.
 */
const UNEXAMINED_FACTOR = 128
/**
 * What is added to `UNEXAMINED_FACTOR` for each index, and for a command with a request id. Both let a small command
 * take much memory. An array item of 3 bytes can get an index entry that repeats a key of 1024 bytes. A transaction of
 * 50 bytes can read 64 KiB, which the request table then keeps. With these factors, such commands take about 2 % of what
 * is free.
 */
const DERIVED_FACTOR = { index: 64, multiIndex: 16_384, requestId: 65_536 } as const

/** The old records of transactions may take this share of the quota even in a full store, whose transactions must go on. */
const OLD_RECORDS_RESERVE = 1 / 64

/** Only `measure` changes the fields, all at once. It does so in place, because it can run for every write. */
export class FreeMemory {
  /** The applied index of the state that was measured. Undefined before the first measurement. */
  #measuredAtIndex: number | undefined
  #use = noUse()
  #freeBytes = 0
  /** `UNEXAMINED_FACTOR`, raised for the present indexes. */
  #factor = UNEXAMINED_FACTOR

  /** The size of the data. */
  get use(): Readonly<MemoryUse> {
    return this.#use
  }

  /** What the data leaves free, under the quota that has fewer bytes left. Negative beyond that quota. */
  get bytes(): number {
    return this.#freeBytes
  }

  /** Also drops the snapshots of the oldest transactions, if their old records no longer fit beside the data. */
  measure(machine: Machine, limits: MemoryLimits): void {
    const { quotaBytes, heapQuotaBytes } = limits
    this.#use = memoryUse(machine)
    this.#measuredAtIndex = machine.appliedIndex
    this.#factor = UNEXAMINED_FACTOR
    for (const { definition } of machine.indexes.values())
      this.#factor += definition.multi ? DERIVED_FACTOR.multiIndex : DERIVED_FACTOR.index
    this.#freeBytes = Math.min(quotaBytes - this.#use.bytes, heapQuotaBytes - this.#use.heapBytes)
    shrinkOldRecords(machine, this.#use, limits)
  }

  /** Measures again if the machine has applied an entry since the last time. */
  catchUp(machine: Machine, limits: MemoryLimits): void {
    if (machine.appliedIndex !== this.#measuredAtIndex) this.measure(machine, limits)
  }

  /** Whether commands of this total size fit, whatever they contain. */
  certainlyFits(commandBytes: number, hasRequestId: boolean): boolean {
    const factor = hasRequestId ? this.#factor + DERIVED_FACTOR.requestId : this.#factor
    return commandBytes * factor < this.#freeBytes
  }
}

/**
 * The old records that a node keeps for open transactions get only the room that the data leaves under the quotas. So
 * an open transaction never causes a write to be refused.
 */
function shrinkOldRecords(machine: Machine, data: MemoryUse, limits: MemoryLimits): void {
  const { oldRecords } = machine.users
  const { quotaBytes, heapQuotaBytes } = limits
  const reserveBytes = Math.min(quotaBytes, heapQuotaBytes) * OLD_RECORDS_RESERVE
  while (oldRecords.bytes > reserveBytes) {
    const excessBytes = Math.max(
      data.bytes + oldRecords.bytes - quotaBytes,
      data.heapBytes + oldRecords.heapBytes - heapQuotaBytes,
    )
    if (excessBytes <= 0) return
    oldRecords.shrinkTo(Math.max(reserveBytes, oldRecords.bytes - excessBytes))
  }
}
