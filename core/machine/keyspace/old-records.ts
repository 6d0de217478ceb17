/**
 * Keeps the replaced records that transaction functions may still read. A function reads its keys one after the other,
 * and must see them all at one revision. So it "pins" that revision. While a pin exists, keyspace.ts calls `keep`
 * before it changes or removes a record. None of this is replicated: each node keeps records for its own callers.
 *
 * The pins form a list, oldest first. A record is stored only once, in the newest pin that can see it. For example,
 * with pins at the revisions 100 and 120, a replaced record of revision 90 is stored at 120. A reader at 100 finds it
 * by walking along the list. When 120 is released, the record moves to 100, whereas one of revision 110 is freed.
 */
import type { RawRecord } from './values.ts'

/** Memory of a kept record in addition to its key and value. */
const OVERHEAD_BYTES = 200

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
  readonly records: Map<string, RawRecord>
}

export class OldRecords {
  /** The memory of the kept records, and the part of it that is on V8's heap. */
  bytes = 0
  heapBytes = 0
  /** Undefined while no transaction is open, so that nothing needs to be kept. */
  newest: Pin | undefined
  #oldest: Pin | undefined
  #limitBytes = 0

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
      records: new Map(),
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
    this.newest!.records.set(record.key, record)
    this.#count(record, 1)
    this.shrinkTo(this.#limitBytes)
  }

  /** The record that a key had at a pin, given that its present record is newer or absent. Undefined if it had none. */
  find(pin: Pin, key: string): RawRecord | undefined {
    for (let at: Pin | undefined = pin; at !== undefined; at = at.newer) {
      const record = at.records.get(key)
      if (record !== undefined) return record.revision <= pin.revision ? record : undefined
    }
    return undefined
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
    const { older, newer, records } = pin
    for (const record of records.values()) {
      if (older !== undefined && record.revision <= older.revision) older.records.set(record.key, record)
      else this.#count(record, -1)
    }
    records.clear()
    if (older === undefined) this.#oldest = newer
    else older.newer = newer
    if (newer === undefined) this.newest = older
    else newer.older = older
    Object.assign(pin, { owner: undefined, older: undefined, newer: undefined })
  }

  #count({ key, envelope: { content } }: RawRecord, sign: 1 | -1): void {
    const fixedBytes = OVERHEAD_BYTES + key.length
    this.bytes += sign * (fixedBytes + content.length)
    this.heapBytes += sign * (fixedBytes + (typeof content === 'string' ? content.length : 0))
  }
}
