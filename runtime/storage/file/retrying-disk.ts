/**
 * Keeps a running node from failing because of two disk errors that usually pass. `RetryingDisk` wraps a `Disk`, and
 * repeats a call that fails in one of these ways:
 *
 * - The process or the machine has reached its limit of open files. For example, an application may run out of file
 *   descriptors in a burst of connections. While a call waits for a descriptor, `isWaiting` is true, which makes the
 *   node refuse new writes.
 * - The file is busy, as it is on Windows while another program, such as a virus scanner, keeps it open.
 *
 * The number of attempts is not limited. Calls are repeated only between `begin` and `end`, which storage.ts calls
 * after recovery and when it closes.
 */
import { isBusyFile } from '../../../engine/helpers/busy-files.ts'
import { Backoff } from '../../../core/base/time.ts'
import type { Clock, Timer } from '../../../engine/ports.ts'
import { type Disk, isOutOfDescriptors } from './disk.ts'

/** The pause between two attempts grows from `FIRST_MS` to `LAST_MS`. */
const FIRST_MS = 10
const LAST_MS = 500

export class RetryingDisk implements Disk {
  readonly stat: Disk['stat']
  readonly #disk: Disk
  readonly #clock: Clock
  /** For each call that is pausing, the function that ends the pause, and the timer that will call that function. */
  readonly #waits = new Map<() => void, Timer>()
  /** How many of the pausing calls wait for a file descriptor. */
  #withoutDescriptor = 0
  #isRetrying = false

  constructor(disk: Disk, clock: Clock) {
    this.stat = disk.stat
    this.#disk = disk
    this.#clock = clock
  }

  /** True while a call waits for a file descriptor. */
  get isWaiting(): boolean {
    return this.#withoutDescriptor > 0
  }

  /**
   * Turns the retries on. Until then, errors are thrown at once, so that a starting node reports them instead of
   * waiting.
   */
  begin(): void {
    this.#isRetrying = true
  }

  /** Turns the retries off. Each waiting call makes one last attempt at once, and rejects if that attempt fails. */
  end(): void {
    this.#isRetrying = false
    for (const [wake, timer] of this.#waits) {
      this.#clock.cancel(timer)
      wake()
    }
  }

  async #retried<R>(act: () => Promise<R>): Promise<R> {
    const backoff = new Backoff(FIRST_MS, LAST_MS)
    for (;;) {
      // What this call adds to `#withoutDescriptor` during its pause: 1 if it lacks a descriptor, 0 for a busy file.
      let lacking = 0
      try {
        return await act()
      } catch (error) {
        if (!this.#isRetrying || !(isOutOfDescriptors(error) || isBusyFile(error))) throw error
        if (isOutOfDescriptors(error)) lacking = 1
      }
      this.#withoutDescriptor += lacking
      await new Promise<void>((resolve) => {
        const wake = (): void => {
          this.#waits.delete(wake)
          this.#withoutDescriptor -= lacking
          resolve()
        }
        this.#waits.set(wake, this.#clock.after(backoff.next(), wake, { keepAlive: false }))
      })
    }
  }

  open: Disk['open'] = (...call) => this.#retried(() => this.#disk.open(...call))
  list: Disk['list'] = (dir) => this.#retried(() => this.#disk.list(dir))
  syncDir: Disk['syncDir'] = (dir) => this.#retried(() => this.#disk.syncDir(dir))
  space: Disk['space'] = (dir) => this.#retried(() => this.#disk.space(dir))
  rename: Disk['rename'] = (from, to) => this.#retried(() => this.#disk.rename(from, to))
  unlink: Disk['unlink'] = (path) => this.#retried(() => this.#disk.unlink(path))
  makeDir: Disk['makeDir'] = (dir) => this.#disk.makeDir(dir)
}
