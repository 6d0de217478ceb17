/**
 * `fsync: 'interval'`: an fsync in the background makes writes durable at most one interval later. If nothing is written for
 * `IDLE_MS` after that, the log is notified that it is idle. After `settle`, nothing runs in the background, and the file may
 * be closed.
 */
import type { Clock, Timer } from '../../../../engine/ports.ts'
import { type OpenSegment, syncSegment } from './open-segment.ts'

/** So long that a log with occasional writes never becomes idle: the first write after that waits for an fsync. */
const IDLE_MS = 1000

export interface SyncOwner {
  /** An fsync has failed; the write was acknowledged long before. */
  failed(error: unknown): void
  /** Everything is on stable storage, and nothing has been written for `IDLE_MS`. */
  idle(): void
}

export class IntervalSync {
  readonly #clock: Clock
  readonly #intervalMs: number
  readonly #owner: SyncOwner
  #idleTimer: Timer | undefined
  #timer: Timer | undefined
  /** The fsync in progress. */
  #syncing: Promise<void> | undefined

  constructor(clock: Clock, intervalMs: number, owner: SyncOwner) {
    this.#clock = clock
    this.#intervalMs = intervalMs
    this.#owner = owner
  }

  /** Schedules an fsync, at most one interval from now. */
  schedule(segment: OpenSegment): void {
    this.#restartIdleTimer()
    this.#timer ??= this.#clock.after(
      this.#intervalMs,
      () => {
        this.#timer = undefined
        this.#syncing = Promise.resolve(this.#syncing)
          .then(() => this.#sync(segment))
          .catch((error: unknown) => this.#owner.failed(error))
      },
      { keepAlive: false },
    )
  }

  async #sync(segment: OpenSegment): Promise<void> {
    if (segment.durable < segment.end) await syncSegment(segment)
    if (this.#timer !== undefined || segment.durable < segment.end) return
    this.#idleTimer ??= this.#clock.after(IDLE_MS, () => {
      this.#idleTimer = undefined
      this.#owner.idle()
    })
  }

  #restartIdleTimer(): void {
    if (this.#idleTimer !== undefined) this.#clock.cancel(this.#idleTimer)
    this.#idleTimer = undefined
  }

  /**
   * Cancels a scheduled fsync, and waits for one in progress. The caller must then fsync the remaining writes itself.
   */
  async settle(): Promise<void> {
    if (this.#timer !== undefined) this.#clock.cancel(this.#timer)
    this.#timer = undefined
    await this.#syncing
    this.#restartIdleTimer()
  }
}
