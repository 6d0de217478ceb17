/**
 * Combines the results of one suite from several processes. Two nodes with the same config can differ by several percent
 * for as long as their process runs, and more rounds do not change that.
 */
import type { Latency } from './latencies.ts'
import type { Measured } from './measure.ts'
import { spread } from './spread.ts'
import type { Ratio } from './ratios.ts'
import type { SuiteResult } from './suite.ts'

/**
 * Cases have the rounds of all processes. Each ratio, latency and other figure is the median of those of the processes;
 * ratios have the lowest and the highest of them as their range.
 */
export function combine(results: readonly SuiteResult[]): SuiteResult {
  const [first] = results
  if (first === undefined || results.length === 1) return first!
  return {
    measured: first.measured.map((_, at) => ofRounds(results.map(({ measured }) => measured[at]!))),
    ratios: first.ratios.map((_, at) => ofRatios(results.map(({ ratios }) => ratios[at]!))),
    latencies: Object.fromEntries(
      Object.keys(first.latencies ?? {}).map((id) => [
        id,
        medians(results.map(({ latencies }) => latencies![id]!)) as unknown as Latency,
      ]),
    ),
    facts: medians(results.map(({ facts }) => facts ?? {})),
  }
}

function ofRounds(cases: readonly Measured[]): Measured {
  const rounds = cases.flatMap((each) => each.rounds)
  const cpuMicros = cases.flatMap((each) => each.cpuMicros)
  return { ...cases[0]!, rounds, cpuMicros, operationsPerSecond: spread(rounds) }
}

function ofRatios(ratios: readonly Ratio[]): Ratio {
  const { median: ratio, low, high } = spread(ratios.map((each) => each.ratio))
  return { ...ratios[0]!, ratio, low, high }
}

function medians(all: readonly object[]): Record<string, number> {
  const figures = all as readonly Readonly<Record<string, number>>[]
  return Object.fromEntries(
    Object.keys(figures[0]!).map((name) => [name, spread(figures.map((each) => each[name]!)).median]),
  )
}
