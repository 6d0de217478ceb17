/**
 * Keeps two nodes from writing their audit logs to one directory. Each entry contains the hash of the entry before it,
 * and two writers would break that chain. So `DirectoryGuard` locks the directory, and keeps the result in `state`.
 * That result is sent to the code that writes the log (the "writer"), which refuses to write if locking has failed.
 *
 * The guard also looks at the directory once a second. Without that, an idle node would not notice that someone has
 * deleted the directory, removed a file or truncated the current file.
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
  /** The attempt to lock the directory that is in progress, if any. */
  #renewing: Promise<LockResult> | undefined
  #timer: Timer | undefined
  /** The file names in the directory at the last check, joined with '/'. */
  #names = ''
  /** The path of the directory. If `open` has locked it, this is the real path, with symbolic links resolved. */
  path: string
  /** The latest result: the `id` of the locked directory (its device and inode), or the reason why it is not locked. */
  state: LockResult = { error: 'the disk has not responded', code: undefined }

  constructor(ctx: Context, dir: string) {
    this.#ctx = ctx
    this.path = dir
  }

  /**
   * Tries to lock the directory when the node starts. The cases are:
   *
   * - Another node holds the lock. This throws.
   * - Locking fails for another reason, or the disk does not respond within `deadlineMs`. The node starts anyway, and
   *   `state` has the reason.
   * - A lock file is left over, and the disk responds. This waits for the result, even beyond `deadlineMs`. After a
   *   power cut, taking over the lock includes a wait of five seconds for a sign of life from its former holder.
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
    // Let an attempt in progress finish, and then make a new one. The running attempt may have begun before an operator
    // repaired the directory, so its result may be out of date.
    if (this.#renewing !== undefined) await this.#renewing
    return this.#attempt()
  }

  /**
   * Starts an attempt to lock once `after` has resolved, or returns the attempt in progress. With one attempt at a
   * time, a disk that hangs blocks only one thread of Node's thread pool.
   */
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

  /**
   * Looks at the directory once a second until the plugin closes.
   *
   * @param end returns the name and the size of the current file, as the writer has last reported them.
   * @param changed called if something has changed, so that the writer can check its files.
   */
  watch(end: () => LogEnd, changed: () => void): void {
    const { clock, signal } = this.#ctx
    if (signal.aborted) return
    const check = async (): Promise<void> => {
      // A missing file or directory counts as a change. Other errors, such as EMFILE, do not show that anything has
      // changed.
      const hasChanged = await this.#hasChanged(end()).catch(isMissing)
      if (hasChanged && !signal.aborted) changed()
      this.watch(end, changed)
    }
    this.#timer = clock.after(untilBeat(clock, CHECK_MS), () => void check())
  }

  stop(): void {
    this.#ctx.clock.cancel(this.#timer)
  }

  /**
   * Whether the lock was lost, the list of file names has changed, or the current file is shorter than `bytes`. Returns
   * false while the directory is not locked.
   */
  async #hasChanged({ file, bytes }: LogEnd): Promise<boolean> {
    const lock = this.#lock
    if (lock === undefined || this.state.id === undefined) return false
    if (!(await lock.isHeld())) {
      // Record that the lock is lost. Skip this if `renew` is running, or has replaced the lock during the `await`: it
      // sets `state` itself.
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

/**
 * Resolves with true if the directory already has a lock file and its disk responds.
 *
 * `stat` finds the lock file, but it succeeds even on a frozen file system. So this also calls `mkdir` on the existing
 * directory. On a frozen file system that call hangs, and on a working one it fails at once with EEXIST.
 */
const canTakeOver = (dir: string): Promise<boolean> =>
  stat(join(dir, '.concord.pid'))
    .then(() => mkdir(dir, { mode: 0o700 }))
    .then(
      () => false,
      (error: unknown) => !isMissing(error),
    )
