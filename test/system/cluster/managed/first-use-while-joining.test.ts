// The first write with a guard needs the confirmation of every member, and under the autopilot one may just be joining.
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { testCluster } from '../../../../runtime/testing/index.ts'

/** `n4` is a member, and has not answered any question yet. */
async function withSilentJoiner(t: TestContext) {
  const cluster = await testCluster({
    nodes: 3,
    discovery: true,
    config: { plugins: { autopilot: { ephemeral: true } } },
  })
  t.after(() => cluster.close())
  const { db } = await cluster.leader()
  const guard = { key: 'owner', createRevision: (await db.put('owner', 1)).revision }
  await cluster.start('n4')
  await cluster.until(async () => (await db.status()).members.length === 4)
  cluster.pause('n4')
  return { cluster, write: () => db.put('guarded', 1, { guard }) }
}

test('the first guarded write waits for a member that is joining', async (t) => {
  const { cluster, write } = await withSilentJoiner(t)
  const [written] = await Promise.all([write(), cluster.advance(2000).then(() => cluster.resume('n4'))])
  assert.ok(written.revision > 0)
})

test('the first guarded write names a member that stays silent', async (t) => {
  const { write } = await withSilentJoiner(t)
  await assert.rejects(write(), { code: 'NOT_READY', outcome: 'not-applied', details: { member: 'n4' } })
})
