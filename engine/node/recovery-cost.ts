/**
 * Estimates how long a restart would take, so that snapshot-schedule.ts can decide whether a snapshot is worth its cost.
 *
 * A node recovers its state in two parts. It loads the last snapshot, and then replays (applies again) the log entries
 * after that snapshot. This file estimates the time to replay those entries, and the time to load a snapshot of the
 * present data. For example, an entry of 100 bytes with one put adds 10 + 0.3 + 0.5 + 0.7 = 11.5 µs to the replay.
 *
 * The estimates multiply counts by fixed prices, and never measure time. So they are the same on a busy computer, in a
 * simulation, and in all processes of a store. The prices below are CPU times in µs on one core of a small server. On
 * another computer, only their ratios need to hold.
 */
import { type Machine, memoryUse } from '../../core/machine/index.ts'

const ENTRY_US = 10
const COMMAND_US = 0.5
const CHANGE_US = 0.7
/**
 * The price of a command for a slice, which is a plugin's part of the state machine. It includes decoding the command
 * and the values, running the plugin's code, and encoding what the plugin stores.
 */
const SLICE_CALL_US = 10
const LOADED_RECORD_US = 1
/** The price of reading, checking and copying one byte of a file. */
export const FILE_BYTE_US = 0.003
/** The space that an entry needs besides its data: its framing on disk, and its record in memory. */
const ENTRY_OVERHEAD_BYTES = 100
/** A new `Mark` is added whenever the estimated replay time has grown by this much. */
const MARK_US = 1000

/** What applying one entry has done. */
export interface EntryWork {
  readonly bytes: number
  readonly commands: number
  /** Keys that were written or deleted. */
  readonly changes: number
  readonly sliceCalls: number
}

/** The size of a run of entries, and the time to replay them. */
interface Totals {
  readonly entries: number
  readonly bytes: number
  readonly us: number
}

/**
 * The running totals as they were after the entry `index`. Marks are needed because a
 * snapshot covers the log only up to some earlier entry, so the totals at that entry must be subtracted.
 */
interface Mark extends Totals {
  readonly index: number
}

export class RecoveryCost {
  readonly #byteUs: number
  /** The last entry that was counted. The next three are running totals up to it, which a snapshot does not reset. */
  #index = 0
  #entries = 0
  #bytes = 0
  #us = 0
  /**
   * Oldest first. Marks are added regularly, and not only when this node begins a snapshot. Another process may take
   * the snapshot, and this node learns its index only after it has counted later entries.
   */
  #marks: Mark[] = []
  /** The totals at the last snapshot. */
  #covered: Totals = { entries: 0, bytes: 0, us: 0 }

  /** @param byteUs the time to read one byte from the storage. */
  constructor(byteUs: number) {
    this.#byteUs = byteUs
  }

  /** Adds an entry that has just been applied to the totals. */
  count(index: number, { bytes, commands, changes, sliceCalls }: EntryWork): void {
    this.#index = index
    this.#entries++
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
    if (this.#marks.at(-1)?.index !== this.#index) this.#marks.push(this.#presentMark)
  }

  get #presentMark(): Mark {
    return { index: this.#index, entries: this.#entries, bytes: this.#bytes, us: this.#us }
  }

  /** Number of entries after the last snapshot. */
  get entryCount(): number {
    return this.#entries - this.#covered.entries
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
   * Records that a snapshot covers the log up to `index`, so that these entries no longer count for `logBytes` and
   * `replayUs`. Also works out how many of the covered entries are worth keeping for members that are behind.
   *
   * @param keptUs how long the kept entries may take to replay.
   * @returns the index after which to keep entries. The entries from there to `index` take about `keptUs` to replay,
   *   or longer if some of them were never counted. The result is 0 if the whole log takes less.
   */
  coverThrough(index: number, keptUs: number): number {
    const totals =
      index >= this.#index
        ? this.#presentMark
        : (this.#marks.findLast((mark) => mark.index <= index) ?? this.#covered)
    if (totals.bytes > this.#covered.bytes) this.#covered = totals
    const oldest = this.#marks.findLastIndex((mark) => totals.us - mark.us >= keptUs)
    // There are no marks for entries from before this node's start. But every entry costs at least `ENTRY_US`, which
    // limits the number of entries that fit into `keptUs`.
    const byCount = index - Math.ceil(keptUs / ENTRY_US)
    const keepAfter = Math.max(0, byCount, this.#marks[oldest]?.index ?? 0)
    this.#marks = this.#marks.slice(Math.max(0, oldest))
    return keepAfter
  }
}
