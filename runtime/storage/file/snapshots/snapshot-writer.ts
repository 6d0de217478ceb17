/**
 * Writes a snapshot (a copy of the store's state) to a temporary file, piece by piece, with little copying and a fixed
 * amount of memory. snapshot-store.ts creates the file, and renames it when this class has completed it.
 *
 * The file consists of a header, blocks and a footer. The caller's bytes, called the payload, are cut into blocks of 64
 * KiB. To "seal" a block means to put its checksum after it. A "run" is eight sealed blocks, which are written
 * together. The last block and the last run may be shorter.
 *
 * `write` copies the payload into a buffer that holds one run, laid out exactly as in the file. So the buffer can be
 * handed to the disk as it is. Two such buffers suffice: one is filled while the other is written.
 */
import { assert } from '../../../../core/base/assert.ts'
import type { ConcordError } from '../../../../core/errors.ts'
import type { SnapshotWriter } from '../../../../engine/ports.ts'
import { isDiskFull } from '../../../../engine/helpers/disk-full.ts'
import { type DiskFile, syncFile, writeAll } from '../disk.ts'
import {
  BLOCK_BYTES,
  chainStart,
  encodeFooter,
  RUN_BYTES,
  sealBlock,
  TRAILER_BYTES,
} from './snapshot-file.ts'
import type { Space } from '../space.ts'

/**
 * The file is fsynced each time this many bytes have been written. If much unsynced data piled up, an fsync of the Raft
 * log could have to wait long for it.
 */
const SYNC_BYTES = 4 * 1024 * 1024

export interface WriterContext {
  readonly file: DiskFile
  /** Keeps track of the free space on the volume. */
  readonly space: Space
  /** Durably gives the complete file its final name. */
  readonly whole: (payloadBytes: number) => Promise<void>
  /** Deletes the temporary file. */
  readonly drop: () => Promise<void>
  /** Returns the error to throw: `STORAGE_FULL` for a full disk, otherwise normally `STORAGE_FAILED`. */
  readonly fail: (action: string, error: unknown) => ConcordError
}

export class FileSnapshotWriter implements SnapshotWriter {
  readonly #context: WriterContext
  readonly #header: Buffer
  /** The buffer that is being filled. */
  #run: Buffer = Buffer.allocUnsafeSlow(RUN_BYTES)
  /** The buffer of the previous run, which may still be on its way to the disk. */
  #other: Buffer = Buffer.allocUnsafeSlow(RUN_BYTES)
  /** Bytes in `#run`, including checksums. */
  #runBytes = 0
  /** Bytes in the block that is being filled. */
  #blockBytes = 0
  /** The offset in the file at which the next write begins. */
  #position = 0
  #blocks = 0
  #payloadBytes = 0
  /** A running checksum over the header's checksum and those of the sealed blocks. It goes into the footer. */
  #chain: number
  #unsynced = 0
  /** The write in progress; resolved if there is none. */
  #writing: Promise<void> = Promise.resolve()
  #state: 'open' | 'closed' = 'open'

  constructor(context: WriterContext, header: Buffer) {
    this.#context = context
    this.#header = header
    this.#chain = chainStart(header)
  }

  async write(chunk: Uint8Array): Promise<void> {
    assert(this.#state === 'open', 'a snapshot is written until it is committed or aborted')
    try {
      for (let at = 0; at < chunk.length;) {
        const end = Math.min(chunk.length, at + BLOCK_BYTES - this.#blockBytes)
        this.#run.set(chunk.subarray(at, end), this.#runBytes)
        this.#runBytes += end - at
        this.#blockBytes += end - at
        at = end
        if (this.#blockBytes === BLOCK_BYTES) this.#seal()
        if (this.#runBytes === RUN_BYTES) await this.#flush()
      }
    } catch (error) {
      throw await this.#failed('write', error)
    }
  }

  #seal(): void {
    const from = this.#runBytes - this.#blockBytes
    this.#chain = sealBlock(this.#run, from, this.#runBytes, this.#blocks++, this.#chain)
    this.#payloadBytes += this.#blockBytes
    this.#runBytes += TRAILER_BYTES
    this.#blockBytes = 0
  }

  /**
   * Waits for the previous write to free its buffer. Then begins to write the filled buffer, and swaps the two buffers
   * without waiting for the new write. The first call also writes the header.
   */
  async #flush(): Promise<void> {
    await this.#writing
    const run = this.#run.subarray(0, this.#runBytes)
    const isFirst = this.#position === 0
    this.#writing = isFirst ? this.#put(this.#header).then(() => this.#put(run)) : this.#put(run)
    // An error of this write is thrown where `#writing` is next awaited. Until then, Node.js must not report it as an
    // unhandled rejection.
    this.#writing.catch(() => undefined)
    const full = this.#run
    this.#run = this.#other
    this.#other = full
    this.#runBytes = 0
  }

  /** Appends the bytes to the file, and fsyncs the file if that is due. */
  async #put(bytes: Uint8Array): Promise<void> {
    if (bytes.length === 0) return
    const { file, space } = this.#context
    try {
      await writeAll(file, bytes, this.#position)
    } catch (error) {
      // The ballast is a file of zeros that reserves space for when the disk is full (see space.ts). Delete it and try
      // once more. Give up if `releaseBallast` says that a second attempt would be useless.
      if (!isDiskFull(error) || !(await space.releaseBallast())) throw error
      await writeAll(file, bytes, this.#position)
    }
    this.#position += bytes.length
    space.snapshotGrew(bytes.length, this.#position)
    this.#unsynced += bytes.length
    if (this.#unsynced < SYNC_BYTES) return
    this.#unsynced = 0
    await syncFile(file)
  }

  async commit(): Promise<void> {
    assert(this.#state === 'open', 'a snapshot is committed once')
    try {
      if (this.#blockBytes > 0) this.#seal()
      await this.#flush()
      await this.#writing
      await this.#put(encodeFooter({ payloadBytes: this.#payloadBytes, chain: this.#chain }))
      await syncFile(this.#context.file)
      this.#state = 'closed'
      await this.#context.file.close()
      await this.#context.whole(this.#payloadBytes)
    } catch (error) {
      throw await this.#failed('commit', error)
    }
  }

  async abort(): Promise<void> {
    if (this.#state === 'closed') return
    this.#state = 'closed'
    await this.#writing.catch(() => undefined)
    try {
      await this.#context.file.close()
      await this.#context.drop()
    } catch (error) {
      throw this.#context.fail('abort', error)
    }
  }

  /**
   * Returns the error to throw for a failed step. A full disk is the only error that the store survives, so in that
   * case this method also cleans up by calling `abort`.
   */
  async #failed(action: string, error: unknown): Promise<ConcordError> {
    const failure = this.#context.fail(action, error)
    if (failure.code === 'STORAGE_FULL') await this.abort()
    return failure
  }
}
