// The store's regular check of an index does work in proportion to the writes, not to the size of the index.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ReadTaps } from '../../../core/hooks/read-taps.ts'
import { IndexCheck } from '../../../engine/calls/scan/index-check.ts'
import { OWN_READ } from '../../../engine/calls/access/transforms.ts'
import { Log, c, entryData } from '../../support/machine.ts'

test('after 20,000 of 200,000 keys have changed, the check looks only at those', () => {
  const log = new Log()
  const taps = new ReadTaps()
  let visitedKeys = 0
  taps.concernsKey = () => (visitedKeys++, false)
  const check = new IndexCheck({ prefix: '', paths: [[]], unique: false, multi: false })
  const visitedAfterWriting = (count: number): number => {
    const keys = Array.from({ length: count }, (_, at) => `key/${at}`)
    log.commitData(entryData(keys.map((key) => c.put(key, count))))
    for (const key of keys) check.written(key)
    visitedKeys = 0
    while (check.step(log.machine, taps, OWN_READ) === 'pending');
    return visitedKeys
  }
  assert.equal(visitedAfterWriting(200_000), 200_000)
  assert.equal(visitedAfterWriting(20_000), 20_000)
  // The list of changed keys still has a bound.
  assert.equal(visitedAfterWriting(30_000), 200_000)
})
