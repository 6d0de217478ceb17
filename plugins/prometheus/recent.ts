/**
 * Quantiles of the last five to ten minutes. Timings count from the start of the node, so the counts at the beginning
 * of a window are stored and subtracted.
 */
import { middleOf, type Timings } from './histograms.ts'

/** Duration of a window; quantiles cover the current and the previous one. */
export const WINDOW_MS = 300_000

const QUANTILES = [0.5, 0.9, 0.99] as const

const NO_QUANTILES = QUANTILES.map((quantile) => [quantile, NaN] as const)

export class RecentQuantiles {
  /** The counts at the beginning of the previous window. */
  #before = new Map<Timings, Float64Array>()
  #now = new Map<Timings, Float64Array>()
  readonly #all: readonly Timings[]

  constructor(all: readonly Timings[]) {
    this.#all = all
  }

  /** Begins a window. */
  rotate(): void {
    this.#before = this.#now
    this.#now = new Map(
      this.#all.flatMap((timings) =>
        timings.counts === undefined ? [] : [[timings, timings.counts.slice()] as const],
      ),
    )
  }

  /** In milliseconds; NaN if there were no observations in that time. */
  quantiles(timings: Timings): readonly (readonly [quantile: number, ms: number])[] {
    const earlier = this.#before.get(timings)
    const recent = timings.counts?.map((count, slot) => count - (earlier?.[slot] ?? 0))
    const total = recent?.reduce((sum, count) => sum + count, 0) ?? 0
    if (recent === undefined || total === 0) return NO_QUANTILES
    return QUANTILES.map((quantile) => {
      let below = 0
      const slot = recent.findIndex((count) => (below += count) >= quantile * total)
      return [quantile, Math.max(1, middleOf(slot)) / 1000]
    })
  }
}
