/**
 * Lets a node prove after a power failure that it has lost no acknowledged write, even if it does not fsync each one.
 *
 * A mark is a record which says that all of the log before it is on stable storage. A clean stop writes a closing mark.
 * With `fsync: 'interval'`, a pause in the writes leads to an idle mark. The first batch after a mark is fsynced in
 * every mode. So if a mark ends the log after a power failure, nothing was acknowledged after that mark.
 */
import { isDiskFull } from '../../../../engine/helpers/disk-full.ts'
import type { Space } from '../space.ts'
import { type OpenSegment, syncSegment } from './open-segment.ts'
import { type FsyncMode, RecordBuffer } from './record-buffer.ts'

export class LogMarks {
  readonly #buffer: RecordBuffer
  readonly #runId: string
  readonly #space: Space
  #endsWithMark = false
  #mayHaveDebris = false
  #idleWrite: Promise<void> | undefined

  constructor({ fsync, runId, space }: { fsync: FsyncMode; runId: string; space: Space }) {
    this.#buffer = new RecordBuffer(fsync)
    this.#runId = runId
    this.#space = space
  }

  /** Whether the log ends with an idle mark, or with the closing mark of an earlier start. */
  get endsWithMark(): boolean {
    return this.#endsWithMark
  }

  /** Whether a failed write may have left more data after the end of the segment than a mark would cover. */
  get mayHaveDebris(): boolean {
    return this.#mayHaveDebris
  }

  /** The write of an idle mark, while it is in progress. Any other write must wait for it. Never rejects. */
  get idleWrite(): Promise<void> | undefined {
    return this.#idleWrite
  }

  /** Notes what recovery has found at the end of the log, or what was written there. */
  noteLastRecord(kind: 'mark' | 'batch'): void {
    this.#endsWithMark = kind === 'mark'
  }

  noteFailedWrite(): void {
    this.#mayHaveDebris = true
  }

  /** Notes that the log has moved on to the next segment, and so has left any debris behind. */
  noteRoll(): void {
    this.#mayHaveDebris = false
  }

  /** Begins to append an idle mark, unless the segment may have debris or has no room. */
  startIdleMark(segment: OpenSegment, onError: (error: unknown) => void): void {
    if (this.#mayHaveDebris) return
    this.#buffer.encodeMark(segment, 'idle', this.#runId)
    if (!this.#buffer.fitsInto(segment)) return
    const ended = (isWritten: boolean): void => {
      if (isWritten) this.noteLastRecord('mark')
      this.#space.wrote(this.#buffer.bytes, segment.sparse)
    }
    const failed = (error: unknown): void => {
      this.noteFailedWrite()
      onError(error)
    }
    this.#idleWrite = this.#write(segment)
      .then(ended, failed)
      .finally(() => (this.#idleWrite = undefined))
  }

  /** Resolves with false if the disk has no space for the mark. */
  writeClosingMark(segment: OpenSegment): Promise<boolean> {
    this.#buffer.encodeMark(segment, 'closing', this.#runId)
    return this.#write(segment)
  }

  /**
   * Appends the encoded mark, and makes the segment durable. Resolves with false if the disk has no space for the
   * mark. The log is then complete, but cannot prove that after a power failure.
   *
   * A full disk may cut the mark off at the end of a block. Recovery treats that part like a torn batch, and later
   * writes overwrite it. A closing mark covers all of it, although an idle mark can be 8 bytes longer: marks begin and
   * end at multiples of 8 bytes, so the part lacks at least 8 bytes.
   */
  async #write(segment: OpenSegment): Promise<boolean> {
    try {
      await this.#buffer.appendTo(segment, true)
      return true
    } catch (error) {
      if (!isDiskFull(error)) throw error
      await syncSegment(segment)
      return false
    }
  }
}
