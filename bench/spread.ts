/** The median and the range of figures. Apart from measure.ts, so that reports and their tests do not load tinybench. */

export interface Spread {
  readonly median: number
  readonly low: number
  readonly high: number
}

export function spread(figures: readonly number[]): Spread {
  const sorted = figures.toSorted((a, b) => a - b)
  return { median: median(sorted), low: sorted[0]!, high: sorted.at(-1)! }
}

function median(sorted: readonly number[]): number {
  const middle = sorted.length >> 1
  return sorted.length % 2 === 1 ? sorted[middle]! : (sorted[middle - 1]! + sorted[middle]!) / 2
}
