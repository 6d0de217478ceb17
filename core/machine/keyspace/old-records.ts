/**
 * Keeps the replaced records that transaction functions may still read. A function reads its keys one after the other,
 * and must see them all at one revision. So it "pins" that revision. While a pin exists, keyspace.ts calls `keep`
 * before it changes or removes a record. None of this is replicated: each node keeps records for its own callers.
 *
 * The pins form a list, oldest first. A record is stored only once, and belongs to the newest pin that can see it. For
 * example, with pins at the revisions 100 and 120, a replaced record of revision 90 belongs to 120. When 120 is
 * released, the record passes to 100, whereas one of revision 110 is freed.
 *
 * Thousands of transactions may be open, each with its own pin. So a read does not walk along the pins, but looks up its
 * key. And a pin has its records in a heap, so that a release visits only the records that it frees.
 */
import { type HeapNode, mergeHeaps } from './revision-heap.ts'
import type { RawRecord } from './values.ts'

/** Memory of a kept record in addition to its key and value. */
const OVERHEAD_BYTES = 300

interface KeptRecord extends HeapNode<KeptRecord> {
  readonly record: RawRecord
  /** The newest pin's revision when the record was replaced or removed. Later pins do not see the record. */
  readonly seenThrough: number
}

/** A revision that can still be read. All transactions at this revision share the pin. */
export interface Pin {
  readonly revision: number
  /** The set that the pin belongs to. Undefined once the pin has been released or dropped. */
  owner: OldRecords | undefined
  holders: number
  /** The cluster time of the last entry that began at this revision. Once the store has moved on, that entry moved it. */
  lastEntryTime: number
  older: Pin | undefined
  newer: Pin | undefined
  /** The top of the heap of the records that belong to this pin. */
  records: KeptRecord | undefined
}

export class OldRecords {
  /** The memory of the kept records, and the part of it that is on V8's heap. */
  bytes = 0
  heapBytes = 0
  /** Undefined while no transaction is open, so that nothing needs to be kept. */
  newest: Pin | undefined
  #oldest: Pin | undefined
  #limitBytes = 0
  /** The kept records of each key, by ascending revision. */
  readonly #byKey = new Map<string, KeptRecord[]>()

  /**
   * Pins the store's present revision, until `release` is called.
   *
   * @param limitBytes if the records of all pins take more than this, the oldest pins are dropped.
   */
  pin(revision: number, limitBytes: number): Pin {
    this.#limitBytes = limitBytes
    const older = this.newest
    if (older?.revision === revision) {
      older.holders++
      return older
    }
    const pin: Pin = {
      revision,
      owner: this,
      holders: 1,
      lastEntryTime: Infinity,
      older,
      newer: undefined,
      records: undefined,
    }
    if (older === undefined) this.#oldest = pin
    else older.newer = pin
    this.newest = pin
    return pin
  }

  release(pin: Pin): void {
    pin.holders--
    if (pin.holders === 0) this.#drop(pin)
  }

  /** Called before each entry of the log is applied, with the store's revision and the entry's cluster time. */
  noteEntry(revision: number, clusterTime: number): void {
    if (this.newest?.revision === revision) this.newest.lastEntryTime = clusterTime
  }

  /** Whether a pin can see a present record of this revision. */
  needs(revision: number): boolean {
    return this.newest !== undefined && revision <= this.newest.revision
  }

  /** Keeps a record that is about to change or to be removed, and that `needs` has asked for. */
  keep(record: RawRecord): void {
    const pin = this.newest!
    const { key, revision } = record
    const kept = { record, revision, seenThrough: pin.revision, left: undefined, right: undefined, rank: 1 }
    pin.records = mergeHeaps<KeptRecord>(pin.records, kept)
    const versions = this.#byKey.get(key)
    if (versions === undefined) this.#byKey.set(key, [kept])
    else versions.push(kept)
    this.#count(record, 1)
    this.shrinkTo(this.#limitBytes)
  }

  /** The record that a key had at a pin, given that its present record is newer or absent. Undefined if it had none. */
  find(pin: Pin, key: string): RawRecord | undefined {
    const versions = this.#byKey.get(key) ?? []
    const kept = versions[lastIndexThrough(versions, pin.revision)]
    return kept !== undefined && pin.revision <= kept.seenThrough ? kept.record : undefined
  }

  /** Drops the oldest pins, until the kept records take at most `bytes`. */
  shrinkTo(bytes: number): void {
    while (this.#oldest !== undefined && this.bytes > bytes) this.#drop(this.#oldest)
  }

  /** Drops the pins that could show a value which was replaced at or before `revision`. */
  dropBefore(revision: number): void {
    while (this.#oldest !== undefined && this.#oldest.revision < revision) this.#drop(this.#oldest)
  }

  #drop(pin: Pin): void {
    const { older, newer } = pin
    let top = pin.records
    while (top !== undefined && (older === undefined || top.revision > older.revision)) {
      this.#free(top)
      top = mergeHeaps(top.left, top.right)
    }
    if (older !== undefined) older.records = mergeHeaps(older.records, top)
    if (older === undefined) this.#oldest = newer
    else older.newer = newer
    if (newer === undefined) this.newest = older
    else newer.older = older
    Object.assign(pin, { owner: undefined, older: undefined, newer: undefined, records: undefined })
  }

  #free(kept: KeptRecord): void {
    const { record } = kept
    const versions = this.#byKey.get(record.key)!
    if (versions.length === 1) this.#byKey.delete(record.key)
    else versions.splice(versions.lastIndexOf(kept, lastIndexThrough(versions, kept.revision)), 1)
    this.#count(record, -1)
  }

  #count({ key, envelope: { content } }: RawRecord, sign: 1 | -1): void {
    const fixedBytes = OVERHEAD_BYTES + key.length
    this.bytes += sign * (fixedBytes + content.length)
    this.heapBytes += sign * (fixedBytes + (typeof content === 'string' ? content.length : 0))
  }
}

/** The position of the last record up to this revision, or -1. */
function lastIndexThrough(versions: readonly KeptRecord[], revision: number): number {
  let low = 0
  for (let high = versions.length; low < high;) {
    const middle = (low + high) >>> 1
    if (versions[middle]!.revision <= revision) low = middle + 1
    else high = middle
  }
  return low - 1
}
