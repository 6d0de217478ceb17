/** Nodes that join later: as learners, and as voters up to the wanted number. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { until } from '../../support/until.ts'
import { rolesOf, localCluster } from '../../support/local-cluster.ts'

const NAMES = ['n1', 'n2', 'n3']

test('H59: a single node opens its port, and one voter becomes three in one step when both others have caught up', async (t) => {
  const { start, logOf } = await localCluster(t, NAMES)
  const single = await start('n1', { cluster: null })
  await single.put('a', 1)
  await single.close()
  // The default: this node may close in the middle of the change, and must have the time to complete it.
  const alone = await start('n1', { shutdownMs: 10_000 })
  await alone.ready()
  const second = await start('n2')
  await second.ready()
  assert.equal(await second.get('a'), 1)
  // Two voters would tolerate no failure, and every write would need both.
  assert.deepEqual(await rolesOf(alone), { voters: ['n1'], learners: ['n2'] })
  const third = await start('n3')
  await third.ready()
  await until('there are three voters', async () => (await rolesOf(alone))['voters']!.length === 3)
  const counts = [...logOf('n1').matchAll(/"voters":(\[[^\]]*\])/g)].map(
    ([, voters]) => (JSON.parse(voters!) as string[]).length,
  )
  assert.deepEqual(
    [...new Set(counts)].filter((count) => count > 0),
    [1, 3],
  )
  assert.match(
    logOf('n1'),
    /cluster\.members differs from the cluster, .*: it has n2, n3, which are not members/,
  )
  await alone.close()
  await assert.rejects(start('n1', { cluster: null }), {
    code: 'IDENTITY_MISMATCH',
    message:
      /^cluster: found none, expected the section of the cluster that .* belongs to: its voters are n1, n2, n3\. /,
  })
  await third.put('b', 2)
  assert.equal(await second.get('b'), 2)
})

test('a fourth node joins with the founders’ members and its own advertised address', async (t) => {
  const { start, members } = await localCluster(t, [...NAMES, 'n4'])
  const three = Object.fromEntries(NAMES.map((name) => [name, members[name]!]))
  const nodes = await Promise.all(NAMES.map((name) => start(name, { cluster: { members: three } })))
  await Promise.all(nodes.map((node) => node.ready()))
  await nodes[0]!.put('a', 1)
  await assert.rejects(
    start('n4', { cluster: { members: three } }),
    /"n4", among the founders, or cluster.advertise/,
  )
  const fourth = await start('n4', { cluster: { members: three, advertise: members['n4']! } })
  await fourth.ready()
  assert.equal(await fourth.get('a'), 1)
  assert.deepEqual(await rolesOf(fourth), { voters: NAMES, learners: ['n4'] })
})

test('H44: pods with new names stay learners while the lost voter is a member, and one becomes a voter when it is removed', async (t) => {
  const pods = ['pod-0a7e', 'pod-7d4f', 'pod-9c1b']
  const { start, members } = await localCluster(t, [...NAMES, ...pods], { storage: 'memory' })
  const three = Object.fromEntries(NAMES.map((name) => [name, members[name]!]))
  const nodes = await Promise.all(NAMES.map((name) => start(name, { cluster: { members: three } })))
  await Promise.all(nodes.map((node) => node.ready()))
  const [first, second, lost] = nodes
  await first!.put('a', 1)
  await lost!.close()
  for (const name of pods) {
    const pod = await start(name, { cluster: { members: { ...three, [name]: members[name]! }, voters: 3 } })
    await pod.ready()
    assert.equal(await pod.get('a'), 1)
  }
  await second!.put('a', 2)
  assert.deepEqual(await rolesOf(first!), { voters: NAMES, learners: pods })
  await first!.cluster.removeMember('n3')
  await until('there are three voters', async () => (await rolesOf(first!))['voters']!.length === 3)
  const { voters, learners } = await rolesOf(first!)
  assert.equal(voters!.filter((name) => pods.includes(name)).length, 1)
  assert.equal(learners!.length, 2)
})
