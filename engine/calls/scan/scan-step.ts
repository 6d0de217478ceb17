/**
 * Produces the pages of a scan (key-scan.ts), without blocking the event loop or using much memory.
 *
 * Each call of `take` is one step. It reads records (keys with their values) from a view, which shows the store as it
 * was when the scan began. It skips the keys that have expired or that the caller may not see, and passes the other
 * records to the plugin's function `pick`. The results of `pick` form the page.
 *
 * A step ends when its time slice of a few milliseconds is over, or when the page is full. It also ends at a record
 * that does not fit into the read budget, which is the node's limit on the memory of results. The scan then waits for
 * room, and the next step begins with that record.
 */
import type { TimeSlice } from '../../../core/base/time.ts'
import type { Admitted, Admission } from '../access/admission.ts'
import { compareKeys } from '../../../core/codec/index.ts'
import type { KeyRange, ScannedRecord } from '../../../core/api/operations.ts'
import type { RawRecord, RecordSink, View } from '../../../core/machine/index.ts'
import { CurrentRecord } from './current-record.ts'
import { withCursor } from '../access/hidden-keys.ts'
import type { ReadMemory } from '../../node/read-memory.ts'
import type { Key } from '../../../core/api/types.ts'

/** The most keys that are requested from the view in one go. */
const READ_KEYS = 256
/**
 * A step reads the clock to see whether its time is over. That is costly, so it does so only once per this many
 * records.
 */
const CLOCK_RECORDS = 4
/** The clock is read sooner if this many bytes of values have been decoded since the last reading. */
const CLOCK_BYTES = 16 * 1024
/** The clock is also read after a key of this length, on which a regular expression may take milliseconds. */
const CLOCK_KEY_LENGTH = 256
/** At most this many records in a page, however fast they are found. */
const PAGE_RECORDS = 4096
/** A step ends once it has decoded this many bytes of values. */
export const PAGE_BYTES = 1024 * 1024

/** The keys to look up, in ascending order. */
export interface SortedKeys {
  /** Undefined after the last one. */
  next(): Key | undefined
}

/**
 * One object serves all steps of a scan. The view hands it each record by calling `slot` or `kept`, for as long as
 * `hasRoom` is true.
 */
export class ScanStep<T> implements RecordSink {
  readonly #slice: TimeSlice
  /** The keys to look up, from an index or a list. Undefined if all keys of the view are read. */
  readonly #keys: SortedKeys | undefined
  readonly #to: string | undefined
  readonly #pick: (record: ScannedRecord) => T | undefined
  /** The object that `pick` gets. It is reused for all records, and decodes a value only on demand. */
  readonly #record: CurrentRecord
  readonly #clusterTime: number
  /** How many more results the scan's limit allows. */
  #left: number
  #page: T[] = []
  #admitted: Admitted | undefined
  /** The number of records since the clock was last read. */
  #sinceClock = 0
  /** The last processed key that the caller may see. */
  #last: Key | undefined
  #hasBudget = true
  /** The record for which the read budget had no room. The next step begins with it. */
  #deferred: RawRecord | undefined
  /** Whether the current step may take another record. */
  hasRoom = true
  /** True once the scan has ended, so that the current page is its last. */
  isLast = false

  constructor(
    slice: TimeSlice,
    admission: Admission,
    { to, limit = Infinity, memory }: KeyRange,
    pick: (record: ScannedRecord) => T | undefined,
    clusterTime: number,
    keys: SortedKeys | undefined,
  ) {
    this.#slice = slice
    this.#keys = keys
    this.#to = to
    this.#pick = pick
    this.#clusterTime = clusterTime
    this.#left = limit
    this.#record = new CurrentRecord(admission, clusterTime, memory as ReadMemory | undefined)
  }

  /** Whether the next step needs room in the read budget. */
  get needsBudget(): boolean {
    return this.#deferred !== undefined
  }

  /**
   * Runs one step, and returns its page, which may be empty.
   *
   * @param admitted the caller's authorization, which says which keys it may see.
   * @param hasBudget whether the read budget has room for a whole page. If not, the step asks for each record whether
   *   it fits, and stops at the first that does not.
   */
  take(view: View, admitted: Admitted, hasBudget: boolean): readonly T[] {
    const deferred = this.#deferred
    const cursor = this.#last
    this.#deferred = undefined
    this.#hasBudget = hasBudget
    this.#page = []
    this.#admitted = admitted
    this.#record.begin(admitted, view.space)
    this.#slice.restart()
    this.hasRoom = true
    try {
      if (deferred !== undefined) this.kept(deferred)
      while (this.hasRoom && !this.isLast) {
        if (this.#keys !== undefined) this.#readFound(view, this.#keys)
        else if (view.read(Math.min(READ_KEYS, this.#left), this) === undefined) this.isLast = true
      }
    } catch (error) {
      // A `SNAPSHOT_TOO_OLD` error tells the caller after which key to resume. Give it `cursor`, the last visible key
      // of the earlier steps. The view's own position would be wrong: it may be a key that the caller must not see, and
      // resuming there would skip this step's page, which is lost.
      throw withCursor(error, cursor)
    } finally {
      this.#record.end()
    }
    return this.#page
  }

  /** Looks up the next few of `keys` in the view. */
  #readFound(view: View, keys: SortedKeys): void {
    for (let left = READ_KEYS; left > 0 && this.hasRoom && !this.isLast; left--) {
      const key = keys.next()
      if (key === undefined) this.isLast = true
      else view.readKey(key, this)
    }
    // Check the time here too. `#visit` normally does that, but is not called for keys that the view does not have.
    if (this.#slice.isOver) this.hasRoom = false
  }

  /** Takes a record that has not changed since the view was opened. `slot` is its position in the store's memory. */
  slot(slot: number): void {
    this.#record.atSlot(slot)
    this.#visit()
  }

  /**
   * Takes a copy of a record. Either the view saved the copy when the key was changed, or the previous step saved it in
   * `#deferred`.
   */
  kept(record: RawRecord): void {
    this.#record.asKept(record)
    this.#visit()
  }

  /**
   * Offers the current record to `pick`, unless it is hidden or has expired. Then decides whether the step must end.
   */
  #visit(): void {
    const record = this.#record
    const { key } = record
    if (this.#to !== undefined && compareKeys(key, this.#to) > 0) {
      this.#end()
      return
    }
    const isVisible = this.#admitted?.request.visible?.(key) !== false
    if (isVisible && !this.#hasBudget && !record.fits()) {
      this.#deferred = record.save()
      this.hasRoom = false
      return
    }
    if (isVisible) this.#last = key
    if (isVisible && !record.isDueAt(this.#clusterTime)) {
      const picked = this.#pick(record)
      if (picked !== undefined) {
        this.#page.push(picked)
        if (--this.#left === 0) this.#end()
      }
    }
    if (this.#page.length >= PAGE_RECORDS) this.hasRoom = false
    const isSmall = record.openedBytes < CLOCK_BYTES && key.length < CLOCK_KEY_LENGTH
    if (++this.#sinceClock < CLOCK_RECORDS && isSmall) return
    this.#sinceClock = 0
    if (record.takeOpenedBytes() >= PAGE_BYTES || this.#slice.isOver) this.hasRoom = false
  }

  #end(): void {
    this.isLast = true
    this.hasRoom = false
  }
}
