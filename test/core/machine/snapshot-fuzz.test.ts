// A short run of `npm run fuzz -- --only state`, always with the same seed.

import { test } from 'node:test'
import { assertSomeRefused } from '../../support/damage.ts'
import { fuzzOnce } from './snapshot-fuzz.ts'

test('damaged states are refused, or loaded and saved again', (t) => assertSomeRefused(t, fuzzOnce, 300))
