/** Full disks: a membership or entries that a node has accepted and cannot store, and the space that limits a leader's commands. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { quorumRoomBytes, setRoom, status } from '../../../core/raft/index.ts'
import type { Message } from '../../../core/raft/index.ts'
import { Cluster, entriesOf, founding, membership } from './cluster.ts'

const FULL = { commandBytes: -1, entryBytes: 0 }
const ROOMY = { commandBytes: Infinity, entryBytes: Infinity }

test('the only voter, without space for the new membership, abandons its transfer and leads on', () => {
  const cluster = new Cluster()
  for (const id of ['n1', 'n2', 'n3']) cluster.add(id, membership(['n1'], ['n2', 'n3']))
  cluster.advance(1000)
  cluster.step('n1', { type: 'tick' })
  cluster.settle()
  setRoom(cluster.node('n1').raft, FULL)
  assert.ok(cluster.change('n1', ['n1', 'n2', 'n3'], []).ok)
  cluster.settle()
  const { term, commitIndex, lastIndex } = status(cluster.node('n1').raft)
  assert.equal(lastIndex, commitIndex + 1, 'the new voters have the entry, the old voter does not')
  cluster.step('n1', { type: 'transfer', to: 'n2' })
  cluster.settle()
  const ends = cluster.lines.filter((line) => line.includes(' transfers to '))
  assert.deepEqual(ends, ['n1 transfers to n2: timedOut'])
  const after = status(cluster.node('n1').raft)
  assert.ok(after.role === 'leader' && after.term > term)
  setRoom(cluster.node('n1').raft, ROOMY)
  cluster.advance(100)
  cluster.step('n1', { type: 'tick' })
  cluster.settle()
  const all = [...cluster.nodes.values()].map(({ raft }) => status(raft).commitIndex)
  assert.deepEqual(all, Array(3).fill(status(cluster.node('n1').raft).lastIndex))
})

test('commands must fit on a quorum’s disks in both joint halves', () => {
  const cluster = new Cluster()
  const all = ['n1', 'n2', 'n3', 'n4', 'n5']
  for (const id of all) cluster.add(id, membership(all))
  cluster.advance(2000)
  cluster.step('n1', { type: 'tick' })
  cluster.settle()
  const { raft } = cluster.node('n1')
  assert.equal(status(raft).role, 'leader')
  const report = (rooms: Readonly<Record<string, number>>): void => {
    for (const [id, commandBytes] of Object.entries(rooms))
      setRoom(cluster.node(id).raft, { commandBytes, entryBytes: Infinity })
    cluster.advance(100)
    cluster.step('n1', { type: 'tick' })
    cluster.settle()
  }
  assert.equal(quorumRoomBytes(raft), Infinity)
  report({ n4: 2e6, n5: 1e6 })
  assert.equal(quorumRoomBytes(raft), Infinity, 'three of five disks have space')
  report({ n3: 3e6 })
  assert.equal(quorumRoomBytes(raft), 3e6, 'although the first follower has space')
  assert.ok(cluster.change('n1', ['n1', 'n4', 'n5'], []).ok)
  const room = quorumRoomBytes(raft)
  assert.ok(room < 2e6 && room > 1.99e6, `${room}: the space of n4, less the entry of the new membership`)
})

for (const isResetting of [false, true]) {
  const write = isResetting ? 'a refused write with a reset' : 'a refused write'
  test(`after ${write}, whose first entries a snapshot has replaced, the others are written again`, () => {
    const cluster = new Cluster()
    const members = membership(['n1', 'n2', 'n3'])
    const node = cluster.add('n2', members, { hardState: { term: 1, votedFor: null } })
    const receive = (message: Message): void =>
      cluster.stepOnly('n2', { type: 'message', from: 'n1', message })
    const common = { term: 1, clusterTime: 0 }
    const install = (index: number): void => {
      const meta = { ...founding(members), index, term: 1 }
      receive({ type: 'installSnapshot', ...common, meta, offset: 0, data: new Uint8Array(1), done: true })
      cluster.stepOnly('n2', { type: 'snapshotReceived', index })
    }
    node.isDiskFast = false
    if (isResetting) install(1)
    const prevIndex = isResetting ? 1 : 0
    const entries = entriesOf([1, 1, 1, 1, 1]).slice(prevIndex)
    const prev = { prevIndex, prevTerm: prevIndex }
    receive({ type: 'appendEntries', ...common, ...prev, entries, commitIndex: 0, round: 0 })
    cluster.turn('n2')
    const { sequence } = node.writing!
    install(3)
    node.writing = undefined
    node.isDiskFast = true
    cluster.stepOnly('n2', { type: 'persistRefused', sequence })
    cluster.advance(100)
    const [first] = cluster.step('n2', { type: 'tick' })
    assert.equal(status(node.raft).durableIndex, 5)
    assert.equal(first?.persist?.reset?.meta.index, 3)
    assert.deepEqual(node.disk.entries, entriesOf([1, 1], 4))
  })
}
