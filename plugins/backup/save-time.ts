/** Estimates how long the last backup would take, so that a store which is too large for `close()` is reported while it runs. */
import type { CheckResult, Context } from '../../engine/plugin.ts'
import { MIB } from './targets/timeouts.ts'

const KEY = 'duration'
/** Assumed for the data that no measured backup has covered. */
const ASSUMED_BYTES_PER_MS = (20 * MIB) / 1000
/** The rest is a reserve for locks, jobs and the handover, which come first. The alert has the same share. */
const USABLE_SHARE = 0.5

/** The newest backup to the configured place. It is replicated, because any member may be the last voter. */
interface Measured {
  readonly durationMs: number
  readonly usedBytes: number
}

export class SaveTime {
  readonly #ctx: Context

  /** Only during `setup`. */
  constructor(ctx: Context) {
    this.#ctx = ctx
    ctx.metrics.gauge({
      name: 'closing_estimate',
      unit: 'seconds',
      help: 'How long the backup of the last voter would take if all instances stopped now',
      collect: (set) => set(this.#estimateMs / 1000),
    })
    ctx.metrics.gauge({
      name: 'closing_limit',
      unit: 'seconds',
      help: 'The time that close() has, the backup of the last voter included',
      collect: (set) => set(ctx.state.closeMs / 1000),
    })
  }

  get #usedBytes(): number {
    return this.#ctx.figures().memory.usedBytes
  }

  get #estimateMs(): number {
    const { durationMs = 0, usedBytes = 0 } = this.#ctx.space.local.get<Measured>(KEY) ?? {}
    return durationMs + Math.max(0, this.#usedBytes - usedBytes) / ASSUMED_BYTES_PER_MS
  }

  /** Runs a backup, and records its duration if the cluster accepts that write. */
  async measure<T>(backup: () => Promise<T>): Promise<T> {
    const { clock, space } = this.#ctx
    const [startedMs, usedBytes] = [clock.monotonicMs(), this.#usedBytes]
    const result = await backup()
    const measured: Measured = { durationMs: Math.round(clock.monotonicMs() - startedMs), usedBytes }
    await space.put(KEY, measured).catch(() => undefined)
    return result
  }

  /** For `concord doctor`. */
  check(): CheckResult {
    const { closeMs } = this.#ctx.state
    const estimateMs = this.#estimateMs
    const neededSeconds = Math.ceil(estimateMs / USABLE_SHARE / 1000)
    return {
      check: 'at close',
      result: estimateMs > USABLE_SHARE * closeMs ? 'warning' : 'ok',
      found: `about ${Math.ceil(estimateMs / 1000)} s of the ${closeMs / 1000} s that close() has`,
      expected: 'at most half of that time, so that an orderly stop of all instances loses nothing',
      next: `raise pluginTimeoutMs until shutdownMs + leaveMs + pluginTimeoutMs is at least ${neededSeconds} s, and raise the grace period of the platform by as much`,
    }
  }
}
