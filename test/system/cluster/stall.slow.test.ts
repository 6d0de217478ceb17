// A member whose event loop is blocked while it asks the others.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { useRealClock } from '../../support/clock.ts'
import { localCluster } from '../../support/local-cluster.ts'

test('a member that stalls before its questions are sent does not take the others for unreachable', async (t) => {
  useRealClock(t)
  const cluster = await localCluster(t, ['n1', 'n2', 'n3'])
  const [db] = await cluster.startAll()
  const members = db!.cluster.status({ timeoutMs: 60_000 })
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1500)
  assert.deepEqual(
    (await members).map(({ reachable }) => reachable),
    [true, true, true],
  )
})
