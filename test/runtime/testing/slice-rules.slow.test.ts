/** The rule of a slice holds from the first write on, although the slice has no settings and gets no command. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import type { Config } from '../../../runtime/index.ts'
import { type TestCluster, testCluster } from '../../../runtime/testing/index.ts'
import { addresses } from '../../support/local-cluster.ts'
import { fileNode, memoryNode, temporary } from '../../support/node.ts'

/** Version 1 of the rule refuses a negative number of seats, and version 2 also refuses 0. */
function withSeats({ version = 1, everyMember = false, hasSettings = false } = {}): Config {
  const seats = definePlugin({
    name: 'seats',
    version: '1.0.0',
    apiVersion: 1,
    everyMember,
    slice: {
      version,
      prefix: 'seats/',
      ...(hasSettings && { settings: () => ({}) }),
      apply() {},
      change: (_, { value }, meta) => ((value as number) < meta.version - 1 ? 'too few seats' : undefined),
    },
    setup() {},
  })
  return { use: [seats], plugins: { seats: true } as never }
}

const WITHOUT: Config = { use: [], plugins: {} }
const BROKEN = { code: 'RULE_BROKEN' }

async function restart(cluster: TestCluster, name: string, config: Config): Promise<void> {
  await cluster.stop(name)
  await (await cluster.start(name, {}, config)).db.ready()
}

test('a single node enforces the rule once it is open', async (t) => {
  const db = await memoryNode(t, withSeats())
  await assert.rejects(db.put('seats/a', -1), BROKEN)
})

for (const hasSettings of [false, true]) {
  test(`the first writes of a new cluster wait for the rule (settings: ${hasSettings})`, async (t) => {
    const members = await addresses(['n1', 'n2'])
    const writeFirst = async (id: string): Promise<void> => {
      const cluster = { name: 'a', members, listen: members[id]!, secret: 'shared by both of them' }
      const config = {
        ...withSeats({ hasSettings }),
        node: { id },
        cluster,
        timeoutMs: 60_000,
        shutdownMs: 100,
      }
      const db = await fileNode(t, await temporary(t), config)
      await Promise.all([
        assert.rejects(db.put('seats/a', -1), BROKEN),
        assert.rejects(db.increment('seats/b', { by: -1 }), BROKEN),
        assert.rejects(db.putMany([{ key: 'seats/c', value: -1 }]), BROKEN),
        db.put(`seats/${id}`, 1),
      ])
    }
    await Promise.all([writeFirst('n1'), writeFirst('n2')])
  })
}

test('a silent member holds back only the writes that the rule covers', async (t) => {
  const cluster = await testCluster()
  t.after(() => cluster.close())
  for (const name of ['n3', 'n2', 'n1']) await cluster.stop(name)
  for (const name of ['n1', 'n2']) await cluster.start(name, {}, withSeats())
  await cluster.leader()
  const { db } = cluster.node('n1')
  await db.put('other', -1)
  await assert.rejects(db.put('seats/a', -1), { outcome: 'not-applied' })
  await cluster.start('n3', {}, withSeats())
  await assert.rejects(db.put('seats/a', -1), BROKEN)
})

test('writes go on during the deploy that turns the rule on, and its last member enforces it at once', async (t) => {
  const cluster = await testCluster()
  t.after(() => cluster.close())
  for (const name of ['n1', 'n2']) await restart(cluster, name, withSeats())
  await cluster.node('n1').db.put('seats/a', 1)
  await cluster.stop('n3')
  await cluster.leader()
  await cluster.node('n2').db.put('seats/a', 2)
  const { db } = await cluster.start('n3', {}, withSeats())
  await assert.rejects(db.put('seats/a', -1), BROKEN)
  await assert.rejects(cluster.node('n1').db.put('seats/a', -1), BROKEN)
})

test('with everyMember, that deploy refuses the writes that the rule covers', async (t) => {
  const cluster = await testCluster()
  t.after(() => cluster.close())
  await restart(cluster, 'n1', withSeats({ everyMember: true }))
  const { db } = cluster.node('n1')
  await db.put('other', -1)
  await assert.rejects(db.put('seats/a', -1), { code: 'NOT_READY', message: /"seats" has to see this write/ })
})

test('a new version of the rule holds when every member has it', async (t) => {
  const cluster = await testCluster({ config: withSeats() })
  t.after(() => cluster.close())
  for (const name of ['n1', 'n2']) await restart(cluster, name, withSeats({ version: 2 }))
  await cluster.node('n1').db.put('seats/a', 0)
  await restart(cluster, 'n3', withSeats({ version: 2 }))
  await assert.rejects(cluster.node('n1').db.put('seats/a', 0), BROKEN)
})

test('a retired rule does not come back with one restarted member, and can be turned off', async (t) => {
  const cluster = await testCluster({ config: withSeats() })
  t.after(() => cluster.close())
  assert.equal((await cluster.node('n1').db.cluster.retire('seats')).retired, true)
  await restart(cluster, 'n3', withSeats())
  await cluster.advance(5000)
  for (const { db } of cluster.nodes) await db.put('seats/a', -1)
  for (const { name } of cluster.nodes) await restart(cluster, name, WITHOUT)
})

test('a retired rule does not come back while the last member that saw it retired is down', async (t) => {
  const cluster = await testCluster({ config: withSeats() })
  t.after(() => cluster.close())
  await cluster.node('n1').db.put('seats/a', 1)
  await cluster.node('n1').db.cluster.retire('seats')
  for (const name of ['n2', 'n3']) await restart(cluster, name, withSeats())
  await cluster.stop('n1')
  await cluster.advance(8000)
  await cluster.node('n2').db.put('seats/a', -1)
  await (await cluster.start('n1', {}, WITHOUT)).db.ready()
})

test('a store that has never published a message does not need event-stream', async (t) => {
  const dir = await temporary(t)
  await (await fileNode(t, dir, { plugins: { 'event-stream': true } })).close()
  await fileNode(t, dir, { plugins: { 'event-stream': false } })
})
