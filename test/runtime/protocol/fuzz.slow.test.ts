// A short run of `npm run fuzz -- --only requests,answers`, always with the same seed.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { fuzz } from './fuzz.ts'

for (const direction of ['requests', 'answers'] as const) {
  test(`damaged ${direction} end a call with a result or an error of Concord`, async () => {
    const { failed } = await fuzz(direction, 1, (cases) => cases < 150)
    assert.ok(failed > 20 && failed < 150, `${failed} of 150 calls failed`)
  })
}
