// A short run of `npm run fuzz -- --only json`, always with the same seed.

import { test } from 'node:test'
import { assertSomeRefused } from '../../support/damage.ts'
import { fuzzOnce } from './json-fuzz.ts'

test('damaged JSON is refused, or read and written again', (t) => assertSomeRefused(t, fuzzOnce, 2000))
