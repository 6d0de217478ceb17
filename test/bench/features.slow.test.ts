// The rows of the suite `features`, at a small size. They check their own results. Nothing is timed here.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { featureRows } from '../../bench/features/rows.ts'
import { resultOf } from '../../bench/single/rounds.ts'
import { TARGETS } from '../../bench/targets.ts'

for (const [what, row] of Object.entries(featureRows(0.002))) {
  test(`the row "${what}" runs, and has a target`, { skip: process.platform !== 'linux' }, async () => {
    await using stack = new AsyncDisposableStack()
    const { feature, floor } = await row.prepare(stack)
    const { ratios } = resultOf(what, [[await feature(), await floor()]], row.against)
    assert.equal(TARGETS.filter(({ ratio }) => ratio === ratios[0]!.id).length, 1)
  })
}
