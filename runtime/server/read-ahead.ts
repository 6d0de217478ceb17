/**
 * Reads a stream on the node ahead of its client, by a page at most. So a round trip carries all records that
 * are available, and while the client does not fetch them, nothing more is read from the source.
 */
import { OperationStream } from '../../core/host/operations/operation-stream.ts'
import type { ReadMemory } from '../../core/store/read-memory.ts'
import type { MessageEncoder } from '../protocol/encoder.ts'
import type { EncodedValue } from '../protocol/frames.ts'
import { RecordCache } from './record-cache.ts'

export const PAGE_RECORDS = 256
export const PAGE_BYTES = 256 * 1024
const PAGE_SHARE = 1 / 4

export class ReadAhead {
  readonly #source: AsyncIterator<unknown>
  /** The source, if it is the stream of an operation. */
  readonly #stream: OperationStream | undefined
  readonly #encoder: MessageEncoder
  readonly #cache: RecordCache
  readonly #memory: ReadMemory
  /** `null` for a record that is undefined. */
  #records: (EncodedValue | null)[] = []
  #bytes = 0
  #isReading = false
  #isDone = false
  #error: unknown
  #wake: (() => void) | undefined

  constructor(source: AsyncIterator<unknown>, encoder: MessageEncoder, memory: ReadMemory) {
    this.#memory = memory
    this.#source = source
    this.#stream = source instanceof OperationStream ? source : undefined
    this.#encoder = encoder
    this.#cache = RecordCache.of(encoder.formats)
  }

  /**
   * Returns the available records, at least one unless the stream has ended. An error of the stream is thrown
   * after its last record.
   */
  async take(): Promise<{ readonly records: readonly (EncodedValue | null)[]; readonly isLast: boolean }> {
    // A slow client must not fetch records long after it has lost its permissions.
    if (this.#stream?.refusal !== undefined) throw this.#stream.refusal
    this.#read()
    while (this.#records.length === 0 && !this.#isDone) {
      await new Promise<void>((resolve) => {
        this.#wake = resolve
      })
    }
    if (this.#records.length === 0 && this.#error !== undefined) throw this.#error as Error
    const records = this.#records.splice(0, this.#pageLength())
    const takenBytes = bytesOf(records)
    this.#bytes -= takenBytes
    this.#memory.hold(-takenBytes)
    this.#read()
    return { records, isLast: this.#isDone && this.#error === undefined && this.#records.length === 0 }
  }

  /**
   * A record that is larger than a page is sent alone: if no message can carry it, the records before it have
   * arrived.
   */
  #pageLength(): number {
    const last = this.#records.at(-1)
    const fits = (last?.bytes.length ?? 0) <= PAGE_BYTES
    return fits || this.#records.length === 1 ? this.#records.length : this.#records.length - 1
  }

  #read(): void {
    if (this.#isReading || this.#isDone) return
    this.#isReading = true
    void this.#fill()
  }

  /**
   * Without room in the read budget, a page is a small part of what the stream holds anyway. Pages of one record would slow
   * down the readers whose end the others wait for.
   */
  get #wantsMore(): boolean {
    const { length } = this.#records
    if (length === 0) return true
    if (length >= PAGE_RECORDS || this.#bytes >= PAGE_BYTES) return false
    return this.#bytes < this.#memory.bytes * PAGE_SHARE || this.#memory.hasRoom(0)
  }

  /** Never rejects. */
  async #fill(): Promise<void> {
    try {
      while (this.#wantsMore) {
        const buffered = this.#stream?.takeBuffered()
        const { done, value } =
          buffered === undefined ? await this.#source.next() : { done: false, value: buffered }
        if (done === true) {
          this.#isDone = true
          break
        }
        this.#records.push(value === undefined ? null : this.#encoded(value))
        if (this.#records.length === 1) this.#wake?.()
      }
    } catch (error) {
      this.#error = error ?? new Error('the stream threw undefined')
      this.#isDone = true
    }
    this.#isReading = false
    this.#wake?.()
  }

  #encoded(value: unknown): EncodedValue {
    const contentId = this.#stream?.contentId
    const encoded =
      contentId === undefined ? this.#encoder.record(value) : this.#cache.encode(value, contentId)
    this.#bytes += encoded.bytes.length
    this.#memory.hold(encoded.bytes.length)
    return encoded
  }
}

const bytesOf = (records: readonly (EncodedValue | null)[]): number =>
  records.reduce((sum, record) => sum + (record?.bytes.length ?? 0), 0)
