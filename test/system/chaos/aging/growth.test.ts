import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Figure, trendsOf, warningsIn } from './growth.ts'

const MIB = 1024 * 1024

const grown = (figure: Figure, values: readonly number[]): Figure[] =>
  trendsOf(values.map((value) => ({ threads: 30, [figure]: value })))
    .filter(({ hasGrown }) => hasGrown)
    .map((trend) => trend.figure)

const nine = (valueAt: (round: number) => number): number[] =>
  Array.from({ length: 9 }, (_, round) => valueAt(round))

test('a leak in each of nine rounds is growth of that figure alone', () => {
  const leaks: [Figure, start: number, perRound: number][] = [
    ['heapBytes', 90 * MIB, 0.5 * MIB],
    ['externalBytes', 30 * MIB, 1.1 * MIB],
    ['descriptors', 100, 3],
    ['threads', 30, 1],
    ['timers', 40, 5],
    ['keys', 1000, 2],
    ['diskBytes', 12 * MIB, 1.1 * MIB],
    ['changeLogBytes', MIB, 8 * MIB],
    ['logRows', 0, 200],
    ['otherRows', 10, 1],
    ['callCpuMs', 0.1, 0.1],
    ['visitCpuMs', 50, 50],
    ['takeoverCpuMs', 300, 150],
  ]
  for (const [figure, start, perRound] of leaks)
    assert.deepEqual(
      grown(
        figure,
        nine((round) => start + round * perRound),
      ),
      [figure],
    )
})

test('a figure that rises and falls, or has a peak, has not grown', () => {
  assert.deepEqual(
    grown(
      'diskBytes',
      nine((round) => (round % 3) * 64 * MIB),
    ),
    [],
  )
  assert.deepEqual(grown('callCpuMs', [1, 1, 1, 9, 9, 9, 9, 1.5, 9]), [])
  assert.deepEqual(grown('descriptors', [90, 100, 90, 90, 90, 90, 108, 108, 108]), [])
  assert.deepEqual(grown('descriptors', [90, 100, 90, 90, 90, 90, 109, 109, 109]), ['descriptors'])
})

test('too few samples, or a figure that was not measured, cannot pass for the absence of growth', () => {
  assert.throws(() => grown('timers', [1, 1]), /found 2, expected at least 3/)
  assert.throws(() => grown('timers', [1, 1, NaN]), /timers: found 1,1,NaN/)
  assert.throws(() => trendsOf([{ timers: 1 }, { timers: 1 }, {}]), /timers: found 1,1,,/)
})

test('the warnings of Node.js are found among the lines of a log', () => {
  const output = [
    '{"level":40,"msg":"(node:1) is no warning here"}',
    '(node:17) MaxListenersExceededWarning: 11 listeners',
    '(node:18) MaxListenersExceededWarning: 11 listeners',
    '(node:17) [DEP0005] DeprecationWarning: Buffer()',
  ]
  assert.deepEqual(warningsIn(output.join('\n')), [
    'MaxListenersExceededWarning: 11 listeners',
    '[DEP0005] DeprecationWarning: Buffer()',
  ])
})
