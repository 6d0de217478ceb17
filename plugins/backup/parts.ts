/** Uploads in parts, with one call for each part, for clients that cannot send a stream. */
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
  readonly isTemporary?: boolean | undefined
}

interface OpenUpload {
  readonly content: PassThrough
  readonly received: Promise<Received>
  at: number
  timer: Timer
}

type Receive = (name: string, content: AsyncIterable<Uint8Array>, isTemporary: boolean) => Promise<Received>

export class PartUploads {
  readonly #clock: Context['clock']
  readonly #receive: Receive
  readonly #uploads = new Map<string, OpenUpload>()

  constructor({ clock }: Pick<Context, 'clock'>, receive: Receive) {
    this.#clock = clock
    this.#receive = receive
  }

  /** Resolves when the next part can be sent; after the last part, when the backup is stored. */
  async add({ name, at, bytes, isLast, isTemporary = false }: Part): Promise<{ readonly name: string }> {
    const upload = at === 0 ? this.#begin(name, isTemporary) : this.#continue(name, at)
    upload.at += bytes.length
    this.#clock.cancel(upload.timer)
    if (isLast) {
      upload.content.end(bytes)
      return upload.received
    }
    upload.timer = this.#clock.after(SILENCE_MS, () => this.#cancel(name))
    if (!upload.content.write(bytes)) {
      const drained = new Promise((resolve) => void upload.content.once('drain', resolve))
      await Promise.race([drained, upload.received])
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
    // `#cancel` may come before the reader listens. The reader gets the error when it begins.
    content.on('error', () => undefined)
    const received = this.#receive(name, content, isTemporary).finally(() => {
      const upload = this.#uploads.get(name)
      if (upload?.content !== content) return
      this.#clock.cancel(upload.timer)
      this.#uploads.delete(name)
    })
    // The call with the next part reports this error.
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

  #cancel(name: string): void {
    const upload = this.#uploads.get(name)
    if (upload === undefined) return
    this.#uploads.delete(name)
    this.#clock.cancel(upload.timer)
    upload.content.destroy(new ConcordError('TIMEOUT', `the upload of ${name} was not finished`))
  }
}
