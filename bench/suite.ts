/** The interface of a suite, and its result. */
import type { Latency } from './latencies.ts'
import type { Measured, Plan } from './measure.ts'
import type { Ratio } from './ratios.ts'

export interface Settings {
  /** Only checks that the suite works: the figures are meaningless. */
  readonly quick: boolean
  /** The whole matrix. */
  readonly full: boolean
  readonly plan: Plan
  /** Number of processes that run each suite, one after another. */
  readonly processes: number
}

export interface SuiteResult {
  readonly measured: readonly Measured[]
  readonly ratios: readonly Ratio[]
  readonly latencies?: Readonly<Record<string, Latency>> | undefined
  /** Figures other than operations per second, each with its unit in its name. */
  readonly facts?: Readonly<Record<string, number>> | undefined
}

export type Suite = (settings: Settings, say: (line: string) => void) => Promise<SuiteResult>

export function merge(results: readonly SuiteResult[]): SuiteResult {
  return {
    measured: results.flatMap(({ measured }) => measured),
    ratios: results.flatMap(({ ratios }) => ratios),
    latencies: Object.assign({}, ...results.map(({ latencies }) => latencies)) as Record<string, Latency>,
    facts: Object.assign({}, ...results.map(({ facts }) => facts)) as Record<string, number>,
  }
}

/** A suite that runs these parts one after another. */
export const inSequence =
  (parts: readonly Suite[]): Suite =>
  async (settings, say) => {
    const results: SuiteResult[] = []
    for (const part of parts) results.push(await part(settings, say))
    return merge(results)
  }
