// A short run of the fuzzer, the same every time. Longer: `npm run fuzz`.

import { test } from 'node:test'

import { fuzz } from './fuzz.ts'

test('random mutations of segments, snapshots and identities are decoded or refused', async () => {
  await fuzz(1, (cases) => cases < 1500)
})
