/** Schedules the retries of auth. After the node has begun to close, no retry starts. */
import type { Context, Timer } from '../../engine/plugin.ts'

export class Retries {
  readonly #ctx: Context
  readonly #timers = new Set<Timer>()

  constructor(ctx: Context) {
    this.#ctx = ctx
    ctx.onClose(() => this.#timers.forEach((timer) => ctx.clock.cancel(timer)))
  }

  after(delayMs: number, run: () => void): void {
    if (this.#ctx.signal.aborted) return
    const timer = this.#ctx.clock.after(delayMs, () => {
      this.#timers.delete(timer)
      run()
    })
    this.#timers.add(timer)
  }
}
