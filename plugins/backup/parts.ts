/**
 * Lets a client upload a backup file although it cannot send a stream. The client sends the file in parts, with one
 * call for each part, and this file joins the parts into a stream again.
 *
 * An upload is identified by the name of the backup. A part at offset 0 begins an upload, and cancels an unfinished one
 * of the same name. Each further part must begin where the previous part ended. A call resolves only when the stream
 * has room again, so a client that awaits each call cannot fill the node's memory.
 */
import { PassThrough } from 'node:stream'
import { ConcordError, type Context, type Timer } from '../../engine/plugin.ts'
import type { Received } from './transfers.ts'

/** Maximum number of uploads at the same time on one node. */
const MAX_UPLOADS = 4
/** If no part arrives for this long, the upload is cancelled. */
const SILENCE_MS = 60_000

export interface Part {
  readonly name: string
  /** Offset of the part in the file, in bytes. */
  readonly at: number
  readonly bytes: Uint8Array
  readonly isLast: boolean
  /** True to keep the file only for one restore. It is read from the first part. */
  readonly isTemporary?: boolean | undefined
}

interface OpenUpload {
  /** The stream into which the parts are written. */
  readonly content: PassThrough
  /** Settles when the reader of `content` has stored the file, or has failed. */
  readonly received: Promise<Received>
  /** The offset at which the next part must begin. */
  at: number
  /** Cancels the upload after `SILENCE_MS` without a part. */
  timer: Timer
}

/** Reads a whole file from `content`, and stores it as a backup. */
type Receive = (name: string, content: AsyncIterable<Uint8Array>, isTemporary: boolean) => Promise<Received>

export class PartUploads {
  readonly #clock: Context['clock']
  readonly #receive: Receive
  readonly #uploads = new Map<string, OpenUpload>()

  constructor({ clock }: Pick<Context, 'clock'>, receive: Receive) {
    this.#clock = clock
    this.#receive = receive
  }

  /**
   * Adds a part to its upload. Resolves when the next part can be sent or, for the last part, when the backup is
   * stored.
   */
  async add({ name, at, bytes, isLast, isTemporary = false }: Part): Promise<{ readonly name: string }> {
    const upload = at === 0 ? this.#begin(name, isTemporary) : this.#continue(name, at)
    upload.at += bytes.length
    this.#clock.cancel(upload.timer)
    if (isLast) {
      upload.content.end(bytes)
      return upload.received.finally(() => this.#forget(name, upload))
    }
    upload.timer = this.#clock.after(SILENCE_MS, () => this.#cancel(name))
    if (!upload.content.write(bytes)) {
      // If the reader fails, the stream never drains, so wait for its result too.
      const drained = new Promise((resolve) => void upload.content.once('drain', resolve))
      await Promise.race([drained, upload.received]).catch((error: unknown) => {
        this.#forget(name, upload)
        throw error
      })
    }
    return { name }
  }

  close(): void {
    for (const name of this.#uploads.keys()) this.#cancel(name)
  }

  #begin(name: string, isTemporary: boolean): OpenUpload {
    this.#cancel(name)
    if (this.#uploads.size >= MAX_UPLOADS)
      throw new ConcordError(
        'OVERLOADED',
        `${MAX_UPLOADS} backups are being uploaded to this node; wait for one`,
      )
    const content = new PassThrough({ highWaterMark: 1 })
    // `#cancel` may destroy the stream before the reader listens for errors. Without a listener, that error would crash
    // the process. The reader still gets the error when it begins to read.
    content.on('error', () => undefined)
    const received = this.#receive(name, content, isTemporary)
    // A failure between two parts has no call that waits for it, so avoid an unhandled rejection. The upload stays in
    // `#uploads`, so that the call for the next part reports the cause.
    received.catch(() => undefined)
    const upload: OpenUpload = { content, received, at: 0, timer: undefined }
    this.#uploads.set(name, upload)
    return upload
  }

  #continue(name: string, at: number): OpenUpload {
    const upload = this.#uploads.get(name)
    if (upload?.at === at) return upload
    const expected = upload === undefined ? '0: this node has no part of it' : String(upload.at)
    throw new ConcordError('INVALID_ARGUMENT', `at: found ${at}, expected ${expected}`, {
      details: { field: 'at' },
    })
  }

  #forget(name: string, upload: OpenUpload): void {
    this.#clock.cancel(upload.timer)
    // This upload may have been cancelled, and a new one may have taken its name.
    if (this.#uploads.get(name) === upload) this.#uploads.delete(name)
  }

  #cancel(name: string): void {
    const upload = this.#uploads.get(name)
    if (upload === undefined) return
    this.#forget(name, upload)
    upload.content.destroy(new ConcordError('TIMEOUT', `the upload of ${name} was not finished`))
  }
}
