/** A member whose answer cannot be used counts as a member that has not answered. */
import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { ConcordError } from '../../../core/errors.ts'
import { BASE_APPLY_VERSION } from '../../../core/machine/index.ts'
import { encodeRefusal } from '../../../engine/raft-driver/peers/peer-answers.ts'
import { decodeCall, type PeerCall } from '../../../engine/raft-driver/peers/peer-calls.ts'
import { HeldCluster } from '../../support/held/cluster.ts'
import { atEnd } from '../../support/node.ts'

const UNUSABLE = {
  'a truncated answer': Uint8Array.of(0),
  'a refusal': encodeRefusal(new ConcordError('NOT_READY', 'the caller is no member of this cluster')),
}

/** Starts three members, of which one follower gives `bytes` as its answer to all calls of this kind. */
async function withAnswer(t: TestContext, kind: PeerCall['kind'], bytes: Uint8Array) {
  const cluster = new HeldCluster(3)
  atEnd(t, () => cluster.stop())
  const leader = await cluster.elect()
  const { id, raftNode } = cluster.followers(leader)[0]!
  const answer = raftNode.answer.bind(raftNode)
  raftNode.answer = async (request) => (decodeCall(request).kind === kind ? bytes : answer(request))
  const settled = async <T>(work: Promise<T>): Promise<T> => {
    work.catch(() => undefined)
    await cluster.clock.advance(200)
    return work
  }
  return { leader, db: leader.db, faultyId: id, settled }
}

for (const [what, bytes] of Object.entries(UNUSABLE)) {
  test(`after ${what}, cluster.status() lists only that member as unreachable`, async (t) => {
    const { db, faultyId, settled } = await withAnswer(t, 'state', bytes)
    const members = await settled(db.cluster.status())
    assert.equal(members.length, 3)
    assert.deepEqual(
      members.filter(({ reachable }) => !reachable).map(({ id, state, lag }) => ({ id, state, lag })),
      [{ id: faultyId, state: null, lag: null }],
    )
  })

  test(`after ${what}, the first use of a feature fails with an error that names the member`, async (t) => {
    const { leader, faultyId, settled } = await withAnswer(t, 'settings', bytes)
    const raising = leader.raftNode.raiseApplyVersion(BASE_APPLY_VERSION + 1, { deadlineMs: Infinity })
    await assert.rejects(settled(raising), {
      code: 'NOT_READY',
      outcome: 'not-applied',
      details: { member: faultyId.split('/')[0] },
    })
  })
}
