/**
 * Writes a snapshot to its file. Data is laid out in runs of blocks, each followed by its checksum, exactly as in the file. So
 * nothing is copied again, and two run buffers suffice: one is filled while the other is written.
 */
import { assert } from '../../../../core/base/assert.ts'
import type { ConcordError } from '../../../../core/errors.ts'
import type { SnapshotWriter } from '../../../../engine/ports.ts'
import { type DiskFile, isDiskFull, syncFile, writeAll } from '../disk.ts'
import {
  BLOCK_BYTES,
  chainStart,
  encodeFooter,
  RUN_BYTES,
  sealBlock,
  TRAILER_BYTES,
} from './snapshot-file.ts'
import type { Space } from '../space.ts'

/** The file is fsynced after this many bytes, so that an fsync of the log never waits long. */
const SYNC_BYTES = 4 * 1024 * 1024

export interface WriterContext {
  readonly file: DiskFile
  readonly space: Space
  /** Durably renames the complete file. */
  readonly whole: (payloadBytes: number) => Promise<void>
  readonly drop: () => Promise<void>
  readonly fail: (action: string, error: unknown) => ConcordError
}

export class FileSnapshotWriter implements SnapshotWriter {
  readonly #context: WriterContext
  readonly #header: Buffer
  #run: Buffer = Buffer.allocUnsafeSlow(RUN_BYTES)
  #other: Buffer = Buffer.allocUnsafeSlow(RUN_BYTES)
  #runBytes = 0
  /** Bytes in the block that is being filled. */
  #blockBytes = 0
  #position = 0
  #blocks = 0
  #payloadBytes = 0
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

  /** Begins to write the run, and waits only for the previous one. */
  async #flush(): Promise<void> {
    await this.#writing
    const run = this.#run.subarray(0, this.#runBytes)
    const isFirst = this.#position === 0
    this.#writing = isFirst ? this.#put(this.#header).then(() => this.#put(run)) : this.#put(run)
    // The next await gets the error; until then it must not count as unhandled.
    this.#writing.catch(() => undefined)
    const full = this.#run
    this.#run = this.#other
    this.#other = full
    this.#runBytes = 0
  }

  async #put(bytes: Uint8Array): Promise<void> {
    if (bytes.length === 0) return
    const { file, space } = this.#context
    try {
      await writeAll(file, bytes, this.#position)
    } catch (error) {
      // The space reserved for a snapshot is used for this one. It can be released only once.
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

  /** A full disk only aborts this snapshot, which frees its space; all other errors are fatal for the store. */
  async #failed(action: string, error: unknown): Promise<ConcordError> {
    const failure = this.#context.fail(action, error)
    if (failure.code === 'STORAGE_FULL') await this.abort()
    return failure
  }
}
