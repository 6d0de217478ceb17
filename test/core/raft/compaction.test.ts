/** Entries that a leader drops before their time, because they must not be sent to other members. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { snapshotMeta, status } from '../../../core/raft/index.ts'
import { Cluster, membership } from './cluster.ts'

const ids = ['n1', 'n2', 'n3']

test('a follower that is receiving a snapshot continues with the log, so that its transfers end', () => {
  const cluster = new Cluster({ retainBytes: 1000 })
  for (const id of ids) cluster.add(id, membership(ids))
  cluster.timeout('n1')
  cluster.run(100)
  const write = (): void => {
    cluster.propose('n1')
    cluster.settle(['n1', 'n2'])
  }
  const snapshot = (): number => {
    const { raft, disk } = cluster.node('n1')
    const meta = (disk.snapshot = snapshotMeta(raft, status(raft).appliedIndex))
    cluster.step('n1', { type: 'snapshotTaken', meta, dropThrough: meta.index })
    return meta.index
  }
  write()
  write()
  cluster.run(1500, ['n1', 'n2'])
  const first = snapshot()
  for (let passed = 0; cluster.node('n3').chunksToWrite.length === 0; passed += 10) {
    assert.ok(passed < 5000, 'no transfer has begun')
    cluster.advance(10)
    cluster.step('n1', { type: 'tick' })
    cluster.doChunks('n1')
    cluster.deliver(() => true)
  }
  write()
  const second = snapshot()
  cluster.run(500)
  const { snapshotIndex, appliedIndex } = status(cluster.node('n3').raft)
  assert.deepEqual([snapshotIndex, appliedIndex], [first, second])
})
