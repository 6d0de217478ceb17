// A member without auth in its config also refuses the calls that began before it knew of any token.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { definePlugin } from '../../../engine/plugin.ts'
import type { Config, Store } from '../../../runtime/index.ts'
import { callByName } from '../../../runtime/testing/conformance/beside/samples.ts'
import { testCluster } from '../../../runtime/testing/index.ts'

/** Has an operation for each way to act without the store. Its `write` hook delays the key `held` until `hold` settles. */
function probe(effects: string[], hold?: Promise<void>): NonNullable<Config['use']>[number] {
  const access = [{ permission: 'admin' }] as const
  type Call = { space: { get(key: string): unknown; put(key: string, value: number): unknown } }
  const operations = {
    'probe.act': { summary: 'Acts.', access, effect: 'cluster', run: () => effects.push('acted') },
    'probe.reveal': { summary: 'Reveals a file.', access, effect: 'read', run: () => 'secret' },
    'probe.keep': {
      summary: 'Writes.',
      access,
      effect: 'write',
      touches: () => [{ space: 'probe', key: 'k' }],
      run: ({ space }: Call) => space.put('k', 1),
    },
    'probe.read': {
      summary: 'Reads.',
      access: 'store',
      effect: 'read',
      run: ({ space }: Call) => space.get('k'),
    },
    'probe.write': {
      summary: 'Writes.',
      access: 'store',
      effect: 'write',
      // It also names the application's key `k`, so that a later put of that key waits.
      touches: () => [{ space: 'probe', key: 'k' }, { key: 'k' }],
      run: async ({ space }: Call) => {
        await hold
        await space.put('k', 1)
        effects.push('wrote')
      },
    },
  }
  return definePlugin({
    name: 'probe',
    version: '1.0.0',
    apiVersion: 1,
    operations: operations as never,
    setup: ({ hooks }) => hooks.write.tap(({ writes }) => (writes[0]?.key === 'held' ? hold : undefined)),
  })
}

const OTHERS = { probe: true, query: true, coordination: true, 'event-stream': true }
const REFUSED = { code: 'UNSUPPORTED', outcome: 'not-applied' }

const FIRST_CALLS: Record<string, (db: Store) => Promise<unknown>[]> = {
  'a put behind an operation': (db) => [db.deleteWhere({ prefix: 'k' }), db.put('k', 1)],
  'a transaction behind a put': (db) => [db.put('k', 1), db.txn(async (tx) => tx.get('k'))],
  'an operation that acts without the store': (db) => [callByName(db, 'probe.act', [{}])],
  "an administrator's read without the store": (db) => [callByName(db, 'probe.reveal', [{}])],
  "a read of a plugin's space": (db) => [callByName(db, 'probe.read', [{}])],
  "a write to a plugin's space": (db) => [callByName(db, 'probe.write', [{}])],
  'a new index': (db) => [db.indexes.create({ name: 'byN', prefix: 'k', path: 'n' })],
}

for (const [title, callsOn] of Object.entries(FIRST_CALLS)) {
  test(`a member without auth, which has not seen the first token, refuses ${title}`, async (t) => {
    const effects: string[] = []
    let plugins: object = { auth: true, ...OTHERS }
    const config = {
      use: [probe(effects)],
      get plugins() {
        return plugins
      },
    }
    const cluster = await testCluster({ config })
    t.after(() => cluster.close())
    await cluster.stop('n3')
    const { db: admin } = await cluster.leader()
    const { token } = await admin.plugin('auth').bootstrap()
    await admin.put('k', 'secret', { token })
    plugins = OTHERS
    const { db } = await cluster.start('n3')
    await Promise.all(callsOn(db).map((call) => assert.rejects(call, REFUSED)))
    assert.equal(await admin.get('k', { token }), 'secret')
    assert.deepEqual([effects, await admin.indexes.list({ token })], [[], []])
  })
}

test('a member without auth refuses the calls that were waiting when the first token appeared', async (t) => {
  const effects: string[] = []
  const { promise: hold, resolve: release } = Promise.withResolvers<void>()
  let plugins: object = { auth: true, ...OTHERS }
  const config = {
    use: [probe(effects, hold)],
    get plugins() {
      return plugins
    },
  }
  const cluster = await testCluster({ config })
  t.after(() => cluster.close())
  await cluster.stop('n3')
  plugins = OTHERS
  const { db } = await cluster.start('n3')
  await db.put('k', 0)
  const calls = [
    db.put('held', 1),
    db.txn(async (tx) => hold.then(() => tx.put('k', 1))),
    callByName(db, 'probe.write', [{}]),
    db.put('k', 2),
  ]
  const refusals = calls.map((call) => assert.rejects(call, REFUSED))
  const { token } = await cluster.node('n1').db.plugin('auth').bootstrap()
  await assert.rejects(db.get('k'), REFUSED)
  release()
  await Promise.all(refusals)
  assert.deepEqual(await cluster.node('n1').db.getMany(['held', 'k'], { token }), [undefined, 0])
  assert.deepEqual(effects, [])
})

test('a member that restarts without a majority runs the operations that need no leader', async (t) => {
  const effects: string[] = []
  const cluster = await testCluster({
    discovery: true,
    config: { use: [probe(effects)], plugins: { probe: true, autopilot: { ephemeral: true } } as object },
  })
  t.after(() => cluster.close())
  await Promise.all(cluster.nodes.map(({ db }) => db.ready({ timeoutMs: 60_000 })))
  for (const { name } of cluster.nodes) cluster.crash(name)
  const { db } = await cluster.start('n1')
  await callByName(db, 'probe.act', [{}])
  assert.equal(await callByName(db, 'probe.reveal', [{ timeoutMs: 10 }]), 'secret')
  assert.deepEqual(effects, ['acted'])
  await assert.rejects(db.cluster.leave(), { code: 'CHANGE_REFUSED', message: /reaches no leader/ })
})

test('a member without auth refuses the write of an operation that began while it had no leader', async (t) => {
  let plugins: object = { auth: true, ...OTHERS }
  const config = {
    use: [probe([])],
    get plugins() {
      return plugins
    },
  }
  const cluster = await testCluster({ config })
  t.after(() => cluster.close())
  await cluster.stop('n3')
  const { db: admin } = await cluster.leader()
  const { token } = await admin.plugin('auth').bootstrap()
  const { revision } = await admin.status({ token })
  cluster.partition(['n1', 'n2'], ['n3'])
  plugins = OTHERS
  const { db } = await cluster.start('n3')
  await assert.rejects(callByName(db, 'probe.act', [{ timeoutMs: 10 }]), { code: 'NO_LEADER' })
  await callByName(db, 'probe.act', [{}])
  const refusal = assert.rejects(callByName(db, 'probe.keep', [{}]), REFUSED)
  cluster.heal()
  await refusal
  assert.equal((await admin.status({ token, consistency: 'strong' })).revision, revision)
})
