/**
 * Appends records to a segment (a file of the Raft log) in two steps: first it encodes them, and then it writes them in
 * one call. In between, the caller can see whether they fit. The memory is reused, so the caller must let a write end
 * before it encodes again.
 *
 * With `fsync: 'always'`, the file was opened so that each write is durable. On Linux that costs one positioned write
 * on a descriptor opened with O_DSYNC, where write and fdatasync would be two system calls (for measurements, see
 * docs/internals).
 */
import { Writer } from '../../../../core/codec/bytes.ts'
import type { LogBatch } from '../../../../engine/ports.ts'
import { diskFull, shortWrite } from '../disk.ts'
import { frameOf, type OpenSegment, roomIn, syncSegment } from './open-segment.ts'
import { type RecordSpan, writeBatch, writeClose, writeIdleMark } from './record.ts'

export type FsyncMode = 'always' | 'interval' | 'never'

/** A writer whose buffer has grown beyond this for a large batch is replaced. */
const KEEP_WRITER_BYTES = 16 * 1024 * 1024

export class RecordBuffer {
  readonly #fsync: FsyncMode
  #writer = new Writer()
  /** The running checksum of the segment, as it will be after the encoded records. */
  #chain = 0
  #spans: RecordSpan[] = []

  constructor(fsync: FsyncMode) {
    this.#fsync = fsync
  }

  get bytes(): number {
    return this.#writer.length
  }

  /** Where the record of each entry of the encoded batch lies. */
  get spans(): readonly RecordSpan[] {
    return this.#spans
  }

  encodeBatch(segment: OpenSegment, batch: LogBatch): void {
    this.#writer.truncate(0)
    this.#spans = []
    this.#chain = writeBatch(this.#writer, frameOf(segment), batch, this.#spans)
  }

  encodeMark(segment: OpenSegment, kind: 'idle' | 'closing', runId: string): void {
    const writeMark = kind === 'idle' ? writeIdleMark : writeClose
    this.#writer.truncate(0)
    this.#chain = writeMark(this.#writer, frameOf(segment), runId)
  }

  fitsInto(segment: OpenSegment): boolean {
    return this.bytes <= roomIn(segment)
  }

  /** Writes the records to the segment for which they were encoded. `mustSync` makes them durable in every mode. */
  appendTo(segment: OpenSegment, mustSync: boolean): Promise<void> {
    const { buffer, length } = this.#writer
    return new Promise((resolve, reject) => {
      segment.file.write(buffer, length, segment.end, (error, written) => {
        if (error) return reject(error)
        if (written !== length) return reject(diskFull(shortWrite(written, length)))
        segment.end += length
        segment.chain = this.#chain
        if (this.#fsync === 'always') {
          segment.durable = segment.end
          resolve()
        } else if (mustSync) {
          syncSegment(segment).then(resolve, reject)
        } else {
          resolve()
        }
      })
    })
  }

  releaseLargeMemory(): void {
    if (this.#writer.buffer.length > KEEP_WRITER_BYTES) this.#writer = new Writer()
  }
}
