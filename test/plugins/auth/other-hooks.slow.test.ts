// Another plugin's `authorize` hook may decide by a key of its own. A call is then checked against that key and against
// revocations, whichever hook runs first.

import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { MemberQueries } from '../../../engine/node/member-checks/member-queries.ts'
import { ConcordError, definePlugin } from '../../../engine/plugin.ts'
import { testCluster } from '../../../runtime/testing/index.ts'

/** Refuses the calls of tokens while its key `closed` exists. It has not written to its space before. */
const curfewAt = (stage: number) =>
  definePlugin({
    name: 'curfew',
    version: '1.0.0',
    apiVersion: 1,
    setup({ hooks, space }) {
      hooks.authorize.tap(
        (request) => {
          if (request.options.token === undefined) return
          request.decidedBy = { plugin: 'curfew', key: 'closed' }
          if (space.local.get('closed') === true) throw new ConcordError('FORBIDDEN', 'closed')
        },
        { stage },
      )
      return space
    },
  })

/** A cluster, and a store with a token on a follower that learns of changes late. */
async function setUp(t: TestContext, stage: number) {
  const curfew = curfewAt(stage)
  const plugins = { auth: { embedded: 'trusted' }, curfew: true } as const
  const cluster = await testCluster({ seed: 2, config: { use: [curfew], plugins } })
  t.after(() => cluster.close())
  const { name, db } = await cluster.leader()
  const follower = cluster.nodes.find((node) => node.name !== name)!
  const { id, token } = await db.tokens.create({ name: 'app', roles: ['editor'] })
  const app = follower.db.with({ token })
  const firstPuts = await Promise.all([1, 2, 3].map((value) => app.put('a', value)))
  assert.deepEqual(
    firstPuts,
    firstPuts.toSorted((a, b) => a.revision - b.revision),
  )
  cluster.slowDisk(follower.name, 200)
  return { db, app, id, space: db.plugin(curfew) }
}

for (const [order, stage] of Object.entries({ before: -2000, after: 0 })) {
  test(`a revoked token can do nothing behind a hook that runs ${order} auth`, async (t) => {
    const { db, app, id } = await setUp(t, stage)
    await db.tokens.revoke({ id })
    const calls = [app.put('a', 4), app.get('a')]
    await Promise.all(calls.map((call) => assert.rejects(call, { code: 'UNAUTHORIZED' })))
    assert.equal(await db.get('a'), 3)
  })

  test(`the key of a hook that runs ${order} auth is checked, too`, async (t) => {
    const { db, app, space } = await setUp(t, stage)
    await space.put('closed', true)
    const calls = [app.put('a', 4), app.get('a')]
    await Promise.all(calls.map((call) => assert.rejects(call, { code: 'FORBIDDEN' })))
    assert.equal(await db.get('a'), 3)

    await space.put('closed', false)
    await app.put('a', 5)
    await space.put('closed', 'not yet')
    await app.put('a', { value: 6 })
    assert.deepEqual(await db.get('a'), { value: 6 })
  })
}

test('such writes are refused while a member could not check both keys, and other calls go on', async (t) => {
  const plugins = { auth: { embedded: 'trusted' }, curfew: true } as const
  const cluster = await testCluster({ seed: 2, config: { use: [curfewAt(0)], plugins } })
  t.after(() => cluster.close())
  const { db } = await cluster.leader()
  const app = db.with({ token: (await db.tokens.create({ name: 'app', roles: ['editor'] })).token })
  const olderMember = t.mock.method(MemberQueries.prototype, 'raiseApplyVersion', async () => {
    throw new ConcordError('UNSUPPORTED', 'update every member')
  })
  const refusal = { code: 'UNSUPPORTED', outcome: 'not-applied', message: /decidedBy.*update every member/ }
  await Promise.all([1, 2, 3].map((value) => assert.rejects(app.put('a', value), refusal)))
  await db.put('a', 4)
  assert.equal(await app.get('a'), 4)
  olderMember.mock.restore()
  await app.put('a', 5)
})
