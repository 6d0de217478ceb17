/** The directories that one plugin has locked. Those that it has not released are released when it has closed. */
import { isAbsolute } from 'node:path'
import { invalidArgument } from '../../core/base/arguments.ts'
import { ConcordError } from '../../core/errors.ts'
import type { LockedDirectory } from './context-types.ts'

export class LockedDirectories {
  readonly #lock: (dir: string) => Promise<LockedDirectory>
  readonly #held = new Set<LockedDirectory>()
  #isClosed = false

  constructor(lock: (dir: string) => Promise<LockedDirectory>) {
    this.#lock = lock
  }

  /** See `Context.lockDirectory`. */
  async lock(dir: string): Promise<LockedDirectory> {
    if (typeof dir !== 'string' || !isAbsolute(dir))
      throw invalidArgument('ctx.lockDirectory', dir, 'an absolute path', { details: null })
    if (this.#isClosed) throw closed()
    const locked = await this.#lock(dir)
    if (this.#isClosed) {
      await locked.release()
      throw closed()
    }
    this.#held.add(locked)
    const release = async (): Promise<void> => {
      await locked.release()
      this.#held.delete(locked)
    }
    return Object.freeze({ ...locked, release })
  }

  async close(): Promise<void> {
    this.#isClosed = true
    await Promise.all(Array.from(this.#held, (locked) => locked.release()))
  }
}

const closed = (): ConcordError => new ConcordError('STOPPED', 'ctx.lockDirectory: the plugin has closed')
