/** Decides whether a figure is worse than that of the reference. Each ratio is from one pair of processes; above 1 is worse. */
import { spread } from '../spread.ts'

/** The highest median that is not a regression. */
export const LIMIT = 1.15
/** Below the limit, so that one lucky pair does not hide a regression. */
const SUSPECT = 1.08
/** Pairs that must have measured a figure before it counts as worse. */
const PAIRS = 5

/** `suspect` needs another pair. `noisy` is above the limit, but more than one pair in five disagrees. */
export type Verdict = 'ok' | 'suspect' | 'noisy' | 'worse'

export function verdictOf(ratios: readonly number[]): Verdict {
  if (ratios.length === 0 || !ratios.every((ratio) => ratio > 0 && ratio < Infinity))
    throw new Error(`found the ratios [${ratios.join(', ')}], expected positive numbers`)
  const { median } = spread(ratios)
  if (ratios.length < PAIRS) return median > SUSPECT ? 'suspect' : 'ok'
  if (median <= LIMIT) return 'ok'
  const disagreeing = ratios.filter((ratio) => ratio <= SUSPECT).length
  return disagreeing > ratios.length / PAIRS ? 'noisy' : 'worse'
}
