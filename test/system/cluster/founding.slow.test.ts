/** Founding of clusters with real sockets: by overlapping sets of founders, and by discovery. */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { Resolver } from 'node:dns/promises'
import { test, type TestContext } from 'node:test'
import type { Concord } from '../../../runtime/index.ts'
import { type DnsServer, startDnsServer } from '../../runtime/discovery/dns-server.ts'
import { whyNoMulticast } from '../../support/multicast.ts'
import { until } from '../../support/until.ts'
import { type NodeConfig, rolesOf, type LocalCluster, localCluster } from '../../support/local-cluster.ts'

const clusterOf = async (node: Concord): Promise<string> => (await node.status()).clusterId

test('H44: two overlapping sets of founders found one cluster, and the remaining nodes join it as learners', async (t) => {
  const { start, members, logOf } = await localCluster(t, ['n1', 'n2', 'n3', 'n4', 'n5'], {
    storage: 'memory',
  })
  const founders = (...names: readonly string[]) =>
    Object.fromEntries(names.map((name) => [name, members[name]!]))
  const left = { cluster: { members: founders('n1', 'n2', 'n3') } }
  const right = { cluster: { members: founders('n3', 'n4', 'n5'), voters: 3 } }
  const [n1, n2] = await Promise.all(['n1', 'n2'].map((name) => start(name, left)))
  const [n4, n5] = await Promise.all(['n4', 'n5'].map((name) => start(name, right)))
  const waits = ['n1', 'n2', 'n4', 'n5'].map((name) => () => logOf(name).includes('waits for n3 to answer'))
  for (const isSaid of waits) await until('the node logs what it waits for', isSaid)
  for (const node of [n1!, n2!, n4!, n5!]) assert.equal(await clusterOf(node), '')
  const n3 = await start('n3', left)
  const all = [n1!, n2!, n3, n4!, n5!]
  await Promise.all(all.map((node) => node.ready()))
  assert.equal(new Set(await Promise.all(all.map(clusterOf))).size, 1)
  assert.deepEqual(await rolesOf(n1!), { voters: ['n1', 'n2', 'n3'], learners: ['n4', 'n5'] })
  // A node that asks before the cluster is founded is normal, and causes no warning.
  for (const name of Object.keys(members)) assert.doesNotMatch(logOf(name), /"level":[456]0,.*NOT_FOUNDED/)
})

/** Makes DNS lookups use this server instead of the system's. */
function asking(t: TestContext, server: DnsServer): void {
  t.mock.method(Resolver.prototype, 'getServers', function (this: Resolver) {
    this.setServers([server.address])
    return [server.address]
  })
}

const SERVICE = '_peers._tcp.concord.test'
const byDns: NodeConfig = {
  storage: 'memory',
  cluster: { members: undefined, expect: 3, discovery: { dns: [SERVICE] } },
}

/** As a headless service has them: a record for each pod that exists, or existed a moment ago. */
function records({ members }: LocalCluster, names: readonly string[]) {
  return names.map((name) => {
    const port = Number(members[name]!.split(':')[1])
    return { type: 'SRV', port, target: 'localhost' } as const
  })
}

test('with expect and DNS discovery the first three nodes found a cluster, and a later one joins as a learner', async (t) => {
  const server = await startDnsServer(t)
  asking(t, server)
  const place = await localCluster(t, ['a', 'b', 'c', 'd', 'gone'], byDns)
  const three = ['a', 'b', 'c']
  server.records.set(SERVICE, records(place, [...three, 'gone']))
  const nodes = await Promise.all(three.map((name) => place.start(name)))
  await Promise.all(nodes.map((node) => node.ready()))
  await nodes[0]!.put('a', 1)
  server.records.set(SERVICE, records(place, [...three, 'd']))
  const late = await place.start('d')
  await late.ready()
  assert.equal(await late.get('a'), 1)
  assert.deepEqual(await rolesOf(late), { voters: three, learners: ['d'] })
  assert.ok(server.questions >= 4)
})

test(
  'with expect and multicast discovery three nodes without configured addresses found one cluster',
  { skip: (await whyNoMulticast('239.255.41.0', 4100)) ?? false },
  async (t) => {
    // The name keeps other clusters on this network apart.
    const name = `test-${randomBytes(8).toString('hex')}`
    const discovery = { multicast: true }
    const more: NodeConfig = {
      storage: 'memory',
      cluster: { name, members: undefined, expect: 3, discovery },
    }
    const { startAll } = await localCluster(t, ['a', 'b', 'c'], more)
    const nodes = await startAll()
    await nodes[0]!.put('a', 1)
    for (const node of nodes) assert.equal(await node.get('a'), 1)
    assert.deepEqual(await rolesOf(nodes[0]!), { voters: ['a', 'b', 'c'], learners: [] })
  },
)

test('with autopilot six nodes found one cluster, although DNS lists them by other addresses than their own', async (t) => {
  const names = ['n1', 'n2', 'n3', 'n4', 'n5', 'n6']
  const cluster = await localCluster(t, names, { storage: 'memory' })
  const server = await startDnsServer(t)
  asking(t, server)
  server.records.set(SERVICE, records(cluster, names))
  const plugins = { autopilot: { ephemeral: true } }
  const nodes = await Promise.all(names.map((name) => cluster.start(name, { ...byDns, plugins })))
  await Promise.all(nodes.map((node) => node.ready()))
  assert.equal(new Set(await Promise.all(nodes.map(clusterOf))).size, 1)
  for (const name of names) assert.doesNotMatch(cluster.logOf(name), /connected to itself/)
})
