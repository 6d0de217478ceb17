/**
 * A disk that waits while the process or the machine has reached its limit of open files. This is temporary: an application
 * may run out of descriptors in a burst of connections. Meanwhile `isWaiting` makes the node refuse new commands.
 *
 * It also waits for a file that another program keeps open on Windows, however long that takes.
 */
import { isBusyFile } from '../../../engine/helpers/busy-files.ts'
import { Backoff } from '../../../core/base/time.ts'
import type { Clock, Timer } from '../../../engine/ports.ts'
import { type Disk, isOutOfDescriptors } from './disk.ts'

const FIRST_MS = 10
const LAST_MS = 500

export class RetryingDisk implements Disk {
  readonly stat: Disk['stat']
  readonly #disk: Disk
  readonly #clock: Clock
  /** The waiting calls: a function that ends each wait, with its timer. */
  readonly #waits = new Map<() => void, Timer>()
  /** How many of them wait for a file descriptor. */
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
