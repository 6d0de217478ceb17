/** Leadership transfers that a leader begins by itself, and when it abandons them. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { successorWithFasterDisk, status } from '../../../core/raft/index.ts'
import { Cluster, membership } from './cluster.ts'

const ids = ['n1', 'n2', 'n3']

function ledByN1(): Cluster {
  const cluster = new Cluster()
  for (const id of ids) cluster.add(id, membership(ids))
  cluster.timeout('n1')
  cluster.run(100)
  return cluster
}

test('H57: a leader that was removed steps down after an election timeout, if no voter takes over', () => {
  const cluster = ledByN1()
  assert.ok(cluster.change('n1', ['n2', 'n3'], []).ok)
  let asked = 0
  for (let passed = 0; passed <= 1200; passed += 10) {
    cluster.advance(10)
    cluster.step('n1', { type: 'tick' })
    asked += cluster.network.filter(({ message }) => message.type === 'timeoutNow').length
    const others = cluster.network.filter(({ message }) => message.type !== 'timeoutNow')
    cluster.network.splice(0, Infinity, ...others)
    cluster.settle()
    if (passed === 900) assert.equal(status(cluster.node('n1').raft).role, 'leader')
  }
  assert.equal(status(cluster.node('n1').raft).role, 'follower')
  assert.ok(asked > 10, 'with each heartbeat')
  assert.deepEqual(
    cluster.lines.filter((line) => line.includes(' transfers to ')),
    [],
    'no caller has requested it',
  )
})

test('H08: a successor that was paused does not depose the leader when the transfer is over', () => {
  const cluster = ledByN1()
  const buffered: (typeof cluster.network)[number][] = []
  const pass = (ms: number): void => {
    for (let passed = 0; passed < ms; passed += 10) {
      cluster.advance(10)
      for (const id of ['n1', 'n3']) cluster.step(id, { type: 'tick' })
      while (cluster.network.length > 0) {
        const all = cluster.network.splice(0)
        buffered.push(...all.filter(({ to }) => to === 'n2'))
        for (const { from, to, message } of all)
          if (to !== 'n2') cluster.step(to, { type: 'message', from, message })
      }
    }
  }
  cluster.step('n1', { type: 'transfer', to: 'n2' })
  pass(1500)
  assert.ok(buffered.some(({ message }) => message.type === 'timeoutNow'))
  assert.ok(cluster.propose('n1'))
  pass(500)
  for (const { from, message } of buffered) cluster.step('n2', { type: 'message', from, message })
  cluster.run(500)
  const { role, term } = status(cluster.node('n1').raft)
  assert.deepEqual([role, term], ['leader', 1])

  cluster.step('n1', { type: 'transfer', to: 'n2' })
  cluster.run(100)
  assert.equal(status(cluster.node('n2').raft).role, 'leader')
})

describe('H78: a leader whose disk is much slower than those of a quorum', () => {
  const successor = (cluster: Cluster) => successorWithFasterDisk(cluster.node('n1').raft, 0)

  /**
   * One write that takes `diskMs` on the leader's disk. Returns the successor that was found meanwhile, if
   * any.
   */
  function write(cluster: Cluster, diskMs: number): string | undefined {
    let found: string | undefined
    cluster.node('n1').isDiskFast = false
    assert.ok(cluster.propose('n1'))
    cluster.settle()
    for (let passed = 0; passed < diskMs; passed += 50) {
      cluster.run(50)
      found ??= successor(cluster)
    }
    if (cluster.node('n1').writing !== undefined) cluster.finishWrite('n1')
    return found
  }

  test('finds a voter with a faster disk after it was behind for three election timeouts', () => {
    const cluster = ledByN1()
    assert.equal(write(cluster, 2000), undefined)
    assert.equal(write(cluster, 800), undefined)
    assert.equal(write(cluster, 800), 'n2')
    assert.equal(successor(cluster), undefined, 'no transfer while its disk lacks no entry')
  })

  test('finds a successor while a single write hangs', () => {
    const cluster = ledByN1()
    assert.equal(write(cluster, 2900), undefined)
    assert.equal(write(ledByN1(), 3200), 'n2')
  })

  test('remains leader if it is rarely slow, but not if it is slow more often than not', () => {
    const rarely = ledByN1()
    const often = ledByN1()
    let found: string | undefined
    for (let round = 0; round < 20; round++) {
      assert.equal(write(rarely, 1000), undefined)
      for (let n = 0; n < 12; n++) assert.equal(write(rarely, 100), undefined)
      found ??= write(often, 1000)
      for (let n = 0; n < 5; n++) found ??= write(often, 100)
    }
    assert.equal(found, 'n2')
  })

  test('still counts as slow after a minute without writes', () => {
    const cluster = ledByN1()
    assert.equal(write(cluster, 2000), undefined)
    cluster.run(60_000)
    assert.equal(write(cluster, 2000), 'n2')
  })

  test('remains leader if the others are as slow, because nothing is committed without its disk', () => {
    const cluster = ledByN1()
    for (const id of ids) cluster.node(id).isDiskFast = false
    assert.ok(cluster.propose('n1'))
    for (let passed = 0; passed < 5000; passed += 50) {
      cluster.run(50)
      assert.equal(successor(cluster), undefined)
    }
  })

  test('transfers leadership only to a voter that has stored what its own disk lacks', () => {
    const cluster = new Cluster()
    const five = ['n1', 'n2', 'n3', 'n4', 'n5']
    for (const id of five) cluster.add(id, membership(five))
    cluster.timeout('n1')
    cluster.run(100)
    cluster.node('n2').isDiskFast = false
    assert.equal(write(cluster, 3500), 'n3')
  })
})
