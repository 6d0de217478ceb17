// A short run of `npm run fuzz -- --only transport`, always with the same seed.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import { omitStacks } from '../../support/stacks.ts'
import { seeded } from '../../support/seeds.ts'
import { fuzzOnce } from './fuzz.ts'

test('H96: thousands of malformed inputs are refused, or read and written again', (t) => {
  omitStacks(t)
  const random = seeded(20_261_125)
  let refused = 0
  for (let n = 0; n < 4000; n++) if (fuzzOnce(random)) refused++
  assert.ok(refused > 1000 && refused < 4000, `${refused} refused`)
})
