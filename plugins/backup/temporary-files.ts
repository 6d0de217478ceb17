/**
 * Backups that only pass through the node, on their way to or from a file of the user. They stay in the spool, so they
 * are never listed, never reach the storage place, and are deleted after a crash like all other files there.
 */
import { ConcordError, type Context, type Timer } from '../../engine/plugin.ts'
import { readStream } from './file-streams.ts'
import type { Spool, SpooledFile } from './spool.ts'

const MAX_FILES = 4
/** A file that no call takes is deleted after this time. */
const UNUSED_MS = 60_000

export class TemporaryFiles {
  readonly #clock: Context['clock']
  readonly #spool: Spool
  readonly #files = new Map<string, { readonly file: SpooledFile; readonly timer: Timer }>()

  constructor(clock: Context['clock'], spool: Spool) {
    this.#clock = clock
    this.#spool = spool
  }

  /** Keeps a file of the spool for one later call. @throws `OVERLOADED` */
  async write(name: string, path: string): Promise<void> {
    if (this.#files.size >= MAX_FILES)
      throw new ConcordError(
        'OVERLOADED',
        `${MAX_FILES} backups wait on this node for a download or a restore`,
      )
    const file = await this.#spool.keep(path)
    void this.#discard(name)
    this.#files.set(name, { file, timer: this.#clock.after(UNUSED_MS, () => void this.#discard(name)) })
  }

  sizeOf(name: string): number | undefined {
    return this.#files.get(name)?.file.sizeBytes
  }

  /** The caller has to remove the file. */
  take(name: string): SpooledFile | undefined {
    const entry = this.#files.get(name)
    if (entry === undefined) return undefined
    this.#files.delete(name)
    this.#clock.cancel(entry.timer)
    return entry.file
  }

  /** Takes the file when the iteration begins, and removes it when it ends. */
  async *read(name: string): AsyncGenerator<Uint8Array, void, undefined> {
    const file = this.take(name)
    if (file === undefined)
      throw new ConcordError('INVALID_ARGUMENT', `name: this node has removed the temporary file ${name}`)
    try {
      yield* readStream(file.path)
    } finally {
      await file.remove()
    }
  }

  async close(): Promise<void> {
    await Promise.all([...this.#files.keys()].map((name) => this.#discard(name)))
  }

  /** A file that cannot be removed now is removed at the next start. */
  async #discard(name: string): Promise<void> {
    await this.take(name)
      ?.remove()
      .catch(() => undefined)
  }
}
