/**
 * Lets a scan look at many records without copying or decoding each of them. A scan passes every record to a function,
 * `pick`, which often needs only the key. So `pick` gets a `CurrentRecord`, a cursor that reads each field from the
 * store when it is accessed. A value is decoded ("opened") only if `pick` asks for it.
 *
 * A scan shows the keys as they were when it began, so the cursor points to one of two things. An unchanged record is
 * read from its "slot", its position in the table of keys (`Keyspace`). For a record that has changed since, the scan
 * has a saved ("kept") copy, whose `envelope` is the encoded value.
 *
 * A scan reads one page at a time, and lets other work run in between. For each page, scan-step.ts calls `begin`, then
 * `atSlot` or `asKept` for each record, and then `end`.
 */
import type { Admitted, Admission } from '../access/admission.ts'
import { secondsLeft } from '../read/results.ts'
import type { ReadMemory } from '../../node/read-memory.ts'
import { openStored, uncompressedBytes, unpacked } from '../../../core/codec/index.ts'
import type { ScannedRecord } from '../../../core/api/operations.ts'
import {
  type Keyspace,
  type RawRecord,
  type RecordView,
  aboutAt,
  bytesAt,
  dueAt,
  keyAt,
  openAt,
  openedBytesAt,
  rawAt,
  recordAt,
} from '../../../core/machine/index.ts'
import type { Entry, Key, Revision } from '../../../core/api/types.ts'

/** Memory of an entry in addition to its key and value. */
const ENTRY_BYTES = 200

/**
 * The record that `pick` gets. The same object is reused for every record, so it is valid only until `pick` returns.
 */
export class CurrentRecord implements ScannedRecord {
  /** Runs the read hooks of plugins, which may transform a value before the caller sees it. */
  readonly #admission: Admission
  /** The time, on the cluster's clock, from which the `ttl` of the entries counts. */
  readonly #clusterTime: number
  /** Counts the scan's results against the node's memory budget for reads. Undefined if they are not counted. */
  readonly #memory: ReadMemory | undefined
  /** Set while a page is read. */
  #space: Keyspace | undefined
  /** The authorized call, whose request the read hooks get. */
  #admitted: Admitted | undefined
  #slot = -1
  /** The saved copy that the cursor points to. If undefined, the cursor points to `#slot`. */
  #kept: RawRecord | undefined
  #value: unknown
  /** Whether `#value` holds the decoded value of the current record. */
  #isOpen = false
  /** The bytes that `takeOpenedBytes` has collected since `begin`. */
  #pageBytes = 0
  key: Key = ''
  /**
   * The bytes of values that were read since the last `takeOpenedBytes`. Large values take long to read, so the scan
   * checks its time limit sooner when this number is high.
   */
  openedBytes = 0

  constructor(admission: Admission, clusterTime: number, memory: ReadMemory | undefined) {
    this.#memory = memory
    this.#admission = admission
    this.#clusterTime = clusterTime
  }

  begin(admitted: Admitted, space: Keyspace | undefined): void {
    this.#admitted = admitted
    this.#space = space
    this.#pageBytes = 0
  }

  /**
   * Ends a page, and drops the last decoded value. Otherwise each paused scan would keep a value in memory that no
   * budget counts.
   */
  end(): void {
    this.#space = undefined
    this.#kept = undefined
    this.#value = undefined
  }

  atSlot(slot: number): void {
    this.#slot = slot
    this.#kept = undefined
    this.#isOpen = false
    this.key = keyAt(this.#space!, slot)
  }

  asKept(record: RawRecord): void {
    this.#kept = record
    this.#isOpen = false
    this.key = record.key
  }

  /** The size of the value as it is stored, which may be compressed. */
  get bytes(): number {
    return this.#kept?.envelope.content.length ?? bytesAt(this.#space!, this.#slot)
  }

  get revision(): Revision {
    return this.#about.revision
  }

  get value(): unknown {
    if (!this.#isOpen) {
      this.#value = this.#open()
      this.#isOpen = true
      this.openedBytes += this.#uncompressedBytes
    }
    return this.#value
  }

  /** Copies the record into an entry that stays valid after `pick` returns, and counts the entry's memory. */
  entry(withValue = true): Entry {
    const { key, revision, createRevision, version, expiresAt } = this.#about
    const ttl = secondsLeft(expiresAt, this.#clusterTime)
    this.#memory?.hold(ENTRY_BYTES + key.length)
    return { key, value: withValue ? this.#keep() : undefined, revision, createRevision, version, ttl }
  }

  /** Whether the memory budget for reads has room for this record as an entry with its value. */
  fits(): boolean {
    return this.#memory?.hasRoom(ENTRY_BYTES + this.key.length + this.#uncompressedBytes) !== false
  }

  /** Returns a copy of the record, so that the next page can begin with it by calling `asKept`. */
  save(): RawRecord {
    return this.#kept ?? rawAt(this.#space!, this.#slot)
  }

  /**
   * Returns the value for an entry, and counts its memory. A caller in another process (`isEncoded`) needs the value
   * encoded anyway, so it gets the stored bytes. The value is still decoded if a read hook has to see it.
   */
  #keep(): unknown {
    const memory = this.#memory
    if (memory === undefined) return this.value
    if (!memory.isEncoded || this.#admission.values.hasReadHookFor(this.key))
      return memory.keep(this.value, this.#uncompressedBytes)
    if (!this.#isOpen) this.openedBytes += this.#uncompressedBytes
    return memory.keepStored(this.#kept?.envelope ?? recordAt(this.#space!, this.#slot).value)
  }

  get #uncompressedBytes(): number {
    const keptRecord = this.#kept
    return keptRecord === undefined
      ? openedBytesAt(this.#space!, this.#slot)
      : uncompressedBytes(keptRecord.envelope)
  }

  /** Whether the key has expired at this time. An `expiresAt` of 0 means that it never expires. */
  isDueAt(clusterTime: number): boolean {
    const keptRecord = this.#kept
    if (keptRecord === undefined) return dueAt(this.#space!, this.#slot, clusterTime)
    return keptRecord.expiresAt !== 0 && keptRecord.expiresAt <= clusterTime
  }

  /** Adds `openedBytes` to the total of this page and resets it. Returns the total since `begin`. */
  takeOpenedBytes(): number {
    this.#pageBytes += this.openedBytes
    this.openedBytes = 0
    return this.#pageBytes
  }

  get #about(): Omit<RecordView, 'value'> {
    return this.#kept ?? aboutAt(this.#space!, this.#slot)
  }

  /** Decodes the value, and passes it through the read hooks if any apply to this key. */
  #open(): unknown {
    const keptRecord = this.#kept
    if (!this.#admission.values.hasReadHookFor(this.key)) {
      return keptRecord === undefined
        ? openAt(this.#space!, this.#slot)
        : openStored(unpacked(keptRecord.envelope))
    }
    const record =
      keptRecord === undefined
        ? recordAt(this.#space!, this.#slot)
        : { ...keptRecord, value: unpacked(keptRecord.envelope) }
    return this.#admission.values.runReadHooks(record, this.#admitted!.request)
  }
}
