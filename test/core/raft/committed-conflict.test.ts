/**
 * A leader whose log has another entry at the index of a committed one is detected, wherever in the log that
 * entry is.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { commitRecord, CommittedConflict, status } from '../../../core/raft/index.ts'
import type { CommitRecord, Message, TermStart } from '../../../core/raft/index.ts'
import { Cluster, type Disk, entriesOf, founding, membership } from './cluster.ts'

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

// ------------------------------------------------------------------------------------------ term starts

/** @param wallTime 0 as in `entriesOf`; any other value stands for another election. */
const start = (index: number, term: number, wallTime = 0): TermStart => ({
  index,
  term,
  clusterTime: 0,
  wallTime,
})

/** n1 has restarted in term 3 with the entries 1/1, 2/1, 3/3, 4/3, and with the record of an earlier run. */
function restarted(committed: CommitRecord | undefined, more: Partial<Disk> = {}): Cluster {
  const cluster = new Cluster()
  const disk = {
    hardState: { term: 3, votedFor: null },
    entries: entriesOf([1, 1, 3, 3]),
    committed,
    ...more,
  }
  cluster.add('n1', MEMBERS, disk)
  return cluster
}

const OWN = [start(1, 1), start(3, 3)]
const ALL_COMMITTED: CommitRecord = { entry: { index: 4, term: 3 }, termStarts: OWN }
const COMPACTED: Partial<Disk> = { snapshot: { ...founding(MEMBERS), index: 4, term: 3 }, entries: [] }

/** A heartbeat that names no entry, so that only the term starts can reveal a conflict. */
function heartbeat(termStarts: readonly TermStart[], commitIndex = 0): Message {
  const { term } = termStarts.at(-1)!
  const rest = { prevIndex: 0, prevTerm: 0, entries: [], round: 1, clusterTime: 0 }
  return { type: 'appendEntries', term, commitIndex, termStarts, ...rest }
}

const otherHistories: Record<string, readonly [Cluster, readonly TermStart[], index: number]> = {
  'a second leader of the same term': [restarted(ALL_COMMITTED), [start(1, 1), start(3, 3, 7)], 3],
  'a second leader of a term that is not known as committed': [
    restarted(undefined),
    [start(1, 1), start(3, 3, 7)],
    3,
  ],
  'a second leader of a term behind the snapshot': [
    restarted(ALL_COMMITTED, COMPACTED),
    [start(1, 1), start(3, 3, 7), start(9, 4)],
    3,
  ],
  'a later term that begins before the end of what was committed': [
    restarted(ALL_COMMITTED),
    [...OWN, start(4, 5)],
    4,
  ],
  'a list that begins later, with a term that is committed here': [
    restarted(ALL_COMMITTED),
    [start(8, 3, 7), start(9, 4)],
    4,
  ],
  'another term at a snapshot whose term starts are unknown': [
    restarted(undefined, COMPACTED),
    [start(1, 1), start(3, 4)],
    4,
  ],
}

for (const [what, [cluster, termStarts, index]] of Object.entries(otherHistories)) {
  test(`H44: the first heartbeat reveals ${what}`, () => {
    assert.throws(() => hear(cluster, heartbeat(termStarts)), { name: 'CommittedConflict', index })
  })
}

test('H44: no snapshot of another history is installed over committed entries', () => {
  const meta = { ...founding(MEMBERS), index: 90, term: 4 }
  const chunk = { meta, offset: 0, data: new Uint8Array(1), done: true, clusterTime: 0 }
  const message = {
    type: 'installSnapshot',
    term: 4,
    termStarts: [start(1, 1), start(3, 4)],
    ...chunk,
  } as const
  assert.throws(() => hear(restarted(ALL_COMMITTED), message), CommittedConflict)
  hear(restarted(undefined), message)
})

test('a leader without term starts does not overwrite what an earlier run knew as committed', () => {
  assert.throws(() => append(restarted(ALL_COMMITTED), 2, 1, [9]), CommittedConflict)
})

test('a record of an entry that the log no longer has is ignored', () => {
  const cluster = restarted({ entry: { index: 4, term: 2 }, termStarts: [start(1, 1), start(3, 2)] })
  hear(cluster, heartbeat([start(1, 1), start(3, 4)]))
  assert.equal(status(cluster.node('n1').raft).leader, 'n2')
})

test('the leader of an earlier term conflicts only by what it has committed itself', () => {
  const stale = [start(1, 1), start(3, 2)]
  hear(restarted(ALL_COMMITTED), heartbeat(stale, 2))
  assert.throws(() => hear(restarted(ALL_COMMITTED), heartbeat(stale, 3)), CommittedConflict)
})

test('a node stays with its leader when one of another history has no later term', () => {
  const cluster = restarted(ALL_COMMITTED)
  cluster.step('n1', { type: 'message', from: 'n3', message: heartbeat(OWN) })
  hear(cluster, heartbeat([start(1, 1), start(3, 2)], 3))
  hear(cluster, heartbeat([start(1, 1), start(3, 3, 7)], 3))
  assert.equal(status(cluster.node('n1').raft).leader, 'n3')
})

test('a node learns the term starts behind its snapshot from its leader', () => {
  const cluster = restarted(undefined, COMPACTED)
  hear(cluster, heartbeat([...OWN, start(5, 4)]))
  assert.deepEqual(commitRecord(cluster.node('n1').raft), ALL_COMMITTED)
})

test('a commit is not recorded before the term in which it was learned is durable', () => {
  const cluster = restarted(undefined)
  const node = cluster.node('n1')
  node.isDiskFast = false
  append(cluster, 4, 3, [], 4)
  assert.equal(commitRecord(node.raft), undefined)
  cluster.finishWrite('n1')
  assert.deepEqual(commitRecord(node.raft), ALL_COMMITTED)
})
