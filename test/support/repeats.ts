/**
 * How often a test is repeated. Every test runs in the gate; `.ci/run --release` sets `TEST_REPEATS=all`, and so repeats
 * it with more seeds, rounds, versions and bundlers. Only this file reads that variable, and neither function can reduce
 * a test to no run at all.
 */
import assert from 'node:assert/strict'

const REPEATS_ALL = process.env['TEST_REPEATS'] === 'all'

/** A number of rounds or seeds: `usual`, or `all` before a release. */
export function rounds(usual: number, all: number): number {
  assert.ok(usual >= 1 && all >= usual, `rounds must be 1 <= usual <= all, found ${usual} and ${all}`)
  return REPEATS_ALL ? all : usual
}

/** What the same test runs with, such as versions of a compiler: `usual`, and before a release also `further`. */
export function variants<T>(usual: readonly T[], further: readonly T[]): readonly T[] {
  assert.ok(usual.length > 0, 'a test needs at least one usual variant')
  return REPEATS_ALL ? [...usual, ...further] : usual
}
