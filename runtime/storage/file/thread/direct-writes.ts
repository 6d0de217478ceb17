/**
 * Speeds up small writes to the Raft log by making them synchronously, on the event loop.
 *
 * Normally a worker thread, the disk thread, makes these writes. On a fast disk, the hops to that thread and back take
 * a third of the time of a put. A direct write saves both hops, but blocks the event loop. So this class is used only
 * for a node that has no other cluster members, and on whose thread no application code runs.
 *
 * Even then, a write is direct only if it is small and the latest writes show that the disk is fast. All other writes
 * go to the disk thread. The small ones are timed there too, so that the class notices when the disk has become fast.
 * thread-disk.ts wraps the segment files of the log with `over`.
 */
import fs from 'node:fs'
import type { Clock } from '../../../../engine/ports.ts'
import { type DiskFile, HAS_DSYNC, openFlags } from '../disk.ts'

/**
 * The largest direct write. A larger write usually comes from many callers at once. It is better left to the disk
 * thread, because the event loop can prepare the next write meanwhile.
 */
const SMALL_BYTES = 4096
/** The disk counts as fast while the moving average of the time of a small write is at most this. */
const FAST_MS = 1
/** The share of the latest write in that average. */
const WEIGHT = 1 / 8
/** The average before the first write: a disk counts as fast after about twenty fast writes. */
const FIRST_MS = 10
/** After a pause of this length, the disk thread makes the next write, because the disk may have begun to hang. */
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
   * Wraps `file`, so that its small writes are direct while the disk is fast.
   *
   * Direct writes use a second descriptor, for two reasons: Deno does not share descriptors between threads, and the
   * descriptors of a disk thread are closed when that thread ends. Returns `file` itself if the second descriptor
   * cannot be opened.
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
        // Write at the end of this iteration of the event loop, so that the reads and answers of this iteration do not
        // wait for the disk.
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
          // Close the second descriptor first. Closing the last descriptor of a deleted file frees its space, which
          // takes time and should not block the event loop.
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
