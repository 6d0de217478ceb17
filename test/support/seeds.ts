import { Stream } from '../../runtime/testing/prng.ts'
import { rounds } from './repeats.ts'

/**
 * The seeds of a randomized test: 1 to `usual`, and before a release 1 to `all` (repeats.ts). `SEEDS=5000` runs 1 to 5000,
 * and `SEED=17` only 17.
 */
export function seeds(all: number, usual = 1): number[] {
  const { SEED, SEEDS } = process.env
  if (SEED !== undefined) return [Number(SEED)]
  return Array.from({ length: Number(SEEDS ?? rounds(usual, all)) }, (_, at) => at + 1)
}

/**
 * The offsets at which a test damages `length` bytes: the first and last 64, where formats have their headers and checksums,
 * and one of every seven between them. Before a release, all.
 */
export const offsets = (length: number): number[] =>
  Array.from({ length }, (_, at) => at).filter((at) => at < 64 || at >= length - 64 || at % 7 < rounds(1, 7))

/** Returns a number from 0 up to, but not including, 1. */
export type Random = () => number
/** Returns an integer from 0 up to, but not including, `below`. */
export type RandomInteger = (below: number) => number

/** The simulators' generator as a function, in place of `Math.random`. */
export function seeded(seed: number): Random {
  const stream = new Stream(seed, 'test')
  return () => stream.float()
}

export function seededIntegers(seed: number): RandomInteger {
  const stream = new Stream(seed, 'test')
  return (below) => stream.below(below)
}

export const pick = <T>(chance: RandomInteger, from: readonly T[]): T => from[chance(from.length)]!
