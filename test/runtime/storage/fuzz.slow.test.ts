// A short run of the fuzzer, the same every time. Longer: `npm run fuzz`.

import { test } from 'node:test'

import { omitStacks } from '../../support/stacks.ts'
import { fuzz } from './fuzz.ts'

test('random mutations of the files of a data directory are decoded or refused', async (t) => {
  omitStacks(t)
  await fuzz(1, (cases) => cases < 1500)
})
