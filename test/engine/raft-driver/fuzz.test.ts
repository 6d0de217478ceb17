// A short run of `npm run fuzz -- --only calls`, always with the same seed.

import { test } from 'node:test'
import { assertSomeRefused } from '../../support/damage.ts'
import { fuzzOnce } from './fuzz.ts'

test('damaged calls between members and their answers are refused, or read and written again', (t) =>
  assertSomeRefused(t, fuzzOnce, 4000))
