import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Verdict, verdictOf } from '../../bench/compare/verdict.ts'

const CASES: readonly (readonly [title: string, ratios: number[], verdict: Verdict])[] = [
  ['an unchanged figure', [1.03], 'ok'],
  ['a better figure', [0.5], 'ok'],
  ['a first pair just below the limit', [1.12], 'suspect'],
  ['a slow pair that new processes do not confirm', [1.6, 1, 1.02], 'ok'],
  ['a slow figure with fewer than five pairs', [2, 2, 2, 2], 'suspect'],
  ['a confirmed figure at the limit', [1.15, 1.1, 1.2, 1.15, 1.15], 'ok'],
  ['a figure that is slower by a third in four pairs of five', [1.33, 1.3, 0.95, 1.4, 1.35], 'worse'],
  ['a figure on which two pairs of five disagree', [1.33, 1.3, 0.95, 1.4, 1], 'noisy'],
]

for (const [title, ratios, verdict] of CASES)
  test(`${title} is ${verdict}`, () => assert.equal(verdictOf(ratios), verdict))

test('a figure that was not measured gets no verdict', () => {
  for (const ratios of [[], [NaN], [0], [1, Infinity]])
    assert.throws(() => verdictOf(ratios), /expected positive numbers/)
})
