/** Members with new addresses: addresses are replicated data, and those of the config are hints. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { until } from '../../support/until.ts'
import { addresses, localCluster } from '../../support/local-cluster.ts'

const NAMES = ['n1', 'n2', 'n3']

test('H61: members that have all changed their addresses find each other by the config, and then update the log', async (t) => {
  const { start, startAll } = await localCluster(t, NAMES)
  const before = await startAll()
  await before[0]!.put('a', 1)
  await Promise.all(before.map((node) => node.close()))
  const members = await addresses(NAMES)
  const nodes = await Promise.all(
    NAMES.map((name) => start(name, { cluster: { members, listen: members[name] } })),
  )
  await Promise.all(nodes.map((node) => node.ready()))
  assert.equal(await nodes[2]!.get('a'), 1)
  await until('all addresses are updated', async () => {
    const found = await nodes[1]!.cluster.members()
    return found.every(({ name, address }) => address === members[name])
  })
})
