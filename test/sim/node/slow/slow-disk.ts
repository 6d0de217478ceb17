/** A disk that writes only so many bytes a second, and needs a fixed time for each write or fsync besides. */
import type { Clock } from '../../../../engine/ports.ts'
import type { Work } from '../../../../runtime/testing/disk.ts'
import { Bottleneck } from './bottleneck.ts'
import { type DiskLimit, FULL_SPEED } from './limits.ts'

export class SlowDisk {
  readonly #clock: Clock
  readonly #writes: Bottleneck
  #latencyMs: number

  constructor(clock: Clock, { bytesPerSecond, latencyMs }: DiskLimit) {
    this.#clock = clock
    this.#writes = new Bottleneck(clock, bytesPerSecond)
    this.#latencyMs = latencyMs
  }

  get queuedBytes(): number {
    return this.#writes.queuedBytes
  }

  /** Calls `run` when the disk has done the work. Only writes and fsyncs wait, because the page cache serves the rest. */
  add(run: () => void, work: Work, bytes: number): void {
    if (work !== 'write' && work !== 'sync') return run()
    this.#writes.add('writes', bytes, () => this.#clock.after(this.#latencyMs, run))
  }

  endSlowness(): void {
    this.#writes.setCapacity(FULL_SPEED)
    this.#latencyMs = 0
  }
}
