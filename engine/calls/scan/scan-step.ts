/** One step of a scan (key-scan.ts): a page of records, and when to yield to other work. */
import type { TimeSlice } from '../../../core/base/time.ts'
import type { Admitted, Admission } from '../admission.ts'
import { compareKeys } from '../../../core/codec/index.ts'
import type { KeyRange, ScannedRecord } from '../../../core/api/operations.ts'
import type { RawRecord, RecordSink, View } from '../../../core/machine/index.ts'
import { CurrentRecord } from './current-record.ts'
import { withCursor } from '../hidden-keys.ts'
import type { ReadMemory } from '../read-memory.ts'
import type { Key } from '../../../core/api/types.ts'

/** Keys that are read from the sorted order at once. */
const READ_KEYS = 256
/** The clock is read after this many records, or this many bytes of values. */
const CLOCK_RECORDS = 4
const CLOCK_BYTES = 16 * 1024
/** The clock is also read after a key of this length, on which a regular expression may take milliseconds. */
const CLOCK_KEY_LENGTH = 256
/** At most this many records in a page, however fast they are found. */
const PAGE_RECORDS = 4096
/** Bound of the values that are decoded for one page. */
export const PAGE_BYTES = 1024 * 1024

/** The keys to look up, in ascending order. */
export interface SortedKeys {
  /** Undefined after the last one. */
  next(): Key | undefined
}

/** Reads records from a view until its time is used up, and passes each to `pick`. */
export class ScanStep<T> implements RecordSink {
  readonly #slice: TimeSlice
  readonly #keys: SortedKeys | undefined
  readonly #to: string | undefined
  readonly #pick: (record: ScannedRecord) => T | undefined
  readonly #record: CurrentRecord
  readonly #clusterTime: number
  #left: number
  #page: T[] = []
  #admitted: Admitted | undefined
  #sinceClock = 0
  /** The last processed key that the caller may see. */
  #last: Key | undefined
  #hasBudget = true
  /** The record for which the read budget had no room. The next step begins with it. */
  #deferred: RawRecord | undefined
  hasRoom = true
  /** Nothing follows. */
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

  /** @param hasBudget the read budget has room for a page. Without it, the step reads only as much as never has to wait. */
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
      throw withCursor(error, cursor)
    } finally {
      this.#record.end()
    }
    return this.#page
  }

  #readFound(view: View, keys: SortedKeys): void {
    for (let left = READ_KEYS; left > 0 && this.hasRoom && !this.isLast; left--) {
      const key = keys.next()
      if (key === undefined) this.isLast = true
      else view.readKey(key, this)
    }
    // Keys outside the range do not reach `#visit`, which checks the time otherwise.
    if (this.#slice.isOver) this.hasRoom = false
  }

  slot(slot: number): void {
    this.#record.atSlot(slot)
    this.#visit()
  }

  kept(record: RawRecord): void {
    this.#record.asKept(record)
    this.#visit()
  }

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
