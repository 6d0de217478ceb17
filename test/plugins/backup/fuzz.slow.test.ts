// A short run of `npm run fuzz -- --only backup`, always with the same seed.

import { test } from 'node:test'
import { assertSomeRefused } from '../../support/damage.ts'
import { rounds } from '../../support/repeats.ts'
import { fuzzOnce } from './fuzz.ts'

test('damaged backup files are refused, or read with all their values', (t) =>
  assertSomeRefused(t, fuzzOnce, rounds(200, 600)))
