import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Bag } from '../../../engine/helpers/bag.ts'

test('a loop over a bag keeps the order, and skips items that are added or removed meanwhile', () => {
  const bag = new Bag<{ n: number }>()
  const removals = [0, 1, 2].map((n) => bag.add({ n }))
  const seen: number[] = []
  for (const { n } of bag) {
    seen.push(n)
    removals[n]!()
    removals[1]!()
    removals.push(bag.add({ n: 9 }))
  }
  assert.deepEqual([seen, [...bag], bag.isEmpty], [[0, 2], [{ n: 9 }, { n: 9 }], false])
  for (const remove of removals) remove()
  assert.equal(bag.isEmpty, true)
})
