/** The record that a scan has reached (key-scan.ts), read in place: only a value that is accessed is decoded and copied. */
import type { Admitted, Admission } from '../admission.ts'
import { secondsLeft } from '../results.ts'
import type { ReadMemory } from '../read-memory.ts'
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

/** The record that `pick` gets: one object for all of them, valid until `pick` returns. */
export class CurrentRecord implements ScannedRecord {
  readonly #admission: Admission
  readonly #clusterTime: number
  readonly #memory: ReadMemory | undefined
  /** Set while a page is read. */
  #space: Keyspace | undefined
  #admitted: Admitted | undefined
  #slot = -1
  #kept: RawRecord | undefined
  #value: unknown
  #isOpen = false
  #pageBytes = 0
  key: Key = ''
  /** Bytes that were decoded since the clock was last read. */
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

  /** Drops the decoded value, which no budget counts: each of many scans would keep one between its steps. */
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

  entry(withValue = true): Entry {
    const { key, revision, createRevision, version, expiresAt } = this.#about
    const ttl = secondsLeft(expiresAt, this.#clusterTime)
    this.#memory?.hold(ENTRY_BYTES + key.length)
    return { key, value: withValue ? this.#keep() : undefined, revision, createRevision, version, ttl }
  }

  /** Whether the read budget has room for its entry. */
  fits(): boolean {
    return this.#memory?.hasRoom(ENTRY_BYTES + this.key.length + this.#uncompressedBytes) !== false
  }

  /** For `asKept` in a later step. */
  save(): RawRecord {
    return this.#kept ?? rawAt(this.#space!, this.#slot)
  }

  /** The value for a result. */
  #keep(): unknown {
    const memory = this.#memory
    if (memory === undefined) return this.value
    if (!memory.isEncoded || this.#admission.hasReadHookFor(this.key))
      return memory.keep(this.value, this.#uncompressedBytes)
    if (!this.#isOpen) this.openedBytes += this.#uncompressedBytes
    return memory.keepStored(this.#kept?.envelope ?? recordAt(this.#space!, this.#slot).value)
  }

  get #uncompressedBytes(): number {
    const kept = this.#kept
    return kept === undefined ? openedBytesAt(this.#space!, this.#slot) : uncompressedBytes(kept.envelope)
  }

  isDueAt(clusterTime: number): boolean {
    const kept = this.#kept
    if (kept === undefined) return dueAt(this.#space!, this.#slot, clusterTime)
    return kept.expiresAt !== 0 && kept.expiresAt <= clusterTime
  }

  /** Bytes of the values that were opened since `begin`. */
  takeOpenedBytes(): number {
    this.#pageBytes += this.openedBytes
    this.openedBytes = 0
    return this.#pageBytes
  }

  get #about(): Omit<RecordView, 'value'> {
    return this.#kept ?? aboutAt(this.#space!, this.#slot)
  }

  #open(): unknown {
    const kept = this.#kept
    if (!this.#admission.hasReadHookFor(this.key)) {
      return kept === undefined ? openAt(this.#space!, this.#slot) : openStored(unpacked(kept.envelope))
    }
    const record =
      kept === undefined ? recordAt(this.#space!, this.#slot) : { ...kept, value: unpacked(kept.envelope) }
    return this.#admission.runReadHooks(record, this.#admitted!.request)
  }
}
