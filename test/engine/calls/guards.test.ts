// Guards in a cluster: expiry, and the apply version. test/system/contract/guards.ts has every write on every surface.

import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { GUARD_VERSION, SEVERAL_GUARDS_VERSION } from '../../../core/machine/index.ts'
import { encodeObjection } from '../../../engine/raft-driver/peers/peer-answers.ts'
import { decodeCall } from '../../../engine/raft-driver/peers/peer-calls.ts'
import { atEnd } from '../../support/node.ts'
import { HeldCluster } from '../../support/held/cluster.ts'

async function withLock(t: TestContext) {
  const cluster = new HeldCluster(3)
  atEnd(t, () => cluster.stop())
  const leader = await cluster.elect()
  const settled = async <T>(work: Promise<T>, ms = 200): Promise<T> => {
    work.catch(() => undefined)
    await cluster.clock.advance(ms)
    return work
  }
  const { revision } = await settled(leader.db.put('lock', 1, { ttl: 60 }))
  const versions = (): number[] => cluster.nodes.map(({ raftNode }) => raftNode.machine.settings.applyVersion)
  return { cluster, leader, settled, versions, guard: { key: 'lock', createRevision: revision } }
}

test('the first guarded write raises the apply version, and keeps its order and its value', async (t) => {
  const { cluster, leader, settled, versions, guard } = await withLock(t)
  assert.deepEqual(versions(), [1, 1, 1])
  const { db } = cluster.followers(leader)[0]!
  const value = { n: 1 }
  const writes = Promise.all([db.put('a', value, { guard }), db.put('b', 1, { guard }), db.put('b', 2)])
  value.n = 2
  await settled(writes)
  assert.deepEqual(await settled(db.getMany(['a', 'b'])), [{ n: 1 }, 2])
  assert.deepEqual(versions(), [GUARD_VERSION, GUARD_VERSION, GUARD_VERSION])
})

test('a guarded write is refused while a member does not support guards', async (t) => {
  const { cluster, leader, settled, versions, guard } = await withLock(t)
  const { raftNode } = cluster.followers(leader)[0]!
  const answer = raftNode.answer.bind(raftNode)
  raftNode.answer = async (question) =>
    decodeCall(question).kind === 'settings' ? encodeObjection('no such setting') : answer(question)
  await assert.rejects(settled(leader.db.put('a', 1, { guard })), {
    code: 'UNSUPPORTED',
    outcome: 'not-applied',
    message: /^guards cannot be used in this cluster yet: the version of \S+ does not support this/,
  })
  assert.deepEqual([await settled(leader.db.get('a')), ...versions()], [undefined, 1, 1, 1])
  raftNode.answer = answer
  await settled(leader.db.put('a', 1, { guard }))
})

test('only a write with different guards needs the apply version for several', async (t) => {
  const { cluster, leader, settled, versions, guard } = await withLock(t)
  const other = { key: 'other', createRevision: (await settled(leader.db.put('other', 1))).revision }
  const db = leader.db.with({ guard })
  await settled(db.put('a', 1, { guard: { ...guard } }))
  const { raftNode } = cluster.followers(leader)[0]!
  const answer = raftNode.answer.bind(raftNode)
  raftNode.answer = async (question) =>
    decodeCall(question).kind === 'settings' ? encodeObjection('no such setting') : answer(question)
  await assert.rejects(settled(db.put('a', 2, { guard: other })), {
    code: 'UNSUPPORTED',
    outcome: 'not-applied',
    message: /^several guards on one write cannot be used in this cluster yet: the version of \S+ does not/,
  })
  assert.deepEqual(new Set(versions()), new Set([GUARD_VERSION]))
  raftNode.answer = answer
  await settled(db.put('a', 2, { guard: other }))
  assert.deepEqual(new Set(versions()), new Set([SEVERAL_GUARDS_VERSION]))
})
