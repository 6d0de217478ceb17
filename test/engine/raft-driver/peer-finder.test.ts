/** How members are found that have left the address in the log. */
import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { encodeAnswer } from '../../../engine/raft-driver/peers/join-messages.ts'
import { PeerFinder } from '../../../engine/raft-driver/peers/peer-finder.ts'
import { PeerAddresses } from '../../../engine/raft-driver/peers/peer-addresses.ts'
import type { PeerAddress } from '../../../engine/ports.ts'
import { HeldClock } from '../../support/clock.ts'

/** Node n1 at `here`; the log has n2 and n3 at `old2` and `old3`. `listening` is where they really are. */
function looking(t: TestContext, clusterId = 'c1') {
  const clock = new HeldClock()
  const listening = new Map<string, string>()
  const asked: string[] = []
  let peers: readonly PeerAddress[] = []
  const stats = () => ({
    peers: peers.map(({ id, address }) => ({ id, address, connected: listening.get(address) === id })),
  })
  const addresses = new PeerAddresses({ setPeers: (list) => void (peers = list), stats }, 'here')
  const member = (name: string, address: string) => ({ name, incarnation: 'x', address })
  addresses.record({
    'n1/x': member('n1', 'here'),
    'n2/x': member('n2', 'old2'),
    'n3/x': member('n3', 'old3'),
  })
  const call = async (address: string): Promise<Uint8Array> => {
    asked.push(address)
    const id = listening.get(address)
    if (id === undefined) throw new Error('no node responds')
    const [name = '', incarnation = ''] = id.split('/')
    return encodeAnswer({ name, incarnation, address, founding: null, clusterId: 'c1' })
  }
  const candidates = () => ['here', 'new2', 'new3', 'elsewhere']
  const finder = new PeerFinder({
    clock,
    candidates,
    call,
    clusterId: () => clusterId,
    hasLeader: () => false,
    addresses,
  })
  finder.start()
  t.after(() => finder.stop())
  const dialled = (id: string): string | undefined => peers.find((peer) => peer.id === id)?.address
  return { clock, listening, asked, addresses, dialled }
}

test('H61: a member that responds at a hint is dialled there, until the log has a new address', async (t) => {
  const { clock, listening, addresses, dialled, asked } = looking(t)
  listening.set('old2', 'n2/x').set('new3', 'n3/x').set('elsewhere', 'n9/x')
  await clock.advance(2500)
  assert.deepEqual([dialled('n2/x'), dialled('n3/x')], ['old2', 'new3'])
  assert.ok(!asked.includes('here'))
  const n3 = { name: 'n3', incarnation: 'x', address: 'newer3' }
  addresses.record({ 'n3/x': n3 })
  assert.equal(dialled('n3/x'), 'newer3')
})

test('a missing member is dialled at its two addresses in turn', async (t) => {
  const { clock, addresses, dialled } = looking(t)
  addresses.announced.set('n2/x', 'said2')
  const seen: (string | undefined)[] = []
  for (let round = 0; round < 4; round++) {
    await clock.advance(2000)
    seen.push(dialled('n2/x'), dialled('n3/x'))
  }
  assert.deepEqual(seen, ['said2', 'old3', 'old2', 'old3', 'said2', 'old3', 'old2', 'old3'])
})

test('a node asks no other while all members are connected, or while it belongs to no cluster', async (t) => {
  const whole = looking(t)
  whole.listening.set('here', 'n1/x').set('old2', 'n2/x').set('old3', 'n3/x')
  const outside = looking(t, '')
  for (const { clock, asked } of [whole, outside]) {
    await clock.advance(10_000)
    assert.deepEqual(asked, [])
  }
})
