/**
 * A leader whose log has another entry at the index of a committed one is detected, wherever in the log that
 * entry is.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { CommittedConflict } from '../../../core/raft/index.ts'
import type { Message } from '../../../core/raft/index.ts'
import { Cluster, entriesOf, founding, membership } from './cluster.ts'

const MEMBERS = membership(['n1', 'n2', 'n3'])

/** n1 has the snapshot 5/3, whose entries are compacted, then 6/3 and 7/3; 6/3 is committed. */
function follower(): Cluster {
  const cluster = new Cluster()
  cluster.add('n1', MEMBERS, {
    hardState: { term: 9, votedFor: null },
    snapshot: { ...founding(MEMBERS), index: 5, term: 3 },
    entries: entriesOf([3, 3], 6),
  })
  append(cluster, 5, 3, [], 6)
  append(cluster, 5, 3, [3], 6)
  return cluster
}

const hear = (cluster: Cluster, message: Message): void =>
  void cluster.step('n1', { type: 'message', from: 'n2', message })

function append(
  cluster: Cluster,
  prevIndex: number,
  prevTerm: number,
  terms: number[],
  commitIndex = 0,
): void {
  const entries = entriesOf(terms, prevIndex + 1)
  const rest = { round: 1, clusterTime: 0 }
  hear(cluster, { type: 'appendEntries', term: 9, prevIndex, prevTerm, entries, commitIndex, ...rest })
}

function install(cluster: Cluster, index: number, term: number): void {
  const meta = { ...founding(MEMBERS), index, term }
  const rest = { offset: 0, data: new Uint8Array(1), done: false, clusterTime: 0 }
  hear(cluster, { type: 'installSnapshot', term: 9, meta, ...rest })
}

const contradicting: Record<string, (cluster: Cluster) => void> = {
  'the entry before those sent': (cluster) => append(cluster, 6, 4, []),
  'an entry above the snapshot': (cluster) => append(cluster, 5, 3, [4]),
  'the last entry of the snapshot': (cluster) => append(cluster, 4, 3, [4]),
  'an entry within the snapshot, by its term': (cluster) => append(cluster, 1, 1, [4]),
  'the end of the leader’s snapshot': (cluster) => install(cluster, 6, 4),
}

for (const [what, speak] of Object.entries(contradicting)) {
  test(`H46: a leader whose log conflicts with committed entries is detected by ${what}`, () => {
    const cluster = follower()
    assert.throws(() => speak(cluster), CommittedConflict)
  })
}

test('uncommitted entries are replaced, and older entries of the leader agree', () => {
  const cluster = follower()
  append(cluster, 0, 0, [1, 1, 2, 3, 3, 3])
  install(cluster, 4, 3)
  append(cluster, 6, 3, [9])
  assert.deepEqual(cluster.node('n1').disk.entries.at(-1)?.term, 9)
})
