/**
 * Three nodes with real sockets and files: founding, writes on every node, and the loss, return and removal
 * of one.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Closed } from '../../../runtime/index.ts'
import { until } from '../../support/until.ts'
import { localCluster, makeLeader } from '../../support/local-cluster.ts'

const NAMES = ['n1', 'n2', 'n3']

test('three nodes found a cluster; each accepts writes and reads those of the others', async (t) => {
  const { startAll } = await localCluster(t, NAMES)
  const nodes = await startAll()
  for (const [at, node] of nodes.entries()) assert.ok((await node.put(`k${at}`, at)).revision > 0)
  for (const node of nodes) {
    assert.deepEqual(await node.getMany(['k0', 'k1', 'k2']), [0, 1, 2])
    assert.equal(await node.get('k0', { consistency: 'strong' }), 0)
  }
  const [first, ...others] = await Promise.all(nodes.map((node) => node.status()))
  for (const { clusterId, term } of others)
    assert.deepEqual([clusterId, term], [first!.clusterId, first!.term])
  const members = await nodes[0]!.cluster.members()
  assert.deepEqual(
    members.map(({ name, role }) => `${name} ${role}`).sort(),
    NAMES.map((name) => `${name} voter`),
  )
})

test('H83: open() does not wait for other nodes, and one node of three accepts no write', async (t) => {
  const { start } = await localCluster(t, NAMES)
  const alone = await start('n1')
  await assert.rejects(alone.put('a', 1, { timeoutMs: 300 }), { code: 'NO_LEADER', outcome: 'not-applied' })
  await assert.rejects(alone.ready({ timeoutMs: 100 }), { code: 'NOT_READY' })
  const rest = await Promise.all(['n2', 'n3'].map((name) => start(name)))
  await Promise.all([alone, ...rest].map((node) => node.ready()))
  assert.ok(await alone.put('a', 1))
})

test('H79: the others go on when the leader stops; it returns and gets what it missed', async (t) => {
  const { startAll, start } = await localCluster(t, NAMES)
  const nodes = await startAll()
  await nodes[0]!.put('before', 1)
  const states = await Promise.all(nodes.map((node) => node.status()))
  const at = states.findIndex(({ role }) => role === 'leader')
  const name = states[at]!.node.name
  await nodes[at]!.close()
  const [other] = nodes.filter((_, each) => each !== at)
  await other!.put('meanwhile', 2)
  const again = await start(name)
  await again.ready()
  assert.equal(await again.get('meanwhile'), 2)
  assert.equal((await again.status()).node.id, states[at]!.node.id, 'the same incarnation')
})

test('leadership is transferred on request, from any node', async (t) => {
  const { startAll } = await localCluster(t, NAMES)
  const nodes = await startAll()
  const { leader } = await nodes[0]!.status()
  const heir = NAMES.find((name) => !leader!.startsWith(`${name}/`))!
  for (const node of nodes) await node.cluster.transferLeadership(heir)
  await until(
    'the successor leads',
    async () => (await nodes[0]!.status()).leader?.startsWith(`${heir}/`) === true,
  )
  assert.ok(await nodes[1]!.put('a', 1))
  await assert.rejects(nodes[0]!.cluster.transferLeadership('nobody'), { code: 'INVALID_ARGUMENT' })
})

test('H57, H58: a removed member stops with that reason; others go on', async (t) => {
  const { startAll } = await localCluster(t, NAMES)
  const nodes = await startAll()
  // n3 is the leader: it transfers leadership before it leaves.
  await makeLeader(nodes[0]!, 'n3')
  await nodes[0]!.cluster.removeMember('n3')
  // The work of a node does not keep a process alive, so the test has to poll.
  let closed: Closed | undefined
  void nodes[2]!.closed.then((how) => (closed = how))
  await until('the node has closed', () => closed !== undefined)
  assert.deepEqual([closed?.reason, (closed?.error as { code?: string }).code], ['failed', 'NODE_REMOVED'])
  assert.ok(await nodes[1]!.put('a', 1))
  assert.deepEqual(
    (await nodes[1]!.cluster.members()).map(({ name }) => name),
    ['n1', 'n2'],
  )
  await assert.rejects(nodes[0]!.cluster.removeMember('n3'), /no member is named n3/)
})
