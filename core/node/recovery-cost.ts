/**
 * Estimates how long a recovery takes: loading a snapshot of the present data, and replaying a part of the log. The estimates
 * depend only on counts, so they are the same on a busy machine, in a simulation, and in all processes of a store.
 *
 * The prices are CPU times in µs on one core of a small server; only their ratios need to hold on another machine.
 */
import { type Machine, memoryUse } from '../machine/index.ts'

const ENTRY_US = 10
const COMMAND_US = 0.5
const CHANGE_US = 0.7
/** Decodes the command and the values, runs the plugin's code, and encodes what it stores. */
const SLICE_CALL_US = 10
const LOADED_RECORD_US = 1
/** To read, check and copy one byte of a file. */
export const FILE_BYTE_US = 0.003
/** What an entry takes beside its data: framing on disk, its record in memory. */
const ENTRY_OVERHEAD_BYTES = 100
/** The totals are noted whenever the cost has grown by this much. */
const MARK_US = 1000

/** What applying one entry has done. */
export interface EntryWork {
  readonly bytes: number
  readonly commands: number
  /** Keys that were written or deleted. */
  readonly changes: number
  readonly sliceCalls: number
}

/** The totals of the entries that were counted up to an index. */
interface Mark {
  readonly index: number
  readonly bytes: number
  readonly us: number
}

export class RecoveryCost {
  readonly #byteUs: number
  #index = 0
  #bytes = 0
  #us = 0
  /** In the order of the log. The index of another process's snapshot becomes known only after later entries were counted. */
  #marks: Mark[] = []
  /** The totals at the last snapshot. */
  #covered = { bytes: 0, us: 0 }

  /** @param byteUs the time to read one byte from the storage. */
  constructor(byteUs: number) {
    this.#byteUs = byteUs
  }

  count(index: number, { bytes, commands, changes, sliceCalls }: EntryWork): void {
    this.#index = index
    this.#bytes += bytes + ENTRY_OVERHEAD_BYTES
    this.#us +=
      ENTRY_US +
      bytes * this.#byteUs +
      commands * COMMAND_US +
      changes * CHANGE_US +
      sliceCalls * SLICE_CALL_US
    if (this.#us - (this.#marks.at(-1)?.us ?? 0) >= MARK_US) this.mark()
  }

  /** Notes the present totals, so that `coverThrough` is exact for the last counted entry. */
  mark(): void {
    if (this.#marks.at(-1)?.index !== this.#index)
      this.#marks.push({ index: this.#index, bytes: this.#bytes, us: this.#us })
  }

  /** Size of the log after the last snapshot. */
  get logBytes(): number {
    return this.#bytes - this.#covered.bytes
  }

  /** Time to replay the log after the last snapshot. */
  get replayUs(): number {
    return this.#us - this.#covered.us
  }

  /** Time to load a snapshot of this state. */
  loadUs(machine: Machine): number {
    let records = 0
    for (const { count } of machine.spaces.values()) records += count
    return records * LOADED_RECORD_US + memoryUse(machine).bytes * this.#byteUs
  }

  /**
   * A snapshot covers the log up to `index`.
   *
   * @returns the index from which the entries up to the snapshot take about `keptUs` to replay; 0 if all of them take less.
   */
  coverThrough(index: number, keptUs: number): number {
    const { bytes, us } =
      index >= this.#index
        ? { bytes: this.#bytes, us: this.#us }
        : (this.#marks.findLast((mark) => mark.index <= index) ?? this.#covered)
    if (bytes > this.#covered.bytes) this.#covered = { bytes, us }
    const oldest = this.#marks.findLastIndex((mark) => us - mark.us >= keptUs)
    // Entries from before the start were not counted, but none costs less than this.
    const byCount = index - Math.ceil(keptUs / ENTRY_US)
    const keepAfter = Math.max(0, byCount, this.#marks[oldest]?.index ?? 0)
    this.#marks = this.#marks.slice(Math.max(0, oldest))
    return keepAfter
  }
}
