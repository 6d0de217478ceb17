// The values of a reported change stay valid as long as it is referenced, whatever happens to the key.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { appliedBatch } from '../../../core/hooks/applied.ts'
import { Log, c, type encode } from '../../support/machine.ts'

test('a change that is read late has the values of its own revision', () => {
  const log = new Log()
  const batches: ReturnType<typeof appliedBatch>[] = []
  const commit = (...commands: Parameters<typeof encode>[0][]): void => {
    const { changes } = log.commit(...commands)
    const entry = { index: log.entries.length, term: 1, clusterTime: 0, wallTime: 0 }
    batches.push(appliedBatch(entry, changes, log.machine.revision, false))
  }
  commit(c.put('a', 1))
  commit(c.put('a', 'x'.repeat(100)), c.put('b', [1]))
  commit(c.increment('n', 2), c.increment('n', 3))
  commit(c.touch('a', 1000))
  commit(c.put('a', 'y'.repeat(10_000)))
  commit(c.delete('a'), c.put('b', 'over'), c.put('n', 0))
  const seen = batches.flatMap(({ changes }) =>
    changes.map(({ type, key, value, previous }) => [type, key, value, previous]),
  )
  assert.deepEqual(seen, [
    ['put', 'a', 1, undefined],
    ['put', 'a', 'x'.repeat(100), 1],
    ['put', 'b', [1], undefined],
    ['put', 'n', 2, undefined],
    ['put', 'n', 5, 2],
    ['touch', 'a', 'x'.repeat(100), 'x'.repeat(100)],
    ['put', 'a', 'y'.repeat(10_000), 'x'.repeat(100)],
    ['delete', 'a', undefined, 'y'.repeat(10_000)],
    ['put', 'b', 'over', [1]],
    ['put', 'n', 0, 5],
  ])
})
