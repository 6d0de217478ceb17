/** Matching the changes of a watch yields to the event loop, however large a batch or costly an expression is. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ChangeBatch, Clock } from '../../../engine/plugin.ts'
import { EqualWatches } from '../../../plugins/event-stream/equal-selections.ts'
import { SelectedReading } from '../../../plugins/event-stream/selected-reading.ts'
import { selectionOf } from '../../../plugins/event-stream/selection.ts'
import { memoryNode } from '../../support/node.ts'
import { ampleMemory } from '../../support/result-memory.ts'

const CHANGES = 1000

for (const [hasRegex, costMs, maxTurnMs] of [
  [true, 1, 6],
  [false, 0.1, 60],
] as const) {
  test(`two watches ${hasRegex ? 'with' : 'without'} a regex share each turn, and deliver the batch whole`, () => {
    let nowMs = 0
    const soon: (() => void)[] = []
    const clock = { monotonicMs: () => nowMs, soon: (fn: () => void) => void soon.push(fn) } as Clock
    const changes = Array.from({ length: CHANGES }, (_, n) => ({ type: 'put', key: `k${n}`, valueBytes: 1 }))
    const watches = [0, 1].map(() => {
      const batches = [{ revision: 7, changes }] as unknown as ChangeBatch[]
      const log = { take: () => batches.shift(), whenMore: () => () => {}, position: 7 }
      const watch = { matched: 0, keys: [] as string[] }
      const match = (): object => {
        watch.matched++
        nowMs += costMs
        return {}
      }
      const reading = new SelectedReading(6, {
        equals: new EqualWatches({ read: () => log } as never, clock, selectionOf({})),
        signal: new AbortController().signal,
        selected: { ...selectionOf({}), hasRegex, match },
        previous: false,
        maxBatchBytes: CHANGES,
        clock,
        memory: ampleMemory(),
        tooLarge: () => new Error('too large'),
      })
      const take = (): void => {
        watch.keys = reading.take()?.changes.map(({ key }) => key) ?? []
        assert.equal(reading.position, watch.keys.length === 0 ? 6 : 7)
        reading.whenMore(take)
      }
      take()
      return watch
    })
    assert.ok(nowMs <= 1.5 * maxTurnMs, `the first turn took ${nowMs} ms`)
    while (soon.length > 0) {
      const startedMs = nowMs
      for (const fn of soon.splice(0)) fn()
      assert.ok(nowMs - startedMs <= maxTurnMs, `a turn took ${nowMs - startedMs} ms`)
      assert.ok(Math.abs(watches[0]!.matched - watches[1]!.matched) < 0.6 * CHANGES, 'one watch starves')
    }
    const keys = changes.map(({ key }) => key)
    for (const watch of watches) assert.deepEqual(watch, { matched: CHANGES, keys })
  })
}

test('the regular expressions of one watch are limited together', async (t) => {
  const db = await memoryNode(t, { plugins: { 'event-stream': true } })
  const selections = ['a', 'b', 'c'].map((name) => ({ name, regex: '^.{1,255}$' }))
  await assert.rejects(db.watch({ selections }).next(), {
    code: 'INVALID_ARGUMENT',
    message: /selections\[2\]\.regex: found 1539 steps up to this one, expected at most 1200/,
  })
  assert.equal(db.plugin('event-stream').stats().watches, 0)
})
