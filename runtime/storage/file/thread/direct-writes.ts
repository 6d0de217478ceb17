/**
 * Small writes on the event loop itself, for a single node whose thread runs no application. On a fast disk, the two hops
 * between threads take a third of a put. A write blocks the loop, so it is made here only while the latest writes show that the
 * disk is fast; all others go to the disk thread, and are timed, too.
 */
import fs from 'node:fs'
import type { Clock } from '../../../../core/ports.ts'
import { type DiskFile, HAS_DSYNC, openFlags } from '../disk.ts'

/** A larger batch comes from many callers, whose next batch is prepared while the disk thread writes this one. */
const SMALL_BYTES = 4096
/** The highest average time of a small write on a disk that counts as fast. */
const FAST_MS = 1
/** The share of the latest write in that average. */
const WEIGHT = 1 / 8
/** The average before the first write: a disk counts as fast after about twenty fast writes. */
const FIRST_MS = 10
/** The disk may have begun to hang during a pause of this length, so the disk thread makes the next write. */
const PAUSE_MS = 250

export class DirectWrites {
  readonly #clock: Clock
  #averageMs = FIRST_MS
  /** When the last write ended; minus infinity if it was large, or has failed. */
  #lastSmallAtMs = -Infinity

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /**
   * The same file, with a second descriptor for the event loop: Deno does not share descriptors between threads, and those of
   * a disk thread are closed when it ends. Returns `file` itself if there can be no second one.
   */
  over(file: DiskFile, path: string, durable: boolean): DiskFile {
    let fd: number
    try {
      fd = fs.openSync(path, openFlags('update', durable))
    } catch {
      return file
    }
    const clock = this.#clock
    let isClosed = false
    return {
      write: (buffer, length, position, done) => {
        let startedMs = clock.monotonicMs()
        const ended = (error: Error | null, written: number): void => {
          this.#recordWrite(error === null && length <= SMALL_BYTES, startedMs)
          done(error, written)
        }
        if (!this.#mayWriteDirectly(length, startedMs)) return file.write(buffer, length, position, ended)
        // At the end of this pass of the event loop, so that its reads and answers do not wait for the disk.
        clock.soon(() => {
          if (isClosed) return file.write(buffer, length, position, ended)
          startedMs = clock.monotonicMs()
          let written: number
          try {
            written = fs.writeSync(fd, buffer, 0, length, position)
            if (durable && !HAS_DSYNC) fs.fdatasyncSync(fd)
          } catch (error) {
            return ended(error as Error, 0)
          }
          ended(null, written)
        })
      },
      sync: (done) => file.sync(done),
      read: (buffer, position) => file.read(buffer, position),
      size: () => file.size(),
      resize: (bytes) => file.resize(bytes),
      close: async () => {
        const wasOpen = !isClosed
        isClosed = true
        try {
          // This one first: closing the last descriptor of a deleted file frees its space, which takes time.
          if (wasOpen) fs.closeSync(fd)
        } finally {
          await file.close()
        }
      },
    }
  }

  #mayWriteDirectly(bytes: number, nowMs: number): boolean {
    return bytes <= SMALL_BYTES && this.#averageMs <= FAST_MS && nowMs - this.#lastSmallAtMs < PAUSE_MS
  }

  #recordWrite(isSmall: boolean, startedMs: number): void {
    const nowMs = this.#clock.monotonicMs()
    this.#lastSmallAtMs = isSmall ? nowMs : -Infinity
    if (isSmall) this.#averageMs += (nowMs - startedMs - this.#averageMs) * WEIGHT
  }
}
