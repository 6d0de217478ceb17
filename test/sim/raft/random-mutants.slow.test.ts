// Which conditions `npm run mutants -- --random` disables.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { conditionsIn, sampleOf } from './mutants/random.ts'

test('each alternative of a condition is disabled alone', () => {
  const found = conditionsIn('a.ts', '// if (语)\nif (a || b && c) d()')
  assert.deepEqual(
    found.map(({ line, mutated }) => mutated.split('\n')[line - 1]),
    ['if (false || b && c) d()', 'if (a || false) d()'],
  )
})

test('the sample depends on the seed, and not on the order of the code', () => {
  const all = conditionsIn('a.ts', Array.from({ length: 50 }, (_, at) => `if (a${at}) b()`).join('\n'))
  assert.deepEqual(sampleOf(all.toReversed(), 1, 5), sampleOf(all, 1, 5))
  assert.notDeepEqual(sampleOf(all, 2, 5), sampleOf(all, 1, 5))
})
