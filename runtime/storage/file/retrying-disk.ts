/**
 * A disk that waits while the process or the machine has reached its limit of open files. This is temporary: an application
 * may run out of descriptors in a burst of connections. Meanwhile `isWaiting` makes the node refuse new commands.
 */
import { Backoff } from '../../../core/base/time.ts'
import type { Clock, Timer } from '../../../core/ports.ts'
import { type Disk, isOutOfDescriptors } from './disk.ts'

const FIRST_MS = 10
const LAST_MS = 500

export class RetryingDisk implements Disk {
  readonly stat: Disk['stat']
  readonly #disk: Disk
  readonly #clock: Clock
  /** The waiting calls: a function that ends each wait, with its timer. */
  readonly #waits = new Map<() => void, Timer>()
  #isRetrying = false

  constructor(disk: Disk, clock: Clock) {
    this.stat = disk.stat
    this.#disk = disk
    this.#clock = clock
  }

  /** True while a call waits for a file descriptor. */
  get isWaiting(): boolean {
    return this.#waits.size > 0
  }

  /**
   * Begins to wait. Before this call, and after `end`, errors are thrown at once, so that a starting node reports
   * them.
   */
  begin(): void {
    this.#isRetrying = true
  }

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
      try {
        return await act()
      } catch (error) {
        if (!this.#isRetrying || !isOutOfDescriptors(error)) throw error
      }
      await new Promise<void>((resolve) => {
        const wake = (): void => {
          this.#waits.delete(wake)
          resolve()
        }
        this.#waits.set(wake, this.#clock.after(backoff.next(), wake))
      })
    }
  }

  open: Disk['open'] = (...call) => this.#retried(() => this.#disk.open(...call))
  list: Disk['list'] = (dir) => this.#retried(() => this.#disk.list(dir))
  syncDir: Disk['syncDir'] = (dir) => this.#retried(() => this.#disk.syncDir(dir))
  space: Disk['space'] = (dir) => this.#retried(() => this.#disk.space(dir))
  rename: Disk['rename'] = (from, to) => this.#disk.rename(from, to)
  unlink: Disk['unlink'] = (path) => this.#disk.unlink(path)
  makeDir: Disk['makeDir'] = (dir) => this.#disk.makeDir(dir)
}
