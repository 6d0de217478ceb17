/**
 * Ratios: the only figures that are compared between runs, between machines and with targets. A ratio compares two
 * cases that took turns: it is the median of the ratios within a round, with the lowest and the highest of them as its
 * range. The ratio of the medians would depend on the moments at which the machine was fast.
 */
import type { Case, Measured } from './measure.ts'
import { spread } from './spread.ts'

export interface Ratio {
  readonly id: string
  readonly of: string
  readonly against: string
  readonly ratio: number
  readonly low: number
  readonly high: number
  /** True when a smaller ratio is better: times and bytes. */
  readonly lowerIsBetter?: boolean | undefined
  /** True for a figure with a unit, which `id` names. It depends on the machine. */
  readonly absolute?: boolean | undefined
}

export interface Comparison {
  readonly id: string
  /** Ids of cases. */
  readonly of: string
  readonly against: string
  /** Default: compares operations per second. `cpu`: operations per second of CPU time. */
  readonly by?: 'cpu' | undefined
  /** Compares the times of an operation instead of the rates. */
  readonly lowerIsBetter?: boolean | undefined
}

/** Compares a case of Concord with that of a peer, whose id is the same after the peer's name. */
export const versus = ({ id }: Pick<Case, 'id'>, peer: string): Comparison => ({
  id: `${id} / ${peer}`,
  of: id,
  against: `${peer}: ${id}`,
})

/** Compares the CPU time of an operation of one case with that of another. */
export const cpuTime = (name: string, of: string, against: string): Comparison => ({
  id: `CPU time: ${name}`,
  of,
  against,
  by: 'cpu',
  lowerIsBetter: true,
})

/** A figure with a unit, of which less is better. */
export function absolute(id: string, figures: readonly number[]): Ratio {
  const { median: ratio, low, high } = spread(figures)
  return { id, of: id, against: '1', ratio, low, high, lowerIsBetter: true, absolute: true }
}

/** A short slice can use less CPU time than the system's clock resolves. */
const LEAST_MICROS = 0.001

export function compare(measured: readonly Measured[], comparisons: readonly Comparison[]): Ratio[] {
  const byId = new Map(measured.map((each) => [each.id, each]))
  return comparisons.flatMap(({ id, of, against, by, lowerIsBetter }) => {
    const ours = byId.get(of)
    const theirs = byId.get(against)
    if (ours === undefined || theirs === undefined) return []
    const [our, their] = [roundsOf(ours, by), roundsOf(theirs, by)]
    const perRound = our.map((figure, round) =>
      lowerIsBetter === true ? their[round]! / figure : figure / their[round]!,
    )
    const { median: ratio, low, high } = spread(perRound)
    return [{ id, of, against, ratio, low, high, ...(lowerIsBetter === true && { lowerIsBetter }) }]
  })
}

const roundsOf = ({ rounds, cpuMicros }: Measured, by: 'cpu' | undefined): readonly number[] =>
  by === undefined ? rounds : cpuMicros.map((micros) => 1e6 / Math.max(micros, LEAST_MICROS))
