/** How a leader switches between probing, replicating and sending a snapshot. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import {
  accepted,
  acknowledge,
  becomeProbe,
  becomeReplicate,
  becomeSnapshot,
  createPeer,
  nextIndexOf,
  noteRound,
  refused,
} from '../../../core/raft/progress.ts'
import type { Peer, Probe, Replicate } from '../../../core/raft/progress.ts'
import { founding, membership } from './cluster.ts'

function probing(nextIndex: number, matchIndex = 0, sent: Probe['sent'] = null): Peer {
  const peer = createPeer('n2', nextIndex, 0)
  peer.matchIndex = matchIndex
  peer.progress = { kind: 'probe', nextIndex, sent }
  return peer
}

function replicating(nextIndex: number, matchIndex: number, mark: Replicate['mark'] = null): Peer {
  const peer = createPeer('n2', nextIndex, 0)
  peer.matchIndex = matchIndex
  peer.progress = { kind: 'replicate', nextIndex, mark }
  return peer
}

const shown = (peer: Peer) => `${peer.progress.kind} match=${peer.matchIndex} next=${nextIndexOf(peer)}`

/** A peer, an event, and the state that follows. */
const moves: readonly [name: string, peer: Peer, act: (peer: Peer) => void, after: string][] = [
  ['an accepted probe opens the pipeline', probing(5), (p) => accepted(p, 4, 0), 'replicate match=0 next=5'],
  [
    'entries that were sent with the probe count as sent',
    probing(5, 0, { throughIndex: 7, round: 2 }),
    (p) => accepted(p, 4, 2),
    'replicate match=0 next=8',
  ],
  [
    'unless a later round has not seen them',
    probing(5, 0, { throughIndex: 7, round: 2 }),
    (p) => accepted(p, 4, 3),
    'replicate match=0 next=5',
  ],
  [
    'a response about an earlier entry proves nothing',
    probing(5),
    (p) => accepted(p, 3, 0),
    'probe match=0 next=5',
  ],
  ['a refused probe goes back to the hint', probing(9), (p) => refused(p, 8, 3, 0), 'probe match=0 next=4'],
  [
    'a refused probe goes back by at least one entry',
    probing(9),
    (p) => refused(p, 8, 8, 0),
    'probe match=0 next=8',
  ],
  [
    'a refused probe never goes back to matched entries',
    probing(9, 6),
    (p) => refused(p, 8, 2, 6),
    'probe match=6 next=7',
  ],
  [
    'a refusal of an earlier probe is ignored',
    probing(4),
    (p) => refused(p, 8, 1, 0),
    'probe match=0 next=4',
  ],
  [
    'a gap in the pipeline goes back to what the follower has',
    replicating(9, 3),
    (p) => refused(p, 8, 8, 5),
    'probe match=3 next=6',
  ],
  [
    'a refusal of matched entries is ignored',
    replicating(9, 3),
    (p) => refused(p, 3, 1, 0),
    'replicate match=3 next=9',
  ],
  [
    'a marked round that has seen all entries does not change the pipeline',
    replicating(9, 3, { round: 4, sentIndex: 8 }),
    (p) => accepted(p, 8, 4),
    'replicate match=3 next=9',
  ],
  [
    'a marked round that has not seen all entries detects the lost ones',
    replicating(9, 3, { round: 4, sentIndex: 8 }),
    (p) => accepted(p, 5, 4),
    'probe match=3 next=6',
  ],
  [
    'a round before the marked one proves nothing',
    replicating(9, 3, { round: 4, sentIndex: 8 }),
    (p) => accepted(p, 5, 3),
    'replicate match=3 next=9',
  ],
  [
    'an acknowledgement keeps match below next',
    replicating(5, 3),
    (p) => void acknowledge(p, 7),
    'replicate match=7 next=8',
  ],
  [
    'H18: an acknowledgement never lowers match',
    replicating(9, 6),
    (p) => void acknowledge(p, 4),
    'replicate match=6 next=9',
  ],
  [
    'probing begins after the matched entries',
    replicating(9, 6),
    (p) => becomeProbe(p, 2),
    'probe match=6 next=7',
  ],
  [
    'replicating begins after the matched entries',
    probing(9, 6),
    (p) => becomeReplicate(p, 1),
    'replicate match=6 next=7',
  ],
]

describe('progress', () => {
  for (const [name, peer, act, after] of moves) {
    test(name, () => {
      act(peer)
      assert.equal(shown(peer), after)
    })
  }

  test('after a snapshot the log continues at its index, whatever responses about the log arrive', () => {
    const peer = probing(3)
    becomeSnapshot(peer, { ...founding(membership(['n1'])), index: 8, term: 2 }, 0)
    accepted(peer, 2, 1)
    refused(peer, 2, 1, 0)
    assert.equal(shown(peer), 'snapshot match=0 next=9')
  })
})

describe('catch-up rounds (4.2.1, H59)', () => {
  const answer = (peer: Peer, matchIndex: number, commitIndex: number, nowMs: number) => {
    acknowledge(peer, matchIndex)
    noteRound(peer, commitIndex, nowMs, 1000)
    return peer.round.wasQuick
  }

  test('a round ends when the follower has what was committed at its beginning, and the next one begins', () => {
    const peer = createPeer('n2', 11, 0)
    assert.equal(answer(peer, 9, 20, 100), false)
    assert.equal(answer(peer, 10, 20, 200), true)
    assert.deepEqual(peer.round, { throughIndex: 20, startedAtMs: 200, wasQuick: true })
  })

  test('a round that takes an election timeout does not count, but the next one may', () => {
    const peer = createPeer('n2', 11, 0)
    assert.equal(answer(peer, 10, 20, 1000), false)
    assert.equal(answer(peer, 19, 30, 1500), false)
    assert.equal(answer(peer, 20, 30, 1999), true)
  })

  test('a slow round counts if the follower then has every committed entry', () => {
    assert.equal(answer(createPeer('n2', 11, 0), 10, 10, 5000), true)
  })

  test('without entries to send, each response is a round', () => {
    const peer = createPeer('n2', 11, 0)
    answer(peer, 10, 10, 500)
    assert.equal(answer(peer, 10, 10, 1400), true)
    assert.equal(peer.round.startedAtMs, 1400)
  })
})
