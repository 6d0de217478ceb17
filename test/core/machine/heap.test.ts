// Heaps that core keeps in arrays.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { addToHeap, removeFirst, replaceFirst } from '../../../core/base/heap.ts'

const isBefore = (a: number, b: number) => a < b

test('a heap returns its items in order, also after its first item has changed', async () => {
  await fc.assert(
    fc.property(fc.array(fc.nat(20)), fc.nat(30), (items, changed) => {
      const heap: number[] = []
      for (const item of items) addToHeap(heap, item, isBefore)
      const expected = items.toSorted((a, b) => a - b)
      if (heap.length > 0) {
        replaceFirst(heap, changed, isBefore)
        expected[0] = changed
        expected.sort((a, b) => a - b)
      }
      const taken: number[] = []
      while (heap.length > 0) {
        taken.push(heap[0]!)
        removeFirst(heap, isBefore)
      }
      assert.deepEqual(taken, expected)
    }),
  )
})
