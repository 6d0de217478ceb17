/**
 * Holds the lock of the log's directory, and notices changes in it while no entry is written. The writer writes only to a
 * directory that is locked: two writers would break the chain.
 */
import { mkdir, readdir, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { untilBeat } from '../../../core/base/time.ts'
import {
  ConcordError,
  withDeadline,
  type Context,
  type LockedDirectory,
  type Timer,
} from '../../../engine/plugin.ts'
import { isMissing } from '../files.ts'
import type { LockResult } from './log-writer.ts'
import type { LogEnd } from './writer-messages.ts'

const CHECK_MS = 1000

export class DirectoryGuard {
  readonly #ctx: Context
  #lock: LockedDirectory | undefined
  #renewing: Promise<LockResult> | undefined
  #timer: Timer | undefined
  /** The names in the directory at the last check. */
  #names = ''
  /** The real path, if the directory could be locked at the start. */
  path: string
  state: LockResult = { error: 'the disk has not responded', code: undefined }

  constructor(ctx: Context, dir: string) {
    this.#ctx = ctx
    this.path = dir
  }

  /**
   * Tries to lock the directory for at most `deadlineMs`. The node also starts if the directory cannot be used now.
   *
   * The deadline is for a disk that does not respond. It does not apply to taking over a lock that was never released, which
   * after a power cut waits five seconds for the former holder.
   *
   * @throws `DIRECTORY_LOCKED` - another node writes its log there.
   */
  async open(deadlineMs: number): Promise<void> {
    let isTakeover = false
    const attempt = this.#attempt(canTakeOver(this.path).then((can) => (isTakeover = can)))
    await withDeadline(this.#ctx.clock, deadlineMs, attempt, () => undefined, { keepAlive: false })
    if (isTakeover) await attempt
    this.path = this.#lock?.path ?? this.path
    if (this.state.code !== 'DIRECTORY_LOCKED') return
    const message = `the audit log needs a directory of its own (plugins.audit-log.dir): ${this.state.error}`
    throw new ConcordError('DIRECTORY_LOCKED', message, { retryable: false, details: { dir: this.path } })
  }

  /** Creates and locks the directory again, unless its lock is held. Never rejects. */
  async renew(): Promise<LockResult> {
    // An attempt in progress may have begun before the cause of the failure was removed.
    if (this.#renewing !== undefined) await this.#renewing
    return this.#attempt()
  }

  /** Runs one attempt at a time, so that a disk that hangs occupies only one thread of the pool. */
  #attempt(after: Promise<unknown> = Promise.resolve()): Promise<LockResult> {
    return (this.#renewing ??= after.then(() => this.#renew()).finally(() => (this.#renewing = undefined)))
  }

  async #renew(): Promise<LockResult> {
    try {
      if (this.#lock === undefined || !(await this.#lock.isHeld())) {
        await this.#lock?.release()
        this.#lock = await this.#ctx.lockDirectory(this.path)
      }
      this.state = { id: this.#lock.id }
    } catch (error) {
      const { message, code } = error as NodeJS.ErrnoException
      this.state = { error: message, code }
    }
    return this.state
  }

  /** Until the plugin closes, calls `changed` within a second when the writer has to check its files. */
  watch(end: () => LogEnd, changed: () => void): void {
    const { clock, signal } = this.#ctx
    if (signal.aborted) return
    const check = async (): Promise<void> => {
      // Other errors, such as EMFILE, prove no change.
      const hasChanged = await this.#hasChanged(end()).catch(isMissing)
      if (hasChanged && !signal.aborted) changed()
      this.watch(end, changed)
    }
    this.#timer = clock.after(untilBeat(clock, CHECK_MS), () => void check())
  }

  stop(): void {
    this.#ctx.clock.cancel(this.#timer)
  }

  async #hasChanged({ file, bytes }: LogEnd): Promise<boolean> {
    const lock = this.#lock
    if (lock === undefined || this.state.id === undefined) return false
    if (!(await lock.isHeld())) {
      if (lock === this.#lock && this.#renewing === undefined)
        this.state = {
          error: `${this.path} was deleted, moved, or locked by another process`,
          code: undefined,
        }
      return true
    }
    const before = this.#names
    this.#names = (await readdir(this.path)).join('/')
    if (this.#names !== before) return true
    return file !== undefined && (await stat(join(this.path, file))).size < bytes
  }
}

/** Whether the directory has a lock file, and its disk responds. A frozen file system answers `stat`, but not `mkdir`. */
const canTakeOver = (dir: string): Promise<boolean> =>
  stat(join(dir, '.concord.pid'))
    .then(() => mkdir(dir, { mode: 0o700 }))
    .then(
      () => false,
      (error: unknown) => !isMissing(error),
    )
