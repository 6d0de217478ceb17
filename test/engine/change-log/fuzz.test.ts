// A short run of `npm run fuzz -- --only changes`, always with the same seed.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { omitStacks } from '../../support/stacks.ts'
import { seeded } from '../../support/seeds.ts'
import { fuzzOnce } from './fuzz.ts'

test('damaged blocks of changes are refused, or always read the same', (t) => {
  omitStacks(t)
  const random = seeded(7)
  let refused = 0
  for (let n = 0; n < 4000; n++) if (fuzzOnce(random)) refused++
  assert.ok(refused > 1000 && refused < 3900, `${refused} of 4000 were refused`)
})
